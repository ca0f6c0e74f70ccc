//! Reads or copies the pages of a transaction from a file that has proven to be the member's database.
//!
//! **Invariant:** a copy that ends without an error is what etcd streams for that transaction, apart from the checksum, and
//! from the content of free pages, which etcd does not hold still either.
//!
//! etcd's stream consists of the transaction's meta pages and the rest of the file, up to the transaction's last page. The
//! copy takes the meta pages from the stream, and the rest from a file that has passed the checks of [`super::identity`]. It ends
//! only after the transaction has proven to be still open.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use druid_common::files::read_at::FileAt;

use super::identity::{LastChange, OtherFile};
use super::transaction::{FileView, on_file};
use super::{FileError, LiveReadError, MIN_PAUSED_BYTES, Transaction};
use crate::Client;
use crate::data_dir::DataDir;
use crate::http::Calls;

const CHUNK_BYTES: u64 = 256 << 10;
/// Without a transaction, etcd can reuse a page while it is read.
const MAX_LAST_CHANGE_READS: usize = 3;
/// The metrics are the only request on which a paused stream depends. They wait for a defragmentation only if a compaction
/// has started at the same moment, and this timeout ends that deadlock.
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct MemberFile {
    client: Client,
    transaction: Transaction,
    /// The member's snapshot streams before the transaction.
    streams_before: Calls,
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

        require_last_change(client, &dir.database(), deadline).await?;
        let streams_before = snapshot_streams(client, deadline).await?;
        let transaction = Transaction::begin(client, &status, dir, deadline).await?;

        // A defragmentation may have ended since the status.
        let database_bytes = transaction.database_bytes();
        if database_bytes < MIN_PAUSED_BYTES {
            return Err(LiveReadError::TooSmall);
        }

        let file = Self {
            client: client.clone(),
            transaction,
            streams_before,
            position: 0,
            database_bytes,
            returned: VecDeque::new(),
        };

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
            self.transaction.require_still_open().await?;
            self.require_open_stream().await?;
            return Ok(None);
        };

        self.position += chunk.len() as u64;
        Ok(Some(chunk))
    }

    async fn read_chunk(&mut self) -> Result<Bytes, LiveReadError> {
        let file = Arc::clone(&self.transaction.file);
        let offset = self.position;
        let length = usize::try_from(CHUNK_BYTES.min(self.database_bytes - offset));
        let mut buffer = self.unused_buffer();

        let read = on_file(&self.transaction.path, move || {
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

    /// A proxy can have buffered the rest of a stream that etcd has ended, which only etcd's metrics show.
    async fn require_open_stream(&self) -> Result<(), LiveReadError> {
        let streams = snapshot_streams(&self.client, METRICS_TIMEOUT).await?;
        if streams.show_open_call_since(self.streams_before) {
            Ok(())
        } else {
            Err(LiveReadError::MayHaveEnded)
        }
    }

    /// Like [`Transaction::read`], also behind a proxy.
    pub(crate) async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(FileView) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, LiveReadError> {
        let result = self.transaction.read(read).await?;
        self.require_open_stream().await?;
        Ok(result)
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

/// Runs before the stream starts, because the member answers no read while a defragmentation waits for a stream.
async fn require_last_change(
    client: &Client,
    path: &Path,
    deadline: Duration,
) -> Result<(), LiveReadError> {
    for _ in 0..MAX_LAST_CHANGE_READS {
        let name = path.to_owned();
        let read = on_file(path, move || Ok(LastChange::read(FileAt::open(&name)?)));
        let is_confirmed = match read.await? {
            Ok(Some(change)) => change.is_on_member(client, deadline).await,
            Ok(None) => true,
            Err(_) => false,
        };
        if is_confirmed {
            return Ok(());
        }
    }
    Err(LiveReadError::other_file(path)(OtherFile::LastChange))
}

async fn snapshot_streams(client: &Client, deadline: Duration) -> Result<Calls, LiveReadError> {
    let streams = client.http.calls(&["Snapshot"], deadline).await;
    streams.map_err(LiveReadError::NoMetrics)
}
