//! The totals of a report, the moments that they describe, and their caveats.

use druid_etcd_format::snapshot_file::SnapshotSummary;
use jiff::Timestamp;
use serde::Serialize;
use thiserror::Error;

use super::figures::{Figures, Stored};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Moment {
    pub revision: i64,
    /// When the revision was backed up. A single file records no time.
    pub time: Option<Timestamp>,
}

/// The writes after `start`, up to and including `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Period {
    pub start: Moment,
    pub end: Moment,
    /// Whether deltas cover the period. Otherwise the writes are lower bounds, but the growth is still exact.
    pub complete: bool,
}

/// The division of a database file. The last four fields add up to `db_size`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct FileUsage {
    pub db_size: u64,
    pub db_size_in_use: u64,
    pub live_bytes: u64,
    pub history_bytes: u64,
    /// The unused parts of pages, the headers of pages and rows, and the other buckets.
    pub overhead_bytes: u64,
    pub free_bytes: u64,
}

impl FileUsage {
    pub fn new(summary: &SnapshotSummary, stored: &Stored) -> Self {
        Self {
            db_size: summary.database_bytes(),
            db_size_in_use: summary.bytes_in_use,
            live_bytes: stored.live_bytes,
            history_bytes: stored.history_bytes,
            overhead_bytes: summary.bytes_in_use.saturating_sub(stored.bytes()),
            free_bytes: summary
                .database_bytes()
                .saturating_sub(summary.bytes_in_use),
        }
    }
}

/// The bytes that each remedy would free, without the overhead that is freed with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Reclaimable {
    /// At the full snapshot.
    pub compaction: u64,
    /// An upper bound for the history that was added after the full snapshot.
    pub compaction_after_snapshot: u64,
    /// At the full snapshot.
    pub defragmentation: u64,
    /// At the end of the period.
    pub deletion: u64,
}

impl Reclaimable {
    pub fn new(file: &FileUsage, total: &Figures) -> Self {
        Self {
            compaction: file.history_bytes,
            compaction_after_snapshot: total.period.superseded_bytes,
            defragmentation: file.free_bytes,
            deletion: total.end.live_bytes,
        }
    }
}

/// Why a report describes less than the user may expect.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Note {
    #[error(
        "a snapshot compaction or a restore has rebuilt this database, so its size, history and free pages are not \
         those of a running member; take a full snapshot to measure them"
    )]
    Rebuilt,
    #[error(
        "the full snapshot reaches beyond --until, so its revisions after {revision} are counted as overhead"
    )]
    Rewound { revision: i64 },
    #[error(
        "the backups do not have the state at --since, so the period starts at revision {revision}"
    )]
    StartMoved { revision: i64 },
    #[error(
        "the backups do not have the state at --until, so the period ends at revision {revision}"
    )]
    EndMoved { revision: i64 },
    #[error(
        "no intact delta snapshot has revisions {first} to {last}, so the writes are lower bounds; the growth is exact"
    )]
    MissingDeltas { first: i64, last: i64 },
    #[error(
        "the report ends at revision {revision}, because later snapshots are missing, corrupt or contradictory; run \
         `druid verify`"
    )]
    BrokenChain { revision: i64 },
    #[error("{object} is corrupt and was skipped: {why}; run `druid verify`")]
    Damaged { object: String, why: String },
}

impl Note {
    /// Returns whether the store has lost data. Garbage collection explains the other gaps.
    pub fn is_fault(&self) -> bool {
        matches!(self, Self::BrokenChain { .. } | Self::Damaged { .. })
    }
}
