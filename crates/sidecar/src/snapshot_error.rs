//! Why a request for a snapshot, a verification or a test restore failed.

use druid_backup_core::snapshotter::Denial;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoSnapshot {
    #[error("{0}")]
    Failed(String),
    /// The content of the store is unusable, and a retry will not help.
    #[error("{0}")]
    Damaged(String),
    #[error("another verification or test restore is in progress; retry in {RETRY_AFTER} s")]
    Busy,
    /// The leader is changing or has not responded in time, so a retry can help.
    #[error(transparent)]
    Unavailable(Denial),
}

impl From<Denial> for NoSnapshot {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::NotLeader
            | Denial::LeaderUnknown
            | Denial::Stopping
            | Denial::TimedOut { .. } => Self::Unavailable(denial),
            Denial::Failed(_) => Self::Failed(denial.to_string()),
        }
    }
}

/// The value of the `Retry-After` header, in seconds.
pub(crate) const RETRY_AFTER: u16 = 10;
