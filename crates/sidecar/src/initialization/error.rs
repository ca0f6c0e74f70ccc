//! The failures of an initialization. Their messages are logged, and written to the member Lease.

use druid_backup_core::restorable::DataLoss;
use druid_etcd as etcd;
use druid_sidecar_core::initialize::Refusal;
use thiserror::Error;

use crate::api_server::ApiError;
use crate::backups::BackupsError;
use crate::bootstrap::BootstrapError;
use crate::data::DataError;
use crate::mounted_config::{MemberConfig, MountedError};
use crate::seed::SeedError;
use crate::seed::final_backup::FinalBackupError;
use crate::seed::journal::JournalError;
use crate::seed::salvage::SalvageError;
use crate::seed::wal_replay::WalReplayError;

/// Why etcd must not start.
#[derive(Debug, Error)]
pub(crate) enum InitError {
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error(transparent)]
    Data(#[from] DataError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Refused(Refusal),
    #[error(
        "this member has no usable data ({why}) and reaches no cluster with a quorum; list a running member in its \
         endpoints file; to restore the backup instead, the file must be empty, and a readable Lease must state that \
         the Etcd has no other member"
    )]
    NoClusterInEndpointsFile { why: String },
    #[error("cannot move the old data aside: {0}")]
    MoveAside(#[source] DataError),
    #[error(
        "cannot report the loss of the data in the member Lease: {0}; the start will be retried"
    )]
    LossReport(#[source] ApiError),
    #[error("cannot rebuild the WAL: {0}; the old data is unchanged")]
    Rebuild(#[source] DataError),
    #[error("the restore failed: {0}; the old data is unchanged")]
    Restore(#[from] RestoreFailure),
    #[error("cannot bootstrap from the source store: {0}")]
    Bootstrap(#[from] BootstrapError),
    #[error(
        "etcd cannot start on the data ({0}); repeat the recovery, which then selects other data"
    )]
    CorruptSeed(String),
    /// The command precedes the cause, which a condition may truncate.
    #[error(
        "the revision bump failed, and is retried; to start without it, although {loss}, run {command}; the cause: {source}"
    )]
    RevisionBump {
        loss: DataLoss,
        command: String,
        source: Box<SeedError>,
    },
    #[error("cannot join the cluster: {0}")]
    Join(#[source] etcd::Error),
    #[error(
        "cannot join the cluster ({source}): etcd adds no member while another is down, and there is no response from \
         {}; start that member, or, if it is lost, run kubectl druid replace for it",
        down.join(", ")
    )]
    JoinBlocked {
        source: etcd::Error,
        down: Vec<String>,
    },
    #[error(
        "cannot join the cluster yet ({source}): members join one at a time, and {learner} is still a learner; wait \
         for it, or, if it is lost, run kubectl druid replace for it"
    )]
    JoinQueued {
        source: etcd::Error,
        learner: String,
    },
    #[error("cannot join because the cluster does not respond; the join will be retried")]
    NoClusterToJoin,
}

/// The step at which a restore from the member's own backup store failed.
#[derive(Debug, Error)]
pub(crate) enum RestoreFailure {
    #[error("no backup store is configured")]
    NoStore,
    #[error("cannot read which revision the snapshot Leases report as backed up: {0}")]
    SnapshotLeases(#[source] ApiError),
    #[error(transparent)]
    TestedRevision(SeedError),
    #[error(transparent)]
    WalReplay(WalReplayError),
    #[error("cannot back up the current data: {0}")]
    FinalBackup(#[source] FinalBackupError),
    #[error("cannot back up the last writes of the corrupt data: {0}")]
    Salvage(#[source] SalvageError),
    #[error(transparent)]
    Backups(BackupsError),
    #[error(transparent)]
    Swap(DataError),
}

impl InitError {
    /// A member with an endpoints file gets its own remedy, because no recovery task supports it.
    pub(super) fn refused(refusal: Refusal, config: &MemberConfig) -> Self {
        if config.file.is_discovered()
            && let Refusal::NoQuorum { why } | Refusal::PrefixInUse { why } = refusal
        {
            return Self::NoClusterInEndpointsFile { why };
        }
        Self::Refused(refusal)
    }
}
