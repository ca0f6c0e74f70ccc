//! What a seed order must know after a restart.
//!
//! The journal is outside the directory that a restore swaps, and is replaced atomically. Once written, it therefore
//! describes the same original data to every attempt of its task.

use std::fs;
use std::io;
use std::sync::Arc;

use druid_backup_core::point::Point;
use druid_common::files::atomic::{self, Readers};
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_sidecar_core::recovery::{OrderRecord, SeedOutcome};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::task::JoinError;

use super::Seed;
use crate::data::cluster_id;

/// The file next to the data directory that contains the [`Journal`].
const JOURNAL: &str = "seeded";

#[derive(Debug, Error)]
pub(crate) enum JournalError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// The JSON field names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Journal {
    task: String,
    /// The cluster ID of the data before the order.
    #[serde(rename = "cluster")]
    pub(crate) original_cluster: Option<u64>,
    /// The volume's record before the order.
    #[serde(rename = "earlier")]
    pub(crate) original_record: OrderRecord,
    /// Where the store has the data from before the order.
    #[serde(rename = "previous")]
    pub(crate) undo_point: Option<Point>,
    pub(crate) outcome: Option<SeedOutcome>,
}

impl Seed {
    /// Returns the stored journal of a task, or else a new journal that is not stored yet.
    pub(crate) async fn journal(self: &Arc<Self>, task: &str) -> Result<Journal, JournalError> {
        let task = task.to_owned();
        self.blocking(move |seed, _| match Journal::read(&seed.dir)? {
            Some(stored) if stored.task == task => Ok(stored),
            Some(_) | None => Ok(Journal::new(task, &seed.dir)?),
        })
        .await
    }

    pub(crate) async fn write_journal(
        self: &Arc<Self>,
        journal: Journal,
    ) -> Result<(), JournalError> {
        self.blocking(move |seed, _| journal.write(&seed.dir)).await
    }
}

impl Journal {
    /// Takes the current state of the volume as the original state.
    fn new(task: String, dir: &DataDir) -> Result<Self, DataDirError> {
        Ok(Self {
            task,
            original_cluster: cluster_id(dir)?.map(|id| id.0),
            original_record: dir.order_record()?.unwrap_or_else(OrderRecord::none),
            undo_point: None,
            outcome: None,
        })
    }

    /// Returns `None` if the file is missing or invalid.
    fn read(dir: &DataDir) -> io::Result<Option<Self>> {
        match fs::read(dir.same_volume().join(JOURNAL)) {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn write(&self, dir: &DataDir) -> Result<(), JournalError> {
        let path = dir.same_volume().join(JOURNAL);
        let json = serde_json::to_vec(self)?;
        Ok(atomic::replace(&path, &json, Readers::Owner)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let stored = r#"{"task":"a","cluster":7,"earlier":{"task":"","order":"Hold"},"previous":null,"outcome":null}"#;
        let journal: Journal = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&journal).unwrap(), stored);
    }
}
