//! Reads or copies the pages of a transaction from a file that has proven to be the member's database.
//!
//! **Invariant:** a copy that ends without an error is what etcd streams for that transaction, apart from the checksum, and
//! from the content of free pages, which etcd does not hold still either.
//!
//! etcd's stream consists of the transaction's meta pages and the rest of the file, up to the transaction's last page. The
//! copy takes the meta pages from the stream, and the rest from a file that has passed the checks of [`identity`]. It ends
//! only after the transaction has proven to be still open.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use druid_common::cancellation::CancelOnDrop;
use druid_common::files::read_at::FileAt;
use druid_etcd_format::bolt::{self, LastCommit};
use druid_etcd_format::snapshot_file::Extent;
use tokio::task::spawn_blocking;

use super::identity::{self, LastChange, OtherFile};
use super::{FileError, FileView, LiveReadError, MIN_PAUSED_BYTES, Transaction};
use crate::data_dir::DataDir;
use crate::http::Calls;
use crate::{Client, MemberStatus};

const CHUNK_BYTES: u64 = 256 << 10;

pub(crate) struct MemberFile {
    client: Client,
    transaction: Transaction,
    /// The member's snapshot streams before the transaction.
    streams_before: Calls,
    path: PathBuf,
    file: Arc<File>,
    /// The offset of the next chunk.
    position: u64,
    database_bytes: u64,
    /// The last chunks, oldest first. Their buffers are reused, because each new page costs a fault.
    returned: VecDeque<Bytes>,
}

impl MemberFile {
    /// Fails unless `dir` has the member's database. `deadline` limits each response of etcd.
    pub(crate) async fn open(
        client: &Client,
        dir: &DataDir,
        deadline: Duration,
    ) -> Result<Self, LiveReadError> {
        let status = client.status(deadline).await?;
        if status.db_size < MIN_PAUSED_BYTES {
            return Err(LiveReadError::TooSmall);
        }

        let path = dir.database();
        let file = open_own_database(dir, &status).await?;
        let streams_before = snapshot_streams(client, deadline).await?;

        let committed_before = last_commit(&file, &path).await?;
        let transaction = Transaction::begin(client, deadline).await?;
        let committed_after = last_commit(&file, &path).await?;

        require_not_replaced(&file, &path).await?;
        let streamed = bolt::last_commit(&transaction.head).map_err(LiveReadError::at(&path))?;
        identity::require_transaction(streamed, committed_before, committed_after)
            .map_err(other_file(&path))?;

        // A defragmentation may have ended since the status.
        let database_bytes = transaction.database_bytes();
        if database_bytes < MIN_PAUSED_BYTES {
            return Err(LiveReadError::TooSmall);
        }

        let file = Self {
            client: client.clone(),
            transaction,
            streams_before,
            path,
            file,
            position: 0,
            database_bytes,
            returned: VecDeque::new(),
        };
        file.require_last_change().await?;

        // etcd 3.6.0 to 3.6.5 count the calls of only one client URL. The copy would then fail at its end.
        file.require_open_stream().await?;
        Ok(file)
    }

    pub(crate) fn database_bytes(&self) -> u64 {
        self.database_bytes
    }

    /// Returns the next chunk of a copy, or `None` once the copy is complete and valid.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, LiveReadError> {
        let chunk = if self.position == 0 {
            Bytes::copy_from_slice(&self.transaction.head)
        } else if self.position < self.database_bytes {
            self.read_chunk().await?
        } else {
            self.require_open_transaction().await?;
            return Ok(None);
        };

