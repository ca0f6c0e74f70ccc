//! Reads the database of a running member, for a full snapshot, a hash, a scan or its origin.
//!
//! A snapshot stream holds a read transaction until its last byte is sent, and bbolt neither changes nor reuses the
//! pages of an open transaction. The stream begins with the meta pages of that transaction. While the stream is paused,
//! those meta pages and the rest of the file are therefore a consistent database, which nothing has to copy.
//!
//! The stream of a small database can end within the buffers, so a scan copies such a database from the stream.
//!
//! # Deadlocks
//!
//! A defragmentation takes etcd's locks, and then waits for the open transactions. Every request that reads the database waits
//! for those locks. **No progress of a stream may therefore depend on such a request**, or etcd serves no client until one of
//! them times out. Readers send their requests before the stream starts, or beside it.

mod identity;
mod member_file;
#[cfg(test)]
mod tests;
mod transaction;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::{Scratch, Volume};
use druid_etcd_format::scan::{Findings, scan};
use druid_etcd_format::snapshot_file::{Database, SnapshotDamage, Trailer};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};

pub use self::identity::OtherFile;
pub(crate) use self::member_file::MemberFile;
pub(crate) use self::transaction::Transaction;
use crate::data_dir::DataDir;
use crate::{Client, Error};

/// The snapshot stream of a smaller database could end within the buffers.
pub(crate) const MIN_PAUSED_BYTES: u64 = 8 << 20;

/// A process hashes or scans one database at a time, which bounds its memory and the load on the volume.
pub(crate) static TURN: Mutex<()> = Mutex::const_new(());

/// An error of the file, or of the code that reads it.
type FileError = Box<dyn std::error::Error + Send + Sync>;

/// Why the database could not be read.
#[derive(Debug, Error)]
pub enum LiveReadError {
    #[error(transparent)]
    Etcd(#[from] Error),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: FileError },
    #[error("the database is too small for a paused snapshot stream")]
    TooSmall,
    #[error("{}: {reason}", path.display())]
    OtherFile { path: PathBuf, reason: OtherFile },
    #[error("cannot read the metrics that show whether the snapshot stream is open: {0}")]
    NoMetrics(Error),
    #[error(
        "etcd's metrics do not show that the snapshot stream is open; a proxy may have buffered it, or another snapshot \
         has ended"
    )]
    MayHaveEnded,
    #[error("the snapshot stream is incomplete: {0}")]
    Stream(#[from] SnapshotDamage),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

impl LiveReadError {
    fn at<E: Into<FileError>>(path: &Path) -> impl Fn(E) -> Self + Copy {
        move |source| Self::File {
            path: path.to_owned(),
            source: source.into(),
        }
    }

    fn other_file(path: &Path) -> impl Fn(OtherFile) -> Self {
        move |reason| Self::OtherFile {
            path: path.to_owned(),
            reason,
        }
    }
}

impl Client {
    /// Scans the database of the member that runs on `dir`. `deadline` limits each response of etcd.
    pub async fn scan_database(
        &self,
        dir: &DataDir,
        deadline: Duration,
    ) -> Result<Findings, LiveReadError> {
        let _turn = TURN.lock().await;
        let status = self.status(deadline).await?;
        let mut transaction = Transaction::begin(self, &status, dir, deadline).await?;
        if transaction.database_bytes() < MIN_PAUSED_BYTES {
            return scan_copy(transaction, dir.same_volume()).await;
        }

        let findings = transaction.read(|database| {
            database.prefetch()?;
            Ok(scan(database)?.findings)
        });
        findings.await
    }
}

/// Copies the stream to an unnamed file in `directory`, and scans the copy. The allocator could keep a copy in memory for as
/// long as the process runs.
async fn scan_copy(transaction: Transaction, directory: &Path) -> Result<Findings, LiveReadError> {
    let Transaction {
        mut stream,
        head,
        deadline,
        ..
    } = transaction;
    let directory = directory.to_owned();
    let runtime = Handle::current();

    spawn_blocking(move || {
        let failed = LiveReadError::at::<io::Error>(&directory);
        let mut copy = Scratch::new(&directory, Volume::Idle).map_err(failed)?;
        let mut trailer = Trailer::new();

        let mut next = Some(Bytes::from(head));
        while let Some(chunk) = next {
            trailer.feed(&chunk);
            copy.append(&chunk).map_err(failed)?;
            next = runtime.block_on(stream.next(deadline))?;
        }
        trailer.finish()?;

        let copy = FileAt::new(copy).map_err(failed)?;
        Ok(scan(Database::of(copy)).map_err(failed)?.findings)
    })
    .await?
}
