//! The content of a full snapshot, from the member's database file if possible, and otherwise from etcd's stream.
//!
//! etcd spends more CPU time on the stream than its reader spends on compressing it. The file has the same pages: see
//! [`crate::live_database`].

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use druid_etcd_format::snapshot_file::{SnapshotDamage, Trailer};
use druid_util::sha256::Sha256;

use crate::data_dir::DataDir;
use crate::live_database::{LiveReadError, MemberFile};
use crate::{Client, Error, Snapshot};

/// A full snapshot whose content is fixed.
pub struct FullSnapshot {
    source: Source,
    /// Without the checksum.
    database_bytes: u64,
}

enum Source {
    Stream {
        stream: Box<Snapshot>,
        first_chunk: Option<Bytes>,
        deadline: Duration,
    },
    File(Box<MemberFile>),
}

/// The SHA-256 at the end of a full snapshot. It must be fed every chunk.
#[derive(Debug)]
pub enum Checksum {
    /// The last chunk of the stream is etcd's checksum.
    Received(Trailer),
    /// The chunks of the file lack a checksum.
    Computed(Sha256),
}

impl Client {
    /// Starts a full snapshot. `dir` is the member's data directory, if this process can read it. Any doubt about that
    /// directory selects the stream. `deadline` limits each response of etcd.
    pub async fn full_snapshot(
        &self,
        dir: Option<&DataDir>,
        deadline: Duration,
    ) -> Result<FullSnapshot, Error> {
        if let Some(dir) = dir {
            match Box::pin(MemberFile::open(self, dir, deadline)).await {
                Ok(file) => {
                    return Ok(FullSnapshot {
                        database_bytes: file.database_bytes(),
                        source: Source::File(Box::new(file)),
                    });
                }
                Err(LiveReadError::Etcd(error)) => return Err(error),
                Err(LiveReadError::TooSmall) => {}
                Err(error) => tracing::warn!(
                    "cannot copy the snapshot from the database file ({error}); reading it from etcd instead"
                ),
            }
        }

        // The content is fixed before the first bytes are sent.
        let mut stream = Box::new(self.snapshot(deadline).await?);
        let first_chunk = stream.next(deadline).await?.unwrap_or_default();
        Ok(FullSnapshot {
            database_bytes: first_chunk.len() as u64 + stream.remaining(),
            source: Source::Stream {
                stream,
                first_chunk: Some(first_chunk),
                deadline,
            },
        })
    }
}

/// Why a full snapshot has ended early. Its chunks must be discarded.
#[derive(Debug, thiserror::Error)]
pub enum FullSnapshotError {
    #[error(transparent)]
    Stream(#[from] Error),
    /// A retry with the stream may succeed.
    #[error("copying the snapshot from the database file failed: {0}")]
    File(#[from] LiveReadError),
}

impl FullSnapshot {
    pub fn database_bytes(&self) -> u64 {
        self.database_bytes
    }

    pub fn is_from_file(&self) -> bool {
        matches!(self.source, Source::File(_))
    }

    /// Returns the checksum for these chunks. It is separate, so that another thread can compute it.
    pub fn checksum(&self) -> Checksum {
        match self.source {
            Source::Stream { .. } => Checksum::Received(Trailer::new()),
            Source::File(_) => Checksum::Computed(Sha256::new()),
        }
    }

    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FullSnapshotError> {
        match &mut self.source {
            Source::Stream {
                stream,
                first_chunk,
                deadline,
            } => match first_chunk.take() {
                Some(chunk) => Ok(Some(chunk)),
                None => Ok(stream.next(*deadline).await?),
            },
            Source::File(file) => Ok(file.next().await?),
        }
    }
}

impl Checksum {
    pub fn feed(&mut self, chunk: &[u8]) {
        match self {
            Self::Received(trailer) => trailer.feed(chunk),
            Self::Computed(digest) => digest.update(chunk),
        }
    }

    /// Verifies a received checksum. Returns the bytes that must follow the last chunk.
    pub fn finish(self) -> Result<Vec<u8>, SnapshotDamage> {
        match self {
            Self::Received(trailer) => trailer.finish().map(|_| Vec::new()),
            Self::Computed(digest) => Ok(digest.finalize().to_vec()),
        }
    }
}
