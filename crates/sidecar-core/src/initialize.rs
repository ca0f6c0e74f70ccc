//! The member start decision: what a member does with its data directory before etcd starts.
//!
//! [`decide`] takes the state of the volume, the backup store, the member Lease and the other members. The member then
//! keeps its data, restores a backup, joins a cluster, bootstraps a new cluster, waits, or refuses to start. `RULES`
//! lists the rules in order of precedence, and `model` searches the states of a cluster that follows them.
//!
//! The rules maintain five invariants:
//! - Replaced data is moved aside, not deleted.
//! - A backup replaces intact data only if it continues that data.
//! - Without a recovery order, the member list of another cluster never replaces intact data.
//! - Unknown is not the same as absent. An unreachable store is not an empty store, and an unreadable Lease does not
//!   mean that the member has never run.
//! - A new cluster is bootstrapped only if no earlier cluster can exist, if the user has accepted the data loss, or if the
//!   operator has marked the data of a single member without a backup store as disposable.
//!
//! # Rules
//!
//! Each rule is documented at its function. These rules rely on other modules:
//!
//! | Rule | Evidence or action | Module |
//! |---|---|---|
//! | `follow_recovery_order` | The instruction in the Lease | `recovery` |
//! | `check_membership` | The member list to trust | `discovery` |
//! | `check_membership`, `wait_if_behind_store` | Volumes that were set back | `set_back` |
//! | `wait_for_matching_objects` | Kubernetes objects that were restored or recreated | `replaced_objects` |
//! | `keep_intact_data` | Whether the backups continue the data | `continuity` |
//! | `rebuild_wal` | A new WAL for an intact database | `druid_etcd_format::data_dir::rebuild` |
//! | `wait_for_shared_cluster` | Members of another Etcd | `shared` |
//! | `restore_backup` | The member's own timeline, restored with a revision bump | `druid_backup_core::timeline` |
//! | `replace_disposable_data` | The policy in the Lease | `data_loss` |
//!
//! The sidecar writes the reason for a refusal to the member Lease. The operator copies it to the condition
//! `AllMembersReady` and to an Event.

#![allow(
    clippy::unnecessary_wraps,
    reason = "all rules have the same signature"
)]

use std::time::Duration;

use druid_backup_core::history::History;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_upgrade::etcd::member::MemberName;
use serde_json::Value;
use thiserror::Error;

use super::data_loss::DataPolicy;
use super::history::PeerHistory;
use super::lease;
use super::lease::RunHistory;
pub use super::membership::Cluster;
use super::recovery::{Instruction, InstructionAction, Memory, Order, OrderProgress};
use super::replaced_objects::{Mismatch, SKIP_VOLUME_CHECK};
use super::set_back::{PeerData, only_lags};
use super::shared::{Mark, RETIRED, Sharing};

/// The inputs of [`decide`]. Expensive inputs start as `NotYet`. When [`decide`] returns a [`Probe`], the caller fills
/// in that input and calls it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartInputs {
    /// The owner of the volume, according to the `safe_guard` file next to the data directory.
    pub volume: Volume,
    pub data: Data,
    /// The revision that the member would reach if it were rebuilt from its database and the readable part of its WAL.
    pub rebuilt: OnDemand<Revision>,
    /// The last recovery order that was started or completed on this volume.
    pub memory: Option<Memory>,
    /// Whether the volume records that a recovery put this member on hold.
    pub held: bool,
    /// Whether this member has ever run, according to its Lease.
    pub ran: RunHistory,
    /// The operator's instruction in the member Lease.
    pub instruction: LeaseInstruction,
    pub store: Store,
    /// Whether the backups continue the history of the local data. Required only if the store is ahead of the data.
    pub backup_history: OnDemand<History>,
    /// This member's status in the running cluster.
    pub cluster: Cluster,
    /// Whether any other member has ever run.
    pub others: PeerHistory,
    /// How the data of each other member relates to the store. `None` until the peers are queried.
    pub peers: Option<Vec<PeerData>>,
    /// Whether `initial-cluster` lists more than one member.
    pub is_multi_member: bool,
    pub sharing: Sharing,
    pub origin: Origin,
    /// A member of the running cluster that `initial-cluster` does not list.
    pub unknown_member: Option<MemberName>,
    /// Another member in `initial-cluster` that the running cluster does not list.
    pub unlisted_peer: Option<MemberName>,
    /// How thoroughly the data directory is validated.
    pub mode: Mode,
    /// `--accept-empty-store`: the user allows a single member that has lost its data to start empty.
    pub accept_empty_store: bool,
    /// The policy in the member Lease. Data is protected while the Lease is unreadable.
    pub data_policy: DataPolicy,
    /// What the data records about its cluster, if the member last ran with other Kubernetes objects.
    pub inherited_data: Option<DataSummary>,
}

