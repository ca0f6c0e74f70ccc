//! Why a request for a snapshot, a verification or a test restore failed.

use druid_backup::restore::database::RestoreError;
use druid_backup::restore::read::ReadError;
use druid_backup_core::names::Name;
use druid_backup_core::restorable::Refusal;
use druid_backup_core::snapshotter::Denial;
use druid_backup_core::timeline::{SelectError, TimelineId};
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::test_restore::{BackupDefect, PARTIAL};
use druid_store::StoreError;
use thiserror::Error;
use tokio::task::JoinError;

use super::private_dir::CreateDirError;

/// The variant determines the HTTP status.
#[derive(Debug, Error)]
pub(crate) enum NoSnapshot {
    #[error(transparent)]
    Failed(#[from] SnapshotFailure),
    /// The content of the store is unusable, and a retry will not help.
    #[error(transparent)]
    Damaged(#[from] BackupDamage),
    #[error("another verification or test restore is in progress; retry in {RETRY_AFTER} s")]
    Busy,
    /// The leader is changing or has not responded in time, so a retry can help.
    #[error(transparent)]
    Unavailable(Denial),
}

#[derive(Debug, Error)]
pub(crate) enum SnapshotFailure {
    #[error("listing the backup store timed out")]
    ListingTimedOut,
    #[error("the backup store request timed out")]
    RequestTimedOut,
    #[error(
        "the final snapshot is stored outside v2/, so etcd-backup-restore would copy and restore an \
         abandoned timeline; run kubectl druid restore NAME --timeline {timeline}, and retry"
    )]
    FinalOutsideV2 { timeline: TimelineId },
    #[error("the cluster has no stored snapshot yet ({health})")]
    NothingStored { health: String },
    #[error("snapshot {name} does not exist in the backup store")]
    NotFound { name: String },
    #[error("{name} is not a full snapshot")]
    NotFull { name: String },
    #[error("{name}: {source}")]
    Read {
        name: String,
        source: Box<ReadError>,
    },
    #[error(transparent)]
    Spool(CreateDirError),
    #[error(transparent)]
    Store(StoreError),
    #[error(transparent)]
    Restore(RestoreError),
    #[error(transparent)]
    Snapshotter(Denial),
    #[error(transparent)]
    Panicked(JoinError),
}

/// What in the store prevents a test restore.
#[derive(Debug, Error)]
pub(crate) enum BackupDamage {
    #[error(transparent)]
    Timeline(SelectError),
    #[error(transparent)]
    Refused(Refusal),
    /// The backup is restorable only up to `revision`.
    #[error(
        "{PARTIAL}{revision}: {}; to restore that much, run kubectl druid restore with --to-revision {revision}",
        lost.pending_loss()
    )]
    Partial {
        revision: Revision,
        lost: Box<Refusal>,
    },
    /// A change of users creates no revision, so the revision for a time can lead to a full snapshot after that change.
    #[error(
        "the users and roles would be those of {snapshot}, which was taken after the target; instead of the time, specify a \
         revision below {}",
        snapshot.last()
    )]
    LaterUsers { snapshot: Name },
}

impl BackupDamage {
    pub(crate) fn defect(&self) -> BackupDefect {
        match self {
            Self::Timeline(_) | Self::LaterUsers { .. } => BackupDefect::Corrupt,
            Self::Refused(refusal) => BackupDefect::from_refusal(refusal),
            Self::Partial { revision, .. } => BackupDefect::Partial {
                revision: revision.get(),
            },
        }
    }
}

impl From<Denial> for NoSnapshot {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::NotLeader
            | Denial::LeaderUnknown
            | Denial::Stopping
            | Denial::TimedOut { .. } => Self::Unavailable(denial),
            Denial::Failed(_) => Self::Failed(SnapshotFailure::Snapshotter(denial)),
        }
    }
}

/// The value of the `Retry-After` header, in seconds.
pub(crate) const RETRY_AFTER: u16 = 10;
