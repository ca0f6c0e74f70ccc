//! Reads the database of a running member, for a full snapshot, a hash, a scan or its origin.
//!
//! A snapshot stream holds a read transaction until its last byte is sent, and bbolt neither changes nor reuses the
//! pages of an open transaction. The stream begins with the meta pages of that transaction. While the stream is paused,
//! those meta pages and the rest of the file are therefore a consistent database, which nothing has to copy.
//!
//! The stream of a small database can end within the buffers, so a scan copies such a database from the stream.

mod identity;
mod member_file;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use druid_common::cancellation::{CancelOnDrop, CancellationToken};
use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::{Scratch, Volume};
use druid_etcd_format::bolt::ReadAt;
use druid_etcd_format::scan::{Findings, scan};
use druid_etcd_format::snapshot_file::{Database, Extent, SnapshotDamage, Trailer};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};

pub use self::identity::OtherFile;
pub(crate) use self::member_file::MemberFile;
use crate::data_dir::DataDir;
use crate::{Client, Error, STREAM_WINDOW_BYTES, Snapshot};

/// The snapshot stream of a smaller database could end within the buffers.
pub(crate) const MIN_PAUSED_BYTES: u64 = 8 << 20;
/// More than etcd can send ahead on a paused stream.
const UNBUFFERED_BYTES: u64 = 4 * STREAM_WINDOW_BYTES as u64;
const PREFETCH_BYTES: usize = 256 << 10;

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
}

impl Client {
    /// Scans the database of the member that runs on `dir`. `deadline` limits each response of etcd.
    pub async fn scan_database(
        &self,
        dir: &DataDir,
        deadline: Duration,
    ) -> Result<Findings, LiveReadError> {
        let _turn = TURN.lock().await;
        let transaction = Transaction::begin(self, deadline).await?;
        if transaction.database_bytes() < MIN_PAUSED_BYTES {
            return transaction.scan_copy(dir.same_volume()).await;
        }

        let path = dir.database();
        let findings = transaction.read_file(&path, |database| {
            database.prefetch()?;
            Ok(scan(database)?.findings)
        });
        findings.await
    }
}

/// A read transaction of the member, which a paused snapshot stream keeps open.
pub(crate) struct Transaction {
    stream: Snapshot,
    /// The beginning of the stream.
    head: Vec<u8>,
    deadline: Duration,
}

impl Transaction {
    pub(crate) async fn begin(client: &Client, deadline: Duration) -> Result<Self, Error> {
        // A wider window would let the stream end while it seems to be paused.
        let mut stream = client.snapshot_over(&client.channel, deadline).await?;

        let mut head = Vec::new();
        while head.len() < Extent::HEAD
            && let Some(chunk) = stream.next(deadline).await?
        {
            head.extend_from_slice(&chunk);
        }

        Ok(Self {
            stream,
            head,
            deadline,
        })
    }

    fn database_bytes(&self) -> u64 {
        self.head.len() as u64 + self.stream.remaining()
    }

    /// Runs `read` on the member's database file, on a blocking thread. Dropping the future stops the work.
    pub(crate) async fn read_file<T: Send + 'static>(
        mut self,
        path: &Path,
        read: impl FnOnce(FileView) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, LiveReadError> {
        if self.stream.remaining() <= UNBUFFERED_BYTES {
            return Err(LiveReadError::TooSmall);
        }

        let awaited = CancelOnDrop::default();
        let cancellation = awaited.token();
        let head = std::mem::take(&mut self.head);
        let database = path.to_owned();

        // A defragmentation replaces the file, but not during a transaction, so the file is opened only now.
        let result = spawn_blocking(move || {
            let file = FileAt::open(&database)?;
            read(FileView {
                head,
                file,
                cancellation,
            })
        })
        .await?;

        self.require_still_open().await?;
        result.map_err(LiveReadError::at(path))
    }

    /// If etcd had restarted or closed the stream, it could have overwritten the pages. New data proves that it has not.
    async fn require_still_open(&mut self) -> Result<(), LiveReadError> {
        let paused_at = self.stream.remaining();
        while paused_at.saturating_sub(self.stream.remaining()) < UNBUFFERED_BYTES {
            let chunk = self.stream.next(self.deadline).await?;

            // etcd may have ended the transaction before the last chunks were received.
            if chunk.is_none() || self.stream.remaining() <= UNBUFFERED_BYTES {
                return Err(LiveReadError::TooSmall);
            }
        }
        Ok(())
    }

    /// Copies the stream to an unnamed file in `directory`, and scans the copy. The allocator could keep a copy in memory
    /// for as long as the process runs.
    async fn scan_copy(mut self, directory: &Path) -> Result<Findings, LiveReadError> {
        let directory = directory.to_owned();
        let runtime = Handle::current();

        spawn_blocking(move || {
            let failed = LiveReadError::at::<io::Error>(&directory);
            let mut copy = Scratch::new(&directory, Volume::Idle).map_err(failed)?;
            let mut trailer = Trailer::new();

            let mut next = Some(Bytes::from(std::mem::take(&mut self.head)));
            while let Some(chunk) = next {
                trailer.feed(&chunk);
                copy.append(&chunk).map_err(failed)?;
                next = runtime.block_on(self.stream.next(self.deadline))?;
            }
            trailer.finish()?;

            let copy = FileAt::new(copy).map_err(failed)?;
            Ok(scan(Database::of(copy)).map_err(failed)?.findings)
        })
        .await?
    }
}

/// The file as the transaction sees it.
pub(crate) struct FileView {
    /// The beginning of the snapshot stream.
    head: Vec<u8>,
    file: FileAt,
    cancellation: CancellationToken,
}

impl FileView {
    /// Reads the file sequentially into the page cache, because a walk visits the pages in any order.
    pub(crate) fn prefetch(&self) -> io::Result<()> {
        let mut buffer = vec![0; PREFETCH_BYTES];
        for block in 0..self.size() / PREFETCH_BYTES as u64 {
            self.read_at(block * PREFETCH_BYTES as u64, &mut buffer)?;
        }
        Ok(())
    }
}

impl ReadAt for FileView {
    type Error = io::Error;

    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if self.cancellation.is_canceled() {
            return Err(io::Error::other("the read was canceled"));
        }
        let from_head = self.head.as_slice().read_at(offset, into);
        from_head.or_else(|_| self.file.read_at(offset, into))
    }
}