/// Whether the configured members create a cluster or join one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The members bootstrap a new cluster.
    New,
    /// The members join a cluster that already runs elsewhere.
    Existing,
    /// The first member restores the backup of another cluster.
    SourceStore,
}

/// The owner of the data volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// The volume belongs to this namespace or is new, or the sidecar does not know its own namespace.
    Ours,
    /// The volume belongs to another namespace.
    Foreign(String),
}

/// The state of the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    Absent,
    /// There is no WAL, and the database has no writes: nothing was ever committed.
    Incomplete,
    /// Another process holds the database lock.
    Locked,
    /// The data is corrupt, for the given reason.
    Broken(String),
    Readable {
        /// The latest revision in the database.
        database: Revision,
        /// The latest revision, including the entries in the WAL.
        log: OnDemand<Revision>,
        /// The result of validating every database page and the entire WAL.
        deep: OnDemand<()>,
    },
}

impl Data {
    /// Returns the corruption that the checks have found so far.
    pub fn corruption(&self) -> Option<&str> {
        match self {
            Self::Broken(why)
            | Self::Readable {
                log: OnDemand::Broken(why),
                ..
            }
            | Self::Readable {
                deep: OnDemand::Broken(why),
                ..
            } => Some(why),
            Self::Absent | Self::Incomplete | Self::Locked | Self::Readable { .. } => None,
        }
    }
}

/// The result of an expensive check that runs only when a rule requires it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnDemand<T> {
    /// The check has not run yet.
    NotYet,
    Found(T),
    /// The check failed, for the given reason.
    Broken(String),
}

/// The operator's instruction in a member Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseInstruction {
    Nothing,
    Order(Instruction),
    /// The member must not rejoin: a scale-in has removed it or is about to.
    Leave,
    /// The user keeps the volumes although the backup store reaches this revision.
    KeepVolumes(Revision),
    /// The Lease contains a recovery instruction that cannot be parsed.
    Malformed {
        why: String,
        /// Whether the Lease also forbids the member to rejoin.
        leaves: bool,
    },
    /// The Lease cannot be read.
    Unknown(String),
}

impl LeaseInstruction {
    /// Returns whether a recovery has replaced the cluster that the volume with this record belongs to.
    pub fn is_pending_join(&self, memory: Option<&Memory>) -> bool {
        matches!(self, Self::Order(it) if it.order == Order::Join && it.follow(memory) != InstructionAction::Done)
    }

