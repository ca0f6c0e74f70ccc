//! The blockers that end a recovery from quorum loss or a restore task.

use druid_api::names::ACCEPT_LOSS;
use druid_backup_core::restorable::DataLoss;
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;

/// The reason why a recovery cannot continue. `Display` includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecoveryBlocker {
    #[error(
        "member {0} responds and has quorum, so nothing was changed; a member that is down restarts or rejoins \
         automatically"
    )]
    QuorumNotLost(MemberName),
    #[error(
        "member {0} has regained quorum, so the members restart with their existing data; a member that is down \
         restarts or rejoins automatically"
    )]
    QuorumRegained(MemberName),
    /// Pod readiness indicates quorum, but no member responds to the operator.
    #[error(
        "the pods of {0} are ready, so the cluster has quorum, but no member responds to the operator; nothing was \
         changed; check the operator's connection to the members (NetworkPolicies, certificates)"
    )]
    Unreached(String),
    #[error(
        "the Etcd has no spec.backup.store, so only the members' remaining data is available; to recover from that \
         data, create a task with allowDataLoss: true"
    )]
    NoBackup,
    #[error(
        "the test restore of the backup did not succeed ({0}); repair the backup, or create a task with \
         allowDataLoss: true to recover from what remains of the members' data and of the backup"
    )]
    Unverified(String),
    #[error(
        "the pods of {0} did not stop, so their etcd may still be running and could cause a split brain; check their \
         nodes; if a node is permanently down, delete its Node or add the taint node.kubernetes.io/out-of-service, \
         then create a new task"
    )]
    NotStopped(String),
    #[error(
        "{0} did not report their data; check that their pods start and that their backup-restore container runs a \
         druid image; to skip members that have no running pod, create a new task with allowDataLoss: true"
    )]
    NoDataReport(String),
    #[error(
        "{0} ran before the task stopped them, but their new pods have not started; they may have the latest writes, \
         so check the Events of the pods and wait until they run; then create a new task with a longer podReadyTimeout"
    )]
    NotRestarted(String),
    #[error(
        "the disk of {member} is broken, full or read-only ({why}), and may have the latest writes; repair it, or \
         recover without it with allowDataLoss: true; to give up its data, delete its PVC and its pod"
    )]
    BrokenDisk { member: MemberName, why: String },
    #[error(
        "{0} is running, but its PVC is in phase Lost, so a new pod could not mount its data; nothing was changed; \
         recreate the PersistentVolume, or delete the pod to give up its data"
    )]
    RunsOnLostPvc(MemberName),
    #[error(
        "the cluster includes {0} of another Etcd, which this operator cannot stop or compare; their volumes or their \
         backup may have later writes; start enough members for a quorum; or choose the Etcd with the later data, stop \
         all members of the other, and run kubectl druid recover --abandon-other-etcd on the chosen Etcd only"
    )]
    OutsideMembers(String),
    #[error(
        "task {0} of the joined Etcd is recovering the same cluster; wait until that task has ended"
    )]
    RivalTask(String),
    #[error(
        "of the two Etcds' backups, the one with the highest revision is older than the other or may belong to another \
         cluster; compare them with druid inspect; a task with allowDataLoss: true continues the members' data or, if \
         no member has any, restores the backup of the task's Etcd"
    )]
    TwoBackups,
    #[error(
        "{0} and {1} have data of different clusters; move the outdated data directory aside, then create a new task"
    )]
    TwoClusters(MemberName, MemberName),
    #[error(
        "no member has data and no backup is restorable, so there is nothing to recover from; check the backup \
         store with druid verify"
    )]
    NoData,
    #[error(
        "timed out waiting for {0}; check the logs and Events of its pod; if this member serves later, the others \
         join it automatically; if it has not started the new cluster, all members restart with their existing data; \
         create a new task only if the pod cannot start"
    )]
    SeedTimeout(String),
    /// The join instructions stay in place after this timeout.
    #[error(
        "the cluster is serving but not complete yet: timed out waiting for {0}; the missing members join \
         automatically as soon as they can"
    )]
    JoinTimeout(String),
    #[error(
        "the members' data differs at revision {0}; stop writing to the cluster, and determine which member has the \
         correct data"
    )]
    HashMismatch(i64),
    #[error(
        "the backup has a higher revision than {member}, but it is unknown whether they share a history ({why}); to \
         use the backup, run kubectl druid restore NAME --timeline ID; to keep the member's data, create a task with \
         allowDataLoss: true"
    )]
    UnknownHistory { member: MemberName, why: String },
    #[error(
        "no member has the latest writes, and the backup is incomplete; to accept the data loss, repeat kubectl druid \
         recover with --allow-data-loss, or create a task with the annotation {ACCEPT_LOSS}={id}; the loss: {0}",
        id = .0.id
    )]
    IncompleteBackup(DataLoss),
    #[error(
        "only {0} has the latest writes, but a hash comparison has shown that its data differs from the majority; to \
         continue with that data, repeat kubectl druid recover with --allow-data-loss; to give up the writes that \
         only {0} has, delete its PVC and its pod first"
    )]
    DivergedSeed(MemberName),
    #[error("{0}; no member was stopped")]
    RestoreRefused(String),
    #[error(
        "{member} cannot restore: {why}; all members restart with their existing data, unless a retry has succeeded, \
         which status.result.recoveredFrom shows"
    )]
    RestoreFailed { member: MemberName, why: String },
}

