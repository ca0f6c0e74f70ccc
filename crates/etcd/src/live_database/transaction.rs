//! Holds a read transaction of a member open, and reads its pages from the member's database file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use druid_common::cancellation::{CancelOnDrop, CancellationToken};
use druid_common::files::read_at::FileAt;
use druid_etcd_format::bolt::{self, ReadAt};
use druid_etcd_format::snapshot_file::Extent;
use tokio::task::spawn_blocking;

use super::identity::{self, FileState};
use super::{FileError, LiveReadError};
use crate::data_dir::DataDir;
use crate::{Client, MemberStatus, STREAM_WINDOW_BYTES, Snapshot};

/// More than etcd can send ahead on a paused stream.
const UNBUFFERED_BYTES: u64 = 4 * STREAM_WINDOW_BYTES as u64;
const PREFETCH_BYTES: usize = 256 << 10;

/// A read transaction of the member, which a paused snapshot stream keeps open, and the file that has its pages.
pub(crate) struct Transaction {
    pub(super) stream: Snapshot,
    /// The beginning of the stream.
    pub(super) head: Vec<u8>,
    pub(super) deadline: Duration,
    pub(super) path: PathBuf,
    pub(super) file: Arc<File>,
}

impl Transaction {
    /// Fails unless `dir` has the database of the member that has reported `status`. `deadline` limits each response of etcd.
    pub(crate) async fn begin(
        client: &Client,
        status: &MemberStatus,
        dir: &DataDir,
        deadline: Duration,
    ) -> Result<Self, LiveReadError> {
        let path = dir.database();
        let (_, before) = open_database(&path).await?;
        let wal_dir = dir.clone();
        let owner = on_file(&path, move || Ok(wal_dir.owner()?)).await?;
        identity::require_owner(owner, status).map_err(LiveReadError::other_file(&path))?;

        // A wider window would let the stream end while it seems to be paused.
        let mut stream = client.snapshot_over(&client.channel, deadline).await?;
        let mut head = Vec::new();
        while head.len() < Extent::HEAD
            && let Some(chunk) = stream.next(deadline).await?
        {
            head.extend_from_slice(&chunk);
        }

        // A defragmentation replaces the file, but not during a transaction, so the file is opened again.
        let (file, after) = open_database(&path).await?;
        let streamed = bolt::last_commit(&head).map_err(LiveReadError::at(&path))?;
        identity::require_transaction(streamed, before, after)
            .map_err(LiveReadError::other_file(&path))?;

        Ok(Self {
            stream,
            head,
            deadline,
            path,
            file: Arc::new(file),
        })
    }

    /// Returns the size of the database, as long as only the head of the stream has been read.
    pub(super) fn database_bytes(&self) -> u64 {
        self.head.len() as u64 + self.stream.remaining()
    }

    /// Runs `read` on a blocking thread, and fails unless the transaction has outlasted it. Dropping the future stops the work.
    pub(crate) async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(FileView) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, LiveReadError> {
        let awaited = CancelOnDrop::default();
        let cancellation = awaited.token();
        let head = self.head.clone();
        let file = Arc::clone(&self.file);

        let result = on_file(&self.path, move || {
            let file = FileAt::new(file.try_clone()?)?;
            read(FileView {
                head,
                file,
                cancellation,
            })
        })
        .await;

        // The end of the transaction is the cause of any error in the pages.
        self.require_still_open().await?;
        result
    }

    /// If etcd had restarted or closed the stream, it could have overwritten the pages. New data proves that it has not.
    pub(super) async fn require_still_open(&mut self) -> Result<(), LiveReadError> {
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
}

/// A meta page that etcd is writing has an invalid checksum, so the other one counts.
async fn open_database(path: &Path) -> Result<(File, FileState), LiveReadError> {
    let name = path.to_owned();
    on_file(path, move || {
        let file = File::open(name)?;
        let mut head = vec![0; Extent::HEAD];
        file.read_exact_at(&mut head, 0)?;

        let state = FileState::new(&file.metadata()?, bolt::last_commit(&head)?);
        Ok((file, state))
    })
    .await
}

/// Runs `work` on a blocking thread.
pub(super) async fn on_file<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, LiveReadError> {
    spawn_blocking(work).await?.map_err(LiveReadError::at(path))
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
