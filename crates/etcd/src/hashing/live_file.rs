//! Hashes the database file of a running member.
//!
//! A snapshot stream holds a read transaction until its last byte is sent, and bbolt neither changes nor reuses the
//! pages of an open transaction. The stream begins with the meta pages of that transaction. While the stream is paused,
//! those meta pages and the rest of the file are therefore a consistent database, which nothing has to copy.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use druid_common::files::read_at::FileAt;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt;
use druid_etcd_format::offline_hash::hash_kv;
use druid_etcd_format::snapshot_file::Extent;
use tokio::sync::Mutex;

use super::NoHash;
use crate::{Client, HashKv, Kind, STREAM_WINDOW_BYTES, Snapshot};

/// More than etcd can send ahead on a paused stream.
const UNBUFFERED_BYTES: u64 = 4 * STREAM_WINDOW_BYTES as u64;
const PREFETCH_BYTES: usize = 256 << 10;

/// A process hashes one file at a time, which bounds its memory and the load on the volume.
static TURN: Mutex<()> = Mutex::const_new(());

/// Hashes a revision that the member has applied. Dropping the future stops the work.
pub(super) async fn hash(
    client: &Client,
    path: &Path,
    revision: i64,
    deadline: Duration,
) -> Result<HashKv, NoHash> {
    let at = Revision::new(revision).ok_or(NoHash::Member(Kind::Compacted(None)))?;
    let _turn = TURN.lock().await;
    let (mut stream, mut head) = (client.snapshot(deadline).await?, Vec::new());
    while head.len() < Extent::HEAD {
        head.extend_from_slice(&next(&mut stream, deadline).await?);
    }
    let (path, caller) = (path.to_owned(), Arc::new(()));
    let waiting = Arc::downgrade(&caller);
    let hashed = tokio::task::spawn_blocking(move || {
        let failed =
            |why: &dyn std::fmt::Display| NoHash::Hasher(format!("{}: {why}", path.display()));
        // A defragmentation replaces the file, but not during a transaction, so the file is opened only now.
        let view = Transaction::open(&path, head, waiting).map_err(|it| failed(&it))?;
        hash_kv(view, at).map_err(|it| failed(&it))
    });
    let hashed = hashed.await.map_err(NoHash::hasher)?;
    // If etcd had restarted or closed the stream, it could have overwritten the pages. New data proves that it has not.
    let paused_at = stream.remaining();
    while paused_at.saturating_sub(stream.remaining()) < UNBUFFERED_BYTES {
        next(&mut stream, deadline).await?;
    }
    let found = hashed?.ok_or(NoHash::Member(Kind::Compacted(None)))?;
    Ok(HashKv {
        hash: found.hash,
        compact_revision: found.compact_revision,
        revision,
    })
}

/// Returns the next chunk, provided that the transaction was open when etcd sent it.
async fn next(stream: &mut Snapshot, deadline: Duration) -> Result<bytes::Bytes, NoHash> {
    let chunk = stream.next(deadline).await?;
    let chunk = chunk.filter(|_| stream.remaining() > UNBUFFERED_BYTES);
    chunk.ok_or_else(|| NoHash::hasher("the database has shrunk"))
}

/// The file as the transaction sees it.
struct Transaction {
    /// The beginning of the snapshot stream.
    head: Vec<u8>,
    file: FileAt,
    caller: Weak<()>,
}

impl Transaction {
    /// Reads the file sequentially into the page cache, because the hash visits the pages in any order.
    fn open(path: &Path, head: Vec<u8>, caller: Weak<()>) -> io::Result<Self> {
        let file = FileAt::open(path)?;
        let (view, mut buffer) = (Self { head, file, caller }, vec![0; PREFETCH_BYTES]);
        for block in 0..view.size() / PREFETCH_BYTES as u64 {
            view.read_at(block * PREFETCH_BYTES as u64, &mut buffer)?;
        }
        Ok(view)
    }
}

impl ReadAt for Transaction {
    type Error = io::Error;

    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if self.caller.strong_count() == 0 {
            return Err(io::Error::other("the hash was canceled"));
        }
        let from_head = self.head.as_slice().read_at(offset, into);
        from_head.or_else(|_| self.file.read_at(offset, into))
    }
}