        self.position += chunk.len() as u64;
        Ok(Some(chunk))
    }

    async fn read_chunk(&mut self) -> Result<Bytes, LiveReadError> {
        let file = Arc::clone(&self.file);
        let offset = self.position;
        let length = usize::try_from(CHUNK_BYTES.min(self.database_bytes - offset));
        let mut buffer = self.unused_buffer();

        let read = on_file(&self.path, move || {
            buffer.resize(length?, 0);
            file.read_exact_at(&mut buffer, offset)?;
            Ok(buffer.freeze())
        });
        let chunk = read.await?;

        self.returned.push_back(chunk.clone());
        Ok(chunk)
    }

    /// Returns the buffer of the oldest chunk if the caller has dropped that chunk, and otherwise a new buffer.
    fn unused_buffer(&mut self) -> BytesMut {
        let dropped = self.returned.pop_front_if(|chunk| chunk.is_unique());
        dropped.map_or_default(BytesMut::from)
    }

    pub(crate) async fn require_open_transaction(&mut self) -> Result<(), LiveReadError> {
        self.transaction.require_still_open().await?;
        self.require_open_stream().await
    }

    /// A proxy can have buffered the rest of a stream that etcd has ended, which only etcd's metrics show.
    async fn require_open_stream(&self) -> Result<(), LiveReadError> {
        let streams = snapshot_streams(&self.client, self.transaction.deadline).await?;
        if streams.show_open_call_since(self.streams_before) {
            Ok(())
        } else {
            Err(LiveReadError::MayHaveEnded)
        }
    }

    /// Runs `read` on a blocking thread. Its result is valid if the transaction is still open afterwards.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(FileView) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, LiveReadError> {
        let awaited = CancelOnDrop::default();
        let cancellation = awaited.token();
        let head = self.transaction.head.clone();
        let file = Arc::clone(&self.file);

        on_file(&self.path, move || {
            let file = FileAt::new(file.try_clone()?)?;
            read(FileView {
                head,
                file,
                cancellation,
            })
        })
        .await
    }

    async fn require_last_change(&self) -> Result<(), LiveReadError> {
        let read = self.read(|database| Ok(LastChange::read(database)?));
        let Some(change) = read.await? else {
            return Ok(());
        };

        let deadline = self.transaction.deadline;
        if change.is_on_member(&self.client, deadline).await {
            Ok(())
        } else {
            Err(other_file(&self.path)(OtherFile::LastChange))
        }
    }
}

#[cfg(test)]
impl MemberFile {
    /// Returns the pages of the file, and etcd's stream of the same transaction.
    pub(crate) async fn copy_and_stream(mut self) -> (Vec<u8>, Vec<u8>) {
        let mut copied = Vec::new();
        while self.position < self.database_bytes {
            copied.extend(self.next().await.unwrap().unwrap());
        }

        let mut streamed = self.transaction.head;
        let deadline = self.transaction.deadline;
        while let Some(chunk) = self.transaction.stream.next(deadline).await.unwrap() {
            streamed.extend(chunk);
        }
        (copied, streamed)
    }
}

async fn open_own_database(
    dir: &DataDir,
    status: &MemberStatus,
) -> Result<Arc<File>, LiveReadError> {
    let path = dir.database();
    let dir = dir.clone();
    let open = move || Ok((File::open(dir.database())?, dir.owner()?));

    let (file, owner) = on_file(&path, open).await?;
    identity::require_owner(owner, status).map_err(other_file(&path))?;
    Ok(Arc::new(file))
}

async fn snapshot_streams(client: &Client, deadline: Duration) -> Result<Calls, LiveReadError> {
    let streams = client.http.calls(&["Snapshot"], deadline).await;
    streams.map_err(LiveReadError::NoMetrics)
}

/// A defragmentation cannot replace the file during a transaction, but it can just before.
async fn require_not_replaced(file: &Arc<File>, path: &Path) -> Result<(), LiveReadError> {
    let (file, name) = (Arc::clone(file), path.to_owned());
    let both = move || Ok((file.metadata()?, name.metadata()?));

    let (opened, named) = on_file(path, both).await?;
    identity::require_same_file(&opened, &named).map_err(other_file(path))
}

/// A meta page that etcd is writing has an invalid checksum, so the other one counts.
async fn last_commit(file: &Arc<File>, path: &Path) -> Result<LastCommit, LiveReadError> {
    let file = Arc::clone(file);
    on_file(path, move || {
        let mut head = vec![0; Extent::HEAD];
        file.read_exact_at(&mut head, 0)?;
        Ok(bolt::last_commit(&head)?)
    })
    .await
}

/// Runs `work` on a blocking thread.
async fn on_file<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, LiveReadError> {
    spawn_blocking(work).await?.map_err(LiveReadError::at(path))
}

fn other_file(path: &Path) -> impl Fn(OtherFile) -> LiveReadError {
    move |reason| LiveReadError::OtherFile {
        path: path.to_owned(),
        reason,
    }
}
