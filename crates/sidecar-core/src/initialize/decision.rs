//! The outcomes of the start decision, with the messages that users see.

use std::time::Duration;

use druid_etcd_format::Revision;
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;

use crate::lease;
use crate::recovery::Order;
use crate::replaced_objects::{Mismatch, SKIP_VOLUME_CHECK};
use crate::shared::{Mark, RETIRED};

/// The outcome of [`super::decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Perform the action, then let etcd start.
    Do(Action),
    /// Perform the action on behalf of a recovery order, then let etcd start.
    Obey(Order, Action),
    /// Change nothing, and decide again after [`Wait::retry_delay`].
    Wait(Wait),
    /// Change nothing, and fail the initialization. The next attempt to start etcd decides again.
    Refuse(Refusal),
}

/// How to prepare the data directory. All actions except [`Action::Keep`] and [`Action::Alone`] move the existing data
/// aside. The variant names appear in the sidecar's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start with the existing data.
    Keep,
    /// Start with the existing data as a single-member cluster.
    Alone,
    /// Keep the database, and create a new WAL from the readable part of the old one.
    Rebuild,
    /// Restore the latest full snapshot and its delta snapshots, and start a new timeline. A recovery order can select
    /// an earlier revision, or the local data, instead.
    Restore,
    /// Create a new cluster from the source store.
    Clone,
    /// Start without data and bootstrap a new cluster.
    Begin,
    /// Report the loss of the data, then proceed as for [`Action::Begin`].
    StartEmpty,
    /// Start without data: the member has already been added to the cluster.
    Follow,
    /// Add this member as a learner and start without data.
    Join,
    /// Remove this member from the cluster, then proceed as for [`Action::Join`].
    Rejoin,
}

impl Action {
    /// Returns whether the member receives its data from a running cluster.
    pub fn joins(self) -> bool {
        match self {
            Self::Follow | Self::Join | Self::Rejoin => true,
            Self::Keep
            | Self::Alone
            | Self::Rebuild
            | Self::Begin
            | Self::StartEmpty
            | Self::Restore
            | Self::Clone => false,
        }
    }
}

/// Why the start is postponed. The initialization stays in progress and continues when the condition clears.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Wait {
    #[error("this member is on hold while the cluster is being recovered (task {task})")]
    Held { task: String },
    #[error(
        "this member is on hold for a recovery, and cannot read its Lease to check whether the hold has ended: \
         {why}"
    )]
    HoldUnverified { why: String },
    /// A recovery has ordered the member to join. The order follows the seed's first response, which precedes the seed's
    /// entry into the client Service.
    #[error("cannot join because the cluster does not respond; the join will be retried")]
    NoClusterToJoin,
    /// The operator is about to delete the pod.
    #[error("this member has left the cluster because spec.replicas was reduced")]
    Left,
    #[error(
        "this member does not start because its cluster has moved to another Etcd (Lease annotation {RETIRED}); set \
         spec.replicas to 0, or delete this Etcd"
    )]
    Retired,
    #[error(
        "this member has no usable data, and shares its cluster with another Etcd (Lease annotation {} or {}), so it \
         restores no backup; start enough members of both Etcds for a quorum, or run kubectl druid recover",
        Mark::Observed.annotation(),
        Mark::Announced.annotation()
    )]
    Shared,
    #[error(
        "this member needs new data, and cannot read its Lease to check whether it was replaced or its cluster has \
         moved: {why}"
    )]
    ReplacementUnverified { why: String },
    #[error(
        "cannot join the existing cluster because none of its members responds; check that its clientEndpoints \
         are reachable from this pod and that both sides trust each other's certificates"
    )]
    Source,
    #[error(
        "not joining the cluster because its member {member} is missing from this member's configuration: the \
         cluster has been or is being migrated"
    )]
    UnknownMember { member: MemberName },
    #[error(
        "this member has no data, and cannot read its Lease to check whether it has run before: {why}"
    )]
    Lease { why: String },
    #[error(
        "this member is not in the member list, and cannot read its Lease to check whether it may join: {why}"
    )]
    Unlisted { why: String },
    #[error(
        "this member has no data and is waiting for member {member}, which has run before; if that member has \
         also lost its data, run kubectl druid recover"
    )]
    Member { member: String },
    #[error("this member has no data, and cannot determine whether member {member} has any: {why}")]
    PeerUnknown { member: String, why: String },
    #[error(
        "the data is at revision {reached}, but the backup store reaches revision {newest}; waiting for members that \
         have the later writes; if the volumes were set back, either take the backup with kubectl druid recover, or \
         keep the volumes without those writes by annotating each member Lease with {}={newest}",
        lease::KEEP_VOLUMES
    )]
    BehindStore { reached: Revision, newest: Revision },
    #[error(
        "{0}, and the Etcd's objects were restored or recreated since this member last ran; delete the Etcd and its \
         StatefulSet, which keeps the PVCs, and create the Etcd again with the version and replicas that you want; to start \
         anyway, annotate each member Lease with {SKIP_VOLUME_CHECK}=true"
    )]
    ObjectsDiffer(Mismatch),
}

