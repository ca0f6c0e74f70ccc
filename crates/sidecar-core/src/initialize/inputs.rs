//! The evidence for the start decision, and the probes that gather its expensive parts.

use druid_backup_core::history::History;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_upgrade::etcd::member::MemberName;
use serde_json::Value;

use crate::data_loss::DataPolicy;
use crate::history::PeerHistory;
use crate::lease::{self, RunHistory};
use crate::membership::MembershipStatus;
use crate::recovery::{Instruction, InstructionAction, Order, OrderRecord};
use crate::set_back::PeerData;
use crate::shared::Sharing;

/// The inputs of [`super::decide`]. Expensive inputs start as `NotYet`. When the decision returns a [`Probe`], the caller
/// fills in that input and decides again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartInputs {
    /// The owner of the volume, according to the `safe_guard` file next to the data directory.
    pub volume: VolumeOwner,
    pub data: LocalData,
    /// The revision that the member would reach if it were rebuilt from its database and the readable part of its WAL.
    pub rebuilt_revision: OnDemand<Revision>,
    /// The last recovery order that was started or completed on this volume.
    pub order_record: Option<OrderRecord>,
    /// Whether the volume records that a recovery put this member on hold.
    pub is_on_hold: bool,
    /// Whether this member has ever run, according to its Lease.
    pub run_history: RunHistory,
    /// The operator's instruction in the member Lease.
    pub instruction: LeaseInstruction,
    pub store: StoreState,
    /// Whether the backups continue the history of the local data. Required only if the store is ahead of the data.
    pub backup_history: OnDemand<History>,
    /// This member's status in the running cluster.
    pub cluster: MembershipStatus,
    /// Whether any other member has ever run.
    pub peer_history: PeerHistory,
    /// How the data of each other member relates to the store. `None` until the peers are queried.
    pub peer_data: Option<Vec<PeerData>>,
    /// Whether `initial-cluster` lists more than one member.
    pub is_multi_member: bool,
    /// What the Lease and the volume record about a move to another Etcd.
    pub sharing: Sharing,
    pub origin: Origin,
    /// A member of the running cluster that `initial-cluster` does not list.
    pub unknown_member: Option<MemberName>,
    /// Another member in `initial-cluster` that the running cluster does not list.
    pub unlisted_peer: Option<MemberName>,
    /// How thoroughly the data directory is validated.
    pub mode: ValidationMode,
    /// `--accept-empty-store`: the user allows a single member that has lost its data to start empty.
    pub accept_empty_store: bool,
    /// The policy in the member Lease. An unreadable Lease counts as `Protected`. `accept_empty_store` overrides the policy.
    pub data_policy: DataPolicy,
    /// What the data records about its cluster, if the member last ran with other Kubernetes objects.
    pub inherited_data: Option<DataSummary>,
}

impl StartInputs {
    /// Returns whether the cluster has other members, in this Etcd or in another.
    pub fn has_peers(&self) -> bool {
        self.is_multi_member || self.is_shared()
    }

    /// Returns whether a move has added members of another Etcd to the cluster, or is about to.
    pub(super) fn is_shared(&self) -> bool {
        self.sharing.shared.is_some()
    }

    /// Returns whether the user prefers the volume to a store that reaches `newest`. The consent names that exact revision,
    /// so a forgotten annotation does not give up later writes.
    pub(super) fn user_keeps_volume(&self, newest: Revision) -> bool {
        self.instruction == LeaseInstruction::KeepVolumes(newest)
    }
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
pub enum VolumeOwner {
    /// The volume belongs to this namespace or is new, or the sidecar does not know its own namespace.
    Ours,
    /// The volume belongs to another namespace.
    Foreign(String),
}

/// The state of the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalData {
    Absent,
    /// The first start was interrupted before the WAL had any raft state, so nothing was ever committed.
    Incomplete,
    /// Another process holds the database lock.
    Locked,
    /// The data is corrupt, for the given reason.
    Broken(String),
    Readable {
        /// The latest revision in the database.
        database: Revision,
        /// The revision after etcd has applied the WAL. A start gets the prediction of [`crate::continuity::pending`], and
        /// all other decisions get an upper bound.
        log: OnDemand<Revision>,
        /// The result of validating every database page and the entire WAL.
        deep: OnDemand<()>,
    },
}

impl LocalData {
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
    /// The order of a recovery or a restore task.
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
    pub fn is_pending_join(&self, record: Option<&OrderRecord>) -> bool {
        let Self::Order(instruction) = self else {
            return false;
        };
        instruction.order == Order::Join && instruction.follow(record) != InstructionAction::Done
    }

    /// Reads the instruction from a Lease object. A recovery order takes precedence over the other annotations.
    pub fn from_lease(lease: &Value) -> Self {
        match Instruction::from_lease(lease) {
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

/// What is known about the member's own backup store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreState {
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
    /// No timeline is known to be this cluster's, for the given reason. The store neither blocks nor replaces intact
    /// data, and a member without usable data cannot restore from it.
    Contested(String),
}

impl StoreState {
    /// Returns the store's last revision, if the listing or the snapshot Leases show that it is later than `revision`.
    pub(super) fn revision_ahead_of(&self, revision: Revision) -> Option<Revision> {
        match *self {
            Self::Holds(newest) | Self::Recorded(newest) => (newest > revision).then_some(newest),
            Self::None | Self::NotYet | Self::Unknown(_) | Self::Empty | Self::Contested(_) => None,
        }
    }
}

/// The validation mode: the `mode` parameter of `/initialization/start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidationMode {
    /// A quick check, used after a clean shutdown.
    Sanity,
    /// A check of every database page and the entire WAL, used after an unclean shutdown.
    Full,
}

/// A missing input that the caller must supply before [`super::decide`] can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Read the entire WAL, and estimate the revision that it reaches.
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
    PeerHistory,
    /// Check whether the data of the other members reaches this revision.
    PeerData(Revision),
}
