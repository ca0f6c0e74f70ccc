//! The health and state that the snapshotter reports.

use std::fmt;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::super::listing::Object;
use super::super::timeline::Conflict;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// This member is not known to be the leader, so its sidecar takes no snapshots.
    Idle,
    /// The backups are current, or the snapshotter has only just started.
    Healthy {
        /// Time since [`SnapshotterState::as_of`]. `None` before the first snapshot.
        age: Option<SignedDuration>,
    },
    /// The store lags by more than three delta periods or, without deltas, by two scheduled full snapshots.
    Late { age: SignedDuration },
    /// An operation failed at least twice in a row.
    Failing { message: String },
    /// Snapshots are taken, but the newest chain is unreadable.
    Unrestorable { message: String },
    /// Snapshots are taken, but the store also has another history.
    Diverged(Conflict),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotterState {
    pub health: Health,
    /// Whether this sidecar is taking snapshots.
    pub active: bool,
    /// The newest full snapshot.
    pub base: Option<Object>,
    /// The store can restore everything up to this revision.
    pub covered: Option<Revision>,
    /// The highest revision that etcd is known to have had.
    pub observed: Option<Revision>,
    /// The store contains every write up to this time.
    pub as_of: Option<Timestamp>,
    /// The last revision of the newest delta.
    pub newest_delta: Option<Revision>,
    /// Uncompressed size of the spool.
    pub spooled: u64,
    /// Number of deltas queued for upload.
    pub waiting: usize,
    /// Whether a full snapshot is being taken.
    pub full_running: bool,
    /// After shutdown: why not every known write was stored.
    pub incomplete: Option<String>,
}

impl Health {
    /// Returns whether the backups need no attention.
    pub fn is_healthy(&self) -> bool {
        match self {
            Self::Idle | Self::Healthy { .. } => true,
            Self::Late { .. }
            | Self::Failing { .. }
            | Self::Unrestorable { .. }
            | Self::Diverged(_) => false,
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Idle => f.write_str("idle: this member is not the leader"),
            Self::Healthy { age: None } => {
                f.write_str("healthy: the first snapshot is in progress")
            }
            Self::Healthy { age: Some(age) } => {
                write!(f, "healthy: backed up as of {} s ago", age.as_secs())
            }
            Self::Late { age } => write!(
                f,
                "late: backed up as of {} s ago; check the backup store and etcd",
                age.as_secs()
            ),
            Self::Failing { message } | Self::Unrestorable { message } => {
                write!(f, "failing: {message}")
            }
            Self::Diverged(conflict) => conflict.fmt(f),
        }
    }
}