    /// Reads the instruction from a Lease object.
    pub fn of(lease: &Value) -> Self {
        match Instruction::of(lease) {
            Ok(None) if lease::leaves(lease) => Self::Leave,
            Ok(None) => lease::keep_volumes(lease).map_or(Self::Nothing, Self::KeepVolumes),
            Ok(Some(instruction)) => Self::Order(instruction),
            Err(error) => Self::Malformed {
                why: error.to_string(),
                leaves: lease::leaves(lease),
            },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Store {
    /// No backup store is configured.
    None,
    /// The store has not been listed yet.
    NotYet,
    /// A brief attempt to list the store has failed, and the Leases record this as its last revision. That suffices
    /// only to keep intact data, or to wait.
    Recorded(Revision),
    /// Listing the store failed.
    Unknown(String),
    /// The store contains no snapshots.
    Empty,
    /// According to its listing, the store can restore up to this revision.
    Holds(Revision),
    /// No timeline is known to be this cluster's, for the given reason. The store neither blocks nor replaces data.
    Contested(String),
}

/// The validation mode: the `mode` parameter of `/initialization/start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A quick check, used after a clean shutdown.
    Sanity,
    /// A check of every database page and the entire WAL, used after an unclean shutdown.
    Full,
}

/// A missing input that the caller must supply before [`decide`] can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Read the latest revision from the WAL.
    Log,
    /// Validate every database page and the entire WAL.
    Deep,
    /// Determine the revision that a rebuild would reach.
    Rebuilt,
    /// List the backup store.
    Store,
    /// Check whether the backups continue the history of the local data, which reaches this revision.
    History(Revision),
    /// Request the member list.
    Cluster,
    /// Check whether any other member has ever run.
    Others,
    /// Check whether the data of the other members reaches this revision.
    Peers(Revision),
}

/// The outcome of [`decide`].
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
/// aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start with the existing data.
    Keep,
    /// Start with the existing data as a single-member cluster.
    Alone,
    /// Keep the database, and create a new WAL from the readable part of the old one.
    Rebuild,
    /// Restore the latest full snapshot and its delta snapshots, and start a new timeline.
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
        "this member has no usable data ({why}) and no other member responds; start enough other members for a \
         quorum, or, if they are lost, run kubectl druid recover"
    )]
    NoQuorum { why: String },
    /// A recovery ordered the member to join, but the recovered cluster is not available.
    #[error("cannot join because the cluster does not respond; the join will be retried")]
    NoClusterToJoin,
    /// An interrupted recovery order cannot be completed, because that would create a second cluster.
    #[error(
        "a recovery started to convert this member into a single-member cluster, but its cluster now responds; \
         move the data directory aside so that the member rejoins"
    )]
    InterruptedRecovery,
}

/// The pods of a new cluster start at different times, and their DNS records appear with a delay.
const PEER_START_GRACE: Duration = Duration::from_secs(20);

impl Wait {
    /// Returns whether the wait is a normal part of a start. Any other wait is reported, and causes a Warning Event.
    pub fn is_expected(&self, waited: Duration) -> bool {
        matches!(self, Self::PeerUnknown { .. }) && waited < PEER_START_GRACE
    }