impl RecoveryBlocker {
    /// Returns the code for `status.lastErrors`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::QuorumNotLost(_) | Self::QuorumRegained(_) | Self::Unreached(_) => {
                "ERR_QUORUM_NOT_LOST"
            }
            Self::NoBackup
            | Self::Unverified(_)
            | Self::TwoBackups
            | Self::UnknownHistory { .. } => "ERR_BACKUP_NOT_VERIFIED",
            Self::NotStopped(_)
            | Self::NoDataReport(_)
            | Self::NotRestarted(_)
            | Self::RunsOnLostPvc(_) => "ERR_MEMBERS_NOT_HELD",
            Self::BrokenDisk { .. } => "ERR_DISK_BROKEN",
            Self::OutsideMembers(_) | Self::RivalTask(_) => "ERR_CLUSTER_SHARED",
            Self::TwoClusters(_, _)
            | Self::NoData
            | Self::IncompleteBackup(_)
            | Self::DivergedSeed(_) => "ERR_NOTHING_TO_RECOVER_FROM",
            Self::SeedTimeout(_) | Self::JoinTimeout(_) | Self::HashMismatch(_) => "ERR_RECOVERY",
            Self::RestoreRefused(_) => "ERR_RESTORE_REFUSED",
            Self::RestoreFailed { .. } => "ERR_RESTORE",
        }
    }

    /// Returns whether the blocker rejects the task at admission, before anything is changed.
    pub fn rejects(&self) -> bool {
        match self {
            Self::QuorumNotLost(_)
            | Self::Unreached(_)
            | Self::NoBackup
            | Self::Unverified(_)
            | Self::RunsOnLostPvc(_)
            | Self::OutsideMembers(_)
            | Self::RivalTask(_)
            | Self::RestoreRefused(_) => true,
            Self::QuorumRegained(_)
            | Self::NotStopped(_)
            | Self::NoDataReport(_)
            | Self::TwoClusters(_, _)
            | Self::NoData
            | Self::IncompleteBackup(_)
            | Self::DivergedSeed(_)
            | Self::SeedTimeout(_)
            | Self::JoinTimeout(_)
            | Self::UnknownHistory { .. }
            | Self::RestoreFailed { .. }
            | Self::NotRestarted(_)
            | Self::BrokenDisk { .. }
            | Self::TwoBackups
            | Self::HashMismatch(_) => false,
        }
    }

    /// Returns a short summary.
    pub fn message(&self) -> &'static str {
        match self {
            Self::QuorumNotLost(_) | Self::QuorumRegained(_) | Self::Unreached(_) => {
                "quorum is not lost"
            }
            Self::NoBackup
            | Self::Unverified(_)
            | Self::TwoBackups
            | Self::UnknownHistory { .. } => "backup is not verified",
            Self::NotStopped(_)
            | Self::NoDataReport(_)
            | Self::NotRestarted(_)
            | Self::RunsOnLostPvc(_) => "failed to put members on hold",
            Self::BrokenDisk { .. } => "a member's disk is broken",
            Self::OutsideMembers(_) | Self::RivalTask(_) => "cluster is shared with another etcd",
            Self::TwoClusters(_, _)
            | Self::NoData
            | Self::IncompleteBackup(_)
            | Self::DivergedSeed(_) => "nothing to recover from",
            Self::SeedTimeout(_) | Self::JoinTimeout(_) => "cluster did not become ready in time",
            Self::HashMismatch(_) => "members' data differs",
            Self::RestoreRefused(_) => "restore was refused",
            Self::RestoreFailed { .. } => "restore failed",
        }
    }
}