/// Why etcd must not start. Most refusals require manual intervention.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error(
        "the volume belongs to {owner}; mount this member's own volume, or remove the safe_guard file"
    )]
    ForeignVolume { owner: String },
    /// A previous etcd process is still running or hangs.
    #[error("another process holds the database lock; stop that process")]
    Locked,
    #[error(
        "another member with the same name is running in the cluster; give each member a unique name (POD_NAME, \
         member-name-prefix)"
    )]
    NameTaken,
    /// The volume belongs to another member or another cluster.
    #[error(
        "the data directory belongs to a different member or cluster; mount this member's own volume, or move the \
         data directory aside so that the member rejoins"
    )]
    OtherData,
    #[error(
        "the cluster that responds has a different cluster ID than this member's data, which was left unchanged; if \
         that cluster is outdated, stop its members; if the data is outdated, delete this member's PVC and pod"
    )]
    OtherCluster,
    /// The store may contain newer data than the volume.
    #[error("cannot read the backup store: {why}; check its credentials and endpoint")]
    StoreUnknown { why: String },
    #[error("this member has no usable data, and cannot use its backup store: {why}")]
    StoreContested { why: String },
    #[error(
        "only a single member can bootstrap from a source store; configure one member, and scale out after it has \
         started"
    )]
    CloneOfSeveral,
    #[error(
        "cannot bootstrap from the source store, because neither a member Lease nor a backup store shows that this \
         member has never run; configure one of them, or create the data directory with druid restore"
    )]
    CloneUnproven,
    /// The data is intact and the store is ahead of it, but the backups may belong to another cluster.
    #[error(
        "the data is at revision {reached} and the backup store at revision {newest}, but it is unknown whether \
         they share the same history; to restore the backup, move the data directory aside; to keep the data, set \
         a different --store-prefix, or annotate the member Lease with {}={newest}",
        lease::KEEP_VOLUMES
    )]
    UnknownHistory { reached: Revision, newest: Revision },
    #[error(
        "the data is corrupt ({broken}) and the backup store has no snapshots; check --store-container and \
         --store-prefix, or set --accept-empty-store to start without data"
    )]
    StoreEmpty { broken: String },
    #[error(
        "the data is corrupt ({broken}) and there is no backup; the data was left unchanged: repair it, or start \
         without data by annotating the Etcd with druid.gardener.cloud/start-empty-after-data-loss=true or by \
         setting --accept-empty-store"
    )]
    NoBackup { broken: String },
    /// The volume was emptied or replaced.
    #[error(
        "the Lease shows that this member has run before, but it has neither data nor a backup; mount its \
         previous volume; to start without data, annotate the Etcd with \
         druid.gardener.cloud/start-empty-after-data-loss=true, or, if it has a backup store, delete the member Lease \
         (the operator recreates it)"
    )]
    DataLost,
    #[error(
        "this member has no usable data ({why}) and reaches no cluster with a quorum; start enough other members \
         for a quorum, or, if they are lost, run kubectl druid recover"
    )]
    NoQuorum { why: String },
    /// A new Etcd and one that was recreated without its volumes look the same, so the message has a remedy for each.
    #[error(
        "the store prefix already has backups, but this member has no usable data ({why}) and reaches no cluster \
         with a quorum; for a new cluster, set spec.backup.store.prefix to an unused prefix, and \
         spec.bootstrap for a clone; to continue the existing cluster, start enough other members for a quorum, or, if they are lost, run kubectl druid recover"
    )]
    PrefixInUse { why: String },
    /// An interrupted recovery order cannot be completed, because that would create a second cluster.
    #[error(
        "a recovery started to convert this member into a single-member cluster, but its cluster now responds; \
         move the data directory aside so that the member rejoins"
    )]
    InterruptedRecovery,
}

/// The pods of a new cluster start at different times, and their DNS records and Service endpoints appear with a delay.
const PEER_START_GRACE: Duration = Duration::from_secs(20);

impl Wait {
    /// Returns whether the wait is a normal part of a start. Any other wait is reported, and causes a Warning Event.
    pub fn is_expected(&self, waited: Duration) -> bool {
        matches!(
            self,
            Self::PeerUnknown { .. } | Self::Member { .. } | Self::NoClusterToJoin
        ) && waited < PEER_START_GRACE
    }

    /// Returns the delay before the next decision, given the time already spent waiting.
    pub fn retry_delay(&self, waited: Duration) -> Duration {
        match self {
            Self::Held { .. } | Self::HoldUnverified { .. } | Self::Left => Duration::from_secs(1),
            Self::Lease { .. }
            | Self::NoClusterToJoin
            | Self::Source
            | Self::Retired
            | Self::Shared
            | Self::ReplacementUnverified { .. }
            | Self::UnknownMember { .. }
            | Self::Unlisted { .. }
            | Self::Member { .. }
            | Self::BehindStore { .. }
            | Self::ObjectsDiffer(_)
            | Self::PeerUnknown { .. } => {
                (waited / 8).clamp(Duration::from_millis(100), Duration::from_secs(5))
            }
        }
    }
}