    /// Returns the delay before the next decision, given the time already spent waiting.
    pub fn retry_delay(&self, waited: Duration) -> Duration {
        match self {
            Self::Held { .. } | Self::HoldUnverified { .. } | Self::Left => Duration::from_secs(1),
            Self::Lease { .. }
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

/// A rule returns a decision, `None` to defer to the next rule, or the [`Probe`] for an input that it requires.
type Rule = fn(&StartInputs) -> Result<Option<Decision>, Probe>;

/// The rules in order of precedence. The first decision wins, so each rule may assume that no earlier rule applies.
const RULES: [Rule; 17] = [
    refuse_foreign_volume,
    stay_retired,
    follow_recovery_order,
    refuse_locked_database,
    check_membership,
    wait_for_matching_objects,
    wait_if_behind_store,
    keep_intact_data,
    rejoin_running_cluster,
    wait_for_existing_cluster,
    rebuild_wal,
    wait_for_shared_cluster,
    restore_backup,
    replace_disposable_data,
    refuse_data_loss,
    clone_source_store,
    require_no_previous_cluster,
];

/// Decides how the member starts. If no rule applies, the member bootstraps a new cluster.
///
/// # Errors
/// Returns the [`Probe`] for a missing input.
pub fn decide(inputs: &StartInputs) -> Result<Decision, Probe> {
    for rule in RULES {
        if let Some(decision) = rule(inputs)? {
            return Ok(decision);
        }
    }
    Ok(Decision::Do(Action::Begin))
}

/// Refuses to use or change a volume that belongs to another namespace.
fn refuse_foreign_volume(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    Ok(match &inputs.volume {
        Volume::Ours => None,
        Volume::Foreign(owner) => refuse(Refusal::ForeignVolume {
            owner: owner.clone(),
        }),
    })
}

/// Keeps the source of a finished move stopped. A hold does that too, and reports the data to the recovery.
fn stay_retired(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let memory = inputs.memory.as_ref();
    let holds = matches!(&inputs.instruction, LeaseInstruction::Order(it) if it.follow(memory) == InstructionAction::Hold);
    Ok((inputs.sharing.is_retired && !holds).then_some(Decision::Wait(Wait::Retired)))
}

/// Follows the instruction of a recovery, regardless of the state of the data.
///
/// An unreadable Lease stops the member here only if the volume records a hold or an interrupted order. Otherwise a
/// member with data must be able to start without the API server, which may itself depend on this etcd.
fn follow_recovery_order(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let instruction = match &inputs.instruction {
        // A leaving member counts toward quorum until it is removed, so it starts like any other member.
        LeaseInstruction::Nothing | LeaseInstruction::Leave | LeaseInstruction::KeepVolumes(_) => {
            return Ok(None);
        }
        LeaseInstruction::Order(instruction) => instruction,
        LeaseInstruction::Unknown(why) | LeaseInstruction::Malformed { why, .. } => {
            let begun = inputs.memory.as_ref().is_some_and(|it| it.begun);
            let why = why.clone();
            return Ok(
                (inputs.held || begun).then_some(Decision::Wait(Wait::HoldUnverified { why }))
            );
        }
    };
    let (order, resumes) = match instruction.follow(inputs.memory.as_ref()) {
        InstructionAction::Done => return Ok(None),
        InstructionAction::Hold => return Ok(Some(hold(instruction))),
        InstructionAction::Execute(order) => (order, false),
        InstructionAction::End(order) => (order, true),
    };
    let obey = |action| Some(Decision::Obey(order, action));
    Ok(match (order, inputs.cluster) {
        (Order::Hold, _) => Some(hold(instruction)),
        (_, Cluster::NotYet) => return Err(Probe::Cluster),
        (Order::Alone, Cluster::Silent) => obey(Action::Alone),
        (Order::Restore | Order::Rewind | Order::Fork, Cluster::Silent) => obey(Action::Restore),
        // The cluster responds. Creating a second cluster next to it would cause a split brain.
        (Order::Alone | Order::Restore | Order::Rewind | Order::Fork, _) if resumes => {
            refuse(Refusal::InterruptedRecovery)
        }
        (Order::Alone | Order::Restore | Order::Rewind | Order::Fork, _) => None,
        (Order::Join, Cluster::Taken) => refuse(Refusal::NameTaken),
        (
            Order::Join,
            Cluster::Listed | Cluster::SetBack | Cluster::OtherData | Cluster::Elsewhere,
        ) => obey(Action::Rejoin),
        (Order::Join, Cluster::Added) => obey(Action::Follow),
        (Order::Join, Cluster::NotListed | Cluster::OtherCluster) => obey(Action::Join),
        (Order::Join, Cluster::Silent) => refuse(Refusal::NoClusterToJoin),
    })
}

fn hold(instruction: &Instruction) -> Decision {
    let task = instruction.task.clone();
    Decision::Wait(Wait::Held { task })
}

/// Refuses to evaluate or replace a database that another process has open.
fn refuse_locked_database(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let locked = inputs.data == Data::Locked;
    Ok(locked.then_some(Decision::Refuse(Refusal::Locked)))
}

/// Checks this member against the member list of a multi-member cluster. The list of its own cluster is authoritative:
/// a member that is not listed must join as a new member, even if its data is intact.
fn check_membership(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    if !inputs.has_peers() {
        return Ok(None);
    }
    Ok(match (inputs.cluster, &inputs.data) {
        (Cluster::NotYet, _) => return Err(Probe::Cluster),
        (Cluster::Taken, _) => refuse(Refusal::NameTaken),
        (Cluster::OtherData, _) => refuse(Refusal::OtherData),
        (Cluster::OtherCluster, _) => refuse(Refusal::OtherCluster),
        // A scale-in may have removed the member, and only the Lease records that. Waiting for the Lease is safe,
        // because the cluster is available without this member.
        (Cluster::NotListed, _) => match &inputs.instruction {
            LeaseInstruction::Unknown(why) => {
                let why = why.clone();
                Some(Decision::Wait(Wait::Unlisted { why }))
            }
            LeaseInstruction::Leave | LeaseInstruction::Malformed { leaves: true, .. } => {
                Some(Decision::Wait(Wait::Left))
            }
            LeaseInstruction::Nothing
            | LeaseInstruction::Order(_)
            | LeaseInstruction::KeepVolumes(_)
            | LeaseInstruction::Malformed { leaves: false, .. } => {
                Some(join_if_members_known(inputs))
            }
        },
        // The peers may have to reach the learner before it can be promoted. Updating its peer URLs is not an option:
        // before etcd 3.5.31 and 3.6.12, a learner whose URLs were changed never becomes a voter.
        (Cluster::Elsewhere | Cluster::SetBack, _) => Some(replace_data(inputs, Action::Rejoin)),
        (Cluster::Added, Data::Absent | Data::Incomplete) => Some(Decision::Do(Action::Follow)),
        (Cluster::Added | Cluster::Listed | Cluster::Silent, _) => None,
    })
}

/// Keeps a pod that does not match its data from starting a stopped cluster. In a running cluster, the operator observes
/// the members and controls their versions.
fn wait_for_matching_objects(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let is_cluster_running = inputs.has_peers() && inputs.cluster != Cluster::Silent;
    if is_cluster_running {
        return Ok(None);
    }

    let data = inputs.inherited_data.as_ref();
    let mismatch = data.and_then(|data| Mismatch::find(data, inputs.has_peers()));
    Ok(mismatch.map(|mismatch| Decision::Wait(Wait::ObjectsDiffer(mismatch))))
}

/// Keeps members whose volumes were set back from forming a quorum without writes that the backup store has.
///
/// The snapshot Leases stand in for an unreachable store. Without both, the member starts, because a store outage must
/// not keep a healthy cluster down. The snapshotter then starts a new timeline, which preserves those writes in the store.
fn wait_if_behind_store(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let (true, Cluster::Silent, Data::Readable { database, log, .. }) =
        (inputs.has_peers(), inputs.cluster, &inputs.data)
    else {
        return Ok(None);
    };
    let newest = match inputs.store {
        Store::NotYet => return Err(Probe::Store),
        Store::Holds(newest) | Store::Recorded(newest) if newest > *database => newest,
        Store::Holds(_)
        | Store::Recorded(_)
        | Store::None
        | Store::Empty
        | Store::Unknown(_)
        | Store::Contested(_) => {
            return Ok(None);
        }
    };
    let reached = match *log {
        OnDemand::NotYet => return Err(Probe::Log),
        OnDemand::Found(reached) if reached < newest => reached,
        OnDemand::Found(_) | OnDemand::Broken(_) => return Ok(None),
    };
    if inputs.instruction == LeaseInstruction::KeepVolumes(newest)
        || only_lags(inputs.peers.as_ref().ok_or(Probe::Peers(newest))?)
    {
        return Ok(None);
    }
    Ok(match inputs.backup_history {
        OnDemand::NotYet if inputs.store == Store::Holds(newest) => {
            return Err(Probe::History(reached));
        }
        OnDemand::Found(History::Other) => None,
        // The last revision of an old volume is usually compacted in all remaining snapshots.
        OnDemand::Found(History::Same | History::Unknown)
        | OnDemand::NotYet
        | OnDemand::Broken(_) => Some(Decision::Wait(Wait::BehindStore { reached, newest })),
    })
}

/// Keeps intact data unless the backups continue it. Refuses to start if that cannot be determined.
fn keep_intact_data(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    Ok(match assess_data(inputs)? {
        DataCondition::Intact => Some(Decision::Do(Action::Keep)),
        DataCondition::Missing(_) | DataCondition::Behind(_) | DataCondition::Broken(_) => None,
        DataCondition::Unknown(why) => refuse(why),
    })
}

/// Replaces missing or corrupt data by rejoining the running cluster, which replicates its data to the member.
fn rejoin_running_cluster(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let is_member = matches!(inputs.cluster, Cluster::Listed | Cluster::Added);
    Ok((inputs.has_peers() && is_member).then(|| replace_data(inputs, Action::Rejoin)))
}

/// Joins the cluster, or waits if the cluster has a member that `initial-cluster` does not list. That keeps out a
/// member that was removed after its cluster moved to another Etcd, even if its Lease was recreated.
///
/// A member that was replaced during a move may join. It has no data, and the move has removed none of its peers.
fn join_if_members_known(inputs: &StartInputs) -> Decision {
    let is_replacement = inputs.data == Data::Absent
        && inputs.sharing.shared.is_some()
        && inputs.is_multi_member
        && inputs.unlisted_peer.is_none();
    match inputs.unknown_member.clone() {
        Some(member) if !inputs.sharing.is_rejoining && !is_replacement => {
            Decision::Wait(Wait::UnknownMember { member })
        }
        Some(_) | None => Decision::Do(Action::Join),
    }
}

/// Restores or rejoins once the Lease is readable. A restore could otherwise start a second cluster during a move, and a
/// force-deleted pod, whose token is invalid, could remove its successor.
fn replace_data(inputs: &StartInputs, action: Action) -> Decision {
    match inputs.sharing.unknown.clone() {
        Some(why) => Decision::Wait(Wait::ReplacementUnverified { why }),
        None => Decision::Do(action),
    }
}

/// Waits indefinitely for the existing cluster that the member is configured to join. That cluster is the only valid
/// source of data, so the member must not rebuild, restore or bootstrap.
fn wait_for_existing_cluster(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let joins_existing = inputs.has_peers() && inputs.origin == Origin::Existing;
    Ok(joins_existing.then_some(Decision::Wait(Wait::Source)))
}

/// Rebuilds a corrupt WAL next to an intact database, unless the backups continue the data to a later revision.
///
/// The probe succeeds only for the data of a single-member cluster. A member with peers would forget the votes it has
/// cast and the entries it has acknowledged.
fn rebuild_wal(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let DataCondition::Broken(_) = assess_data(inputs)? else {
        return Ok(None);
    };
    let rebuilt_revision = match &inputs.rebuilt {
        OnDemand::NotYet => return Err(Probe::Rebuilt),
        OnDemand::Broken(_) => return Ok(None),
        OnDemand::Found(rebuilt_revision) => rebuilt_revision,
    };
    Ok(match compare_with_store(inputs, *rebuilt_revision)? {
        DataCondition::Intact => Some(Decision::Do(Action::Rebuild)),
        DataCondition::Missing(_) | DataCondition::Behind(_) | DataCondition::Broken(_) => None,
        DataCondition::Unknown(why) => refuse(why),
    })
}

/// Keeps a member from restoring or bootstrapping while the members of another Etcd may have the cluster's data.
fn wait_for_shared_cluster(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    Ok(inputs
        .sharing
        .shared
        .is_some()
        .then_some(Decision::Wait(Wait::Shared)))
}

/// Restores a single member from the backup store. In a multi-member cluster the start is refused instead, because the
/// restored member would form a second cluster.
fn restore_backup(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let why = match assess_data(inputs)? {
        DataCondition::Missing(why) => why.to_owned(),
        DataCondition::Intact | DataCondition::Unknown(_) => String::new(),
        DataCondition::Behind(why) | DataCondition::Broken(why) => why,
    };
    Ok(match &inputs.store {
        Store::NotYet | Store::Recorded(_) => return Err(Probe::Store),
        Store::None | Store::Empty => None,
        Store::Unknown(why) => refuse(Refusal::StoreUnknown { why: why.clone() }),
        Store::Holds(_) | Store::Contested(_) if inputs.has_peers() => {
            let hint = if inputs.ran == RunHistory::Before {
                ""
            } else {
                "; its store prefix already has backups, and a new cluster needs an unused prefix"
            };
            refuse(Refusal::NoQuorum { why: why + hint })
        }
        Store::Contested(why) => refuse(Refusal::StoreContested { why: why.clone() }),
        Store::Holds(_) => Some(replace_data(inputs, Action::Restore)),
    })
}

/// Starts a single member empty if its data is lost and disposable. The policy in the Lease may be outdated, so the
/// member's own configuration must also rule out another copy of the data.
fn replace_disposable_data(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let is_only_copy =
        inputs.store == Store::None && !inputs.has_peers() && inputs.origin == Origin::New;
    if inputs.data_policy == DataPolicy::Protected || !is_only_copy {
        return Ok(None);
    }

    let is_lost = match assess_data(inputs)? {
        DataCondition::Missing(_) => inputs.ran == RunHistory::Before,
        DataCondition::Broken(_) => true,
        DataCondition::Intact | DataCondition::Behind(_) | DataCondition::Unknown(_) => false,
    };
    Ok(is_lost.then_some(Decision::Do(Action::StartEmpty)))
}

/// Refuses to start empty if the member had data and no usable copy is left. The user must accept the loss explicitly.
fn refuse_data_loss(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let (why, broken) = match assess_data(inputs)? {
        DataCondition::Missing(why) => (why.to_owned(), false),
        DataCondition::Intact | DataCondition::Unknown(_) => return Ok(None),
        DataCondition::Behind(why) | DataCondition::Broken(why) => (why, true),
    };
    if !broken && inputs.ran != RunHistory::Before {
        return Ok(None);
    }
    Ok(if inputs.has_peers() {
        refuse(Refusal::NoQuorum { why })
    } else if inputs.accept_empty_store {
        Some(Decision::Do(Action::Begin))
    } else if !broken {
        refuse(Refusal::DataLost)
    } else if inputs.store == Store::Empty {
        refuse(Refusal::StoreEmpty { broken: why })
    } else {
        refuse(Refusal::NoBackup { broken: why })
    })
}

/// Creates the cluster from the source store. The earlier rules leave only a member without data, without a backup and
/// without a record of having run, so the source never replaces what the new cluster has written.
fn clone_source_store(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    if inputs.origin != Origin::SourceStore {
        return Ok(None);
    }
    Ok(match &inputs.ran {
        _ if inputs.has_peers() => refuse(Refusal::CloneOfSeveral),
        RunHistory::Before => refuse(Refusal::DataLost),
        RunHistory::Unknown(why) => Some(Decision::Wait(Wait::Lease { why: why.clone() })),
        RunHistory::NotKept if inputs.store == Store::None => refuse(Refusal::CloneUnproven),
        RunHistory::Never | RunHistory::NotKept => Some(Decision::Do(Action::Clone)),
    })
}

/// Postpones the bootstrap until it is known that no member has ever run.
fn require_no_previous_cluster(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    // A single member with a backup store takes a full snapshot when it first starts. An empty store therefore shows
    // that the member has never run, even if the Lease is unreadable.
    let never_ran = !inputs.has_peers() && inputs.store == Store::Empty;
    if let RunHistory::Unknown(why) = &inputs.ran
        && !never_ran
    {
        let why = why.clone();
        return Ok(Some(Decision::Wait(Wait::Lease { why })));
    }
    if !inputs.has_peers() {
        return Ok(None);
    }
    Ok(match &inputs.others {
        PeerHistory::NotYet => return Err(Probe::Others),
        PeerHistory::NeverRan => None,
        PeerHistory::Ran(member) => Some(Decision::Wait(Wait::Member {
            member: member.to_string(),
        })),
        PeerHistory::Unknown(member, why) => Some(Decision::Wait(Wait::PeerUnknown {
            member: member.to_string(),
            why: why.clone(),
        })),
    })
}

fn refuse(why: Refusal) -> Option<Decision> {
    Some(Decision::Refuse(why))
}

/// Whether etcd can start with the local data.
enum DataCondition {
    Intact,
    /// No data was ever committed to the data directory.
    Missing(&'static str),
    /// The data is intact, but the backups continue its history to a later revision.
    Behind(String),
    Broken(String),
    /// The store may or may not contain later revisions of this data.
    Unknown(Refusal),
}

/// Assesses the local data and, for a single member, compares it with the backup store.
///
/// A member with peers catches up from them instead; see [`wait_if_behind_store`].
fn assess_data(inputs: &StartInputs) -> Result<DataCondition, Probe> {
    let (database, log, deep) = match &inputs.data {
        Data::Absent => return Ok(DataCondition::Missing("the data directory does not exist")),
        Data::Incomplete => return Ok(DataCondition::Missing("the data directory is incomplete")),
        Data::Locked => return Ok(DataCondition::Broken("the database is locked".to_owned())),
        Data::Broken(why) => return Ok(DataCondition::Broken(why.clone())),
        Data::Readable {
            database,
            log,
            deep,
        } => (*database, log, deep),
    };
    if !inputs.has_peers() {
        let is_store_ahead = matches!(inputs.store, Store::Holds(newest) | Store::Recorded(newest) if newest > database);
        let reached = match log {
            _ if !is_store_ahead => database,
            OnDemand::NotYet => return Err(Probe::Log),
            OnDemand::Broken(why) => return Ok(DataCondition::Broken(why.clone())),
            OnDemand::Found(reached) => *reached,
        };
        if !matches!(inputs.store, Store::Recorded(newest) if newest <= reached) {
            let condition = compare_with_store(inputs, reached)?;
            if !matches!(condition, DataCondition::Intact) {
                return Ok(condition);
            }
        }
    }
    match deep {
        OnDemand::NotYet if inputs.mode == Mode::Full => Err(Probe::Deep),
        OnDemand::NotYet | OnDemand::Found(()) => Ok(DataCondition::Intact),
        OnDemand::Broken(why) => Ok(DataCondition::Broken(why.clone())),
    }
}

/// Assesses usable data that reaches a revision.
fn compare_with_store(inputs: &StartInputs, reached: Revision) -> Result<DataCondition, Probe> {
    let newest = match &inputs.store {
        Store::NotYet | Store::Recorded(_) => return Err(Probe::Store),
        Store::Unknown(why) => return Ok(store_unavailable(why)),
        Store::Holds(newest) if *newest > reached => *newest,
        Store::Holds(_) | Store::None | Store::Empty | Store::Contested(_) => {
            return Ok(DataCondition::Intact);
        }
    };
    if inputs.instruction == LeaseInstruction::KeepVolumes(newest) {
        return Ok(DataCondition::Intact);
    }
    Ok(match &inputs.backup_history {
        OnDemand::NotYet => return Err(Probe::History(reached)),
        OnDemand::Broken(why) => store_unavailable(why),
        OnDemand::Found(History::Same) => DataCondition::Behind(format!(
            "the data is at revision {reached}, the backup at {newest}"
        )),
        OnDemand::Found(History::Unknown) => {
            DataCondition::Unknown(Refusal::UnknownHistory { reached, newest })
        }
        OnDemand::Found(History::Other) => DataCondition::Intact,
    })
}

fn store_unavailable(why: &str) -> DataCondition {
    let why = why.to_owned();
    DataCondition::Unknown(Refusal::StoreUnknown { why })
}

impl StartInputs {
    /// Returns whether the cluster has other members, in this Etcd or in another.
    pub fn has_peers(&self) -> bool {
        self.is_multi_member || self.sharing.shared.is_some()
    }

    /// Returns the progress to report for a recovery order that `decision` does not execute, because the order is
    /// already complete or cannot be executed. The caller reports holds and executed orders itself.
    pub fn skipped_order_progress(&self, decision: &Decision) -> Option<OrderProgress> {
        let LeaseInstruction::Order(instruction) = &self.instruction else {
            return None;
        };
        if let Decision::Refuse(why @ (Refusal::InterruptedRecovery | Refusal::NoClusterToJoin)) =
            decision
        {
            let why = why.to_string();
            return Some(OrderProgress::Failed { why });
        }
        match (instruction.follow(self.memory.as_ref()), decision) {
            (InstructionAction::Done, _) => Some(OrderProgress::Done),
            (InstructionAction::Execute(_), Decision::Do(_)) => {
                let why = "the cluster responds, so this member stays in it".to_owned();
                Some(OrderProgress::Failed { why })
            }
            (
                InstructionAction::Hold | InstructionAction::Execute(_) | InstructionAction::End(_),
                _,
            ) => None,
        }
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
