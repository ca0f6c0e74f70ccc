//! The concurrency table. `docs/reference/concurrency.md` is generated from it.
//!
//! The table has these properties:
//! - Tasks run one at a time: no cell between two tasks lets the request run.
//! - A disruptive task and a disruptive activity of the Etcd controller exclude each other in both directions.
//! - No two activities interrupt each other.
//! - Only a late hibernation interrupts a recovery, a replacement or a restore.

use serde::{Deserialize, Serialize};

/// The work that can run on an Etcd. The variants up to [`Self::CaRotation`] can be tasks, and the others belong to the Etcd
/// controller.
///
/// The variant names are a stored format. Their order is the order of the table's rows and columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Activity {
    /// A recovery from quorum loss.
    Recovery,
    /// The replacement of one member.
    Replacement,
    /// A restore of the cluster from its backups.
    Restore,
    /// A compaction or a defragmentation of etcd. Urgent while the database is full.
    Maintenance,
    /// Urgent if an upgrade, a scale-in or a hibernation waits for it.
    Snapshot,
    SnapshotCompaction,
    RestoreTest,
    /// A rotation only changes Secrets. Its restarts are rolling updates.
    CaRotation,
    /// An upgrade, a rollback or a spec change. Urgent while a member is down and the update may fix it.
    Update,
    /// Urgent while a surplus pod is not ready, as in the revert of a stalled scale-out.
    ScaleIn,
    /// Ends when the StatefulSet has the new replica count, like [`Self::Hibernation`].
    ScaleOut,
    Hibernation,
    /// An update that has restarted members, and is paused, halted or overdue. It is never requested.
    StoppedUpdate,
}

/// What a request does about a running activity. A request waits while it does not meet the condition of its relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    Runs,
    RunsIfUrgent,
    /// Runs once the request has waited for [`super::claim::WAIT_LIMIT`].
    RunsLate,
    Waits,
    /// A task is canceled at once and fails, so it must be safe to cancel at any point. The Etcd controller stops
    /// between two reconciles, and resumes later.
    Interrupts,
    InterruptsIfUrgent,
    /// Interrupts once the request has waited for [`super::claim::WAIT_LIMIT`].
    InterruptsLate,
}

/// A row is the request, and a column is the running activity.
#[rustfmt::skip]
const TABLE: [[Relation; 13]; 13] = {
    use Relation::{
        Interrupts as I, InterruptsIfUrgent as IU, InterruptsLate as IL, Runs as R, RunsIfUrgent as RU, RunsLate as RL,
        Waits as W,
    };
    [
    //   Rec Rep Res Mnt Snp Cmp Tst CA  Upd In  Out Hib Stp
        [W,  W,  W,  I,  W,  I,  I,  I,  I,  I,  W,  W,  R ], // Recovery
        [W,  W,  W,  I,  W,  I,  I,  I,  I,  I,  W,  W,  R ], // Replacement
        [W,  W,  W,  W,  W,  I,  I,  I,  W,  W,  W,  W,  R ], // Restore
        [W,  W,  W,  W,  W,  IU, IU, IU, W,  W,  W,  W,  R ], // Maintenance
        [W,  W,  W,  W,  W,  IU, IU, IU, RL, RL, R,  R,  R ], // Snapshot
        [W,  W,  W,  W,  W,  W,  W,  W,  W,  W,  R,  R,  R ], // SnapshotCompaction
        [W,  W,  W,  W,  W,  W,  W,  W,  W,  W,  R,  R,  R ], // RestoreTest
        [W,  W,  W,  W,  W,  W,  W,  W,  W,  W,  R,  R,  R ], // CaRotation
        // The Etcd controller runs its activities in sequence, so most pairs of them need no exclusion.
        [W,  W,  W,  IU, R,  R,  R,  R,  R,  R,  R,  R,  R ], // Update
        [W,  W,  W,  IU, R,  R,  R,  R,  W,  R,  R,  R,  RU], // ScaleIn
        [W,  W,  W,  W,  R,  R,  R,  R,  W,  R,  R,  R,  R ], // ScaleOut
        [IL, IL, IL, IL, R,  R,  R,  R,  R,  R,  R,  R,  R ], // Hibernation
        [R,  R,  R,  R,  R,  R,  R,  R,  R,  R,  R,  R,  R ], // StoppedUpdate
    ]
};

impl Activity {
    pub(super) fn relation(self, running: Self) -> Relation {
        TABLE[self as usize][running as usize]
    }

    pub(crate) fn is_interruptible(self) -> bool {
        use Relation::{Interrupts, InterruptsIfUrgent, InterruptsLate};
        TABLE.iter().any(|row| {
            matches!(
                row[self as usize],
                Interrupts | InterruptsIfUrgent | InterruptsLate
            )
        })
    }

    /// Returns whether the activity brings back lost members.
    pub(super) fn is_repair(self) -> bool {
        matches!(self, Self::Recovery | Self::Replacement)
    }

    /// Returns whether a member that etcd does not list may be about to rejoin.
    pub fn rejoins_members(self) -> bool {
        self.is_repair() || self == Self::Restore
    }

    /// Returns whether the activity can stop a member or change the member list, and must therefore store its grant.
    pub fn is_disruptive(self) -> bool {
        match self {
            Self::Recovery
            | Self::Replacement
            | Self::Restore
            | Self::Maintenance
            | Self::Update
            | Self::ScaleIn
            | Self::ScaleOut
            | Self::Hibernation => true,
            Self::Snapshot
            | Self::SnapshotCompaction
            | Self::RestoreTest
            | Self::CaRotation
            | Self::StoppedUpdate => false,
        }
    }

    /// Returns whether no member may be evicted while the activity holds its grant. A scale-out stops no member, and a
    /// hibernation needs no quorum.
    pub fn blocks_evictions(self) -> bool {
        self.is_disruptive() && !matches!(self, Self::ScaleOut | Self::Hibernation)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Recovery => "recovery",
            Self::Replacement => "member replacement",
            Self::Restore => "restore",
            Self::Maintenance => "maintenance",
            Self::Snapshot => "snapshot",
            Self::SnapshotCompaction => "snapshot compaction",
            Self::RestoreTest => "restore test",
            Self::CaRotation => "CA rotation",
            Self::Update => "rolling update",
            Self::ScaleIn => "scale-in",
            Self::ScaleOut => "scale-out",
            Self::Hibernation => "hibernation",
            Self::StoppedUpdate => "stopped update",
        }
    }
}
