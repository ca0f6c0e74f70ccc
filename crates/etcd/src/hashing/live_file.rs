//! Reads and hashes the database file of a running member.
//!
//! A snapshot stream holds a read transaction until its last byte is sent, and bbolt neither changes nor reuses the
//! pages of an open transaction. The stream begins with the meta pages of that transaction. While the stream is paused,
//! those meta pages and the rest of the file are therefore a consistent database, which nothing has to copy.

use std::error::Error;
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
    let found = read(client, path, deadline, move |database| {
        database.prefetch()?;
        Ok(hash_kv(database, at)?)
    });
    let found = found.await?.ok_or(NoHash::Member(Kind::Compacted(None)))?;
    Ok(HashKv {
        hash: found.hash,
        compact_revision: found.compact_revision,
        revision,
    })
}

/// Runs `work` on a blocking thread, with a consistent view of the file. Dropping the future fails its next read.
pub(crate) async fn read<T: Send + 'static>(
    client: &Client,
    path: &Path,
    deadline: Duration,
    work: impl FnOnce(Transaction) -> Result<T, Box<dyn Error>> + Send + 'static,
) -> Result<T, NoHash> {
    let (mut stream, mut head) = (client.snapshot(deadline).await?, Vec::new());
    while head.len() < Extent::HEAD {
        head.extend_from_slice(&next(&mut stream, deadline).await?);
    }
    let (path, waiting) = (path.to_owned(), Arc::new(()));
    let caller = Arc::downgrade(&waiting);
    let result = tokio::task::spawn_blocking(move || {
        let failed =
            |why: &dyn std::fmt::Display| NoHash::Hasher(format!("{}: {why}", path.display()));
        // A defragmentation replaces the file, but not during a transaction, so the file is opened only now.
        let file = FileAt::open(&path).map_err(|it| failed(&it))?;
        work(Transaction { head, file, caller }).map_err(|it| failed(&it))
    });
    let result = result.await.map_err(NoHash::hasher)?;
    // If etcd had restarted or closed the stream, it could have overwritten the pages. New data proves that it has not.
    let paused_at = stream.remaining();
    while paused_at.saturating_sub(stream.remaining()) < UNBUFFERED_BYTES {
        next(&mut stream, deadline).await?;
    }
    result
}

/// Returns the next chunk, provided that the transaction was open when etcd sent it.
async fn next(stream: &mut Snapshot, deadline: Duration) -> Result<bytes::Bytes, NoHash> {
    let chunk = stream.next(deadline).await?;
    let chunk = chunk.filter(|_| stream.remaining() > UNBUFFERED_BYTES);
    chunk.ok_or_else(|| NoHash::hasher("the database has shrunk"))
}

/// The file as the transaction sees it.
pub(crate) struct Transaction {
    /// The beginning of the snapshot stream.
    head: Vec<u8>,
    file: FileAt,
    caller: Weak<()>,
}

impl Transaction {
    /// Reads the file sequentially into the page cache, because the hash visits the pages in any order.
    fn prefetch(&self) -> io::Result<()> {
        let mut buffer = vec![0; PREFETCH_BYTES];
        for block in 0..self.size() / PREFETCH_BYTES as u64 {
            self.read_at(block * PREFETCH_BYTES as u64, &mut buffer)?;
        }
        Ok(())
    }
}

impl ReadAt for Transaction {
    type Error = io::Error;

    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if self.caller.strong_count() == 0 {
            return Err(io::Error::other("the read was canceled"));
        }
        let from_head = self.head.as_slice().read_at(offset, into);
        from_head.or_else(|_| self.file.read_at(offset, into))
    }
}
