//! Recovery from quorum loss: one member, the *seed*, starts a new single-member cluster from the best remaining copy of
//! the data, and the other members give up their data and join it.
//!
//! # Invariant
//!
//! A recovery starts the seed only when no member runs etcd, and no other member gives up its data before the seed serves.
//! Without `allowDataLoss`, a recovery fails if later writes may be on an unavailable member, on a broken disk, or in a
//! backup that it cannot restore. Corrupt data on a working disk, a learner's data, and data that an earlier recovery has
//! superseded never block it. The task's result names those volumes.
//!
//! The invariant holds because each [`Phase`] starts only when the previous one has stored its result:
//!
//! 1. [`admission`] confirms that quorum is lost, and test-restores the backup. It changes no member.
//! 2. [`holding`] puts all members *on hold*: it replaces their pods, and the new sidecars keep etcd stopped and report
//!    their data. The data can no longer change, so [`source`] can select the seed from these reports. It selects the
//!    member with the most up-to-date raft log, unless the backup continues that member's history.
//! 3. [`seeding`] waits until the seed serves, and records that in the task's status.
//! 4. [`rejoining`] adds the other members as learners, and finishes when they vote and their hashes match.
//!
//! # What happens to the old data
//!
//! A sidecar that restores the backup or joins the seed moves its data directory aside, on the same volume. The operator
//! deletes a PVC only in the last phase, and only if the PVC is in phase `Lost` or the task sets `removeVolumes`.
//!
//! # Interruptions
//!
//! Progress is stored in the task's status and as instructions in the member Leases ([`druid_sidecar_core::recovery`]), so
//! any operator process can resume a recovery. Timeouts count from the start of the phase, and restart when another
//! process takes over. However the task ends, [`wind_up`] then cleans up the remaining instructions.
//!
//! # Variants
//!
//! If two Etcds are [`Joined`] into one cluster, the phases cover the members and the backups of both. With
//! `abandonOtherEtcd`, the user must stop the members that the operator cannot hold, and gives up their data.
//!
//! A [`Restore`] task has the same phases, but it stops a cluster that may be healthy, and the user selects the data. Its
//! seed backs up its old data first, and deletes that data if the volume would otherwise lack the space for an undo.
//! [`stop_order`] ensures that this backup has the last writes, even if most members are corrupt.

mod admission;
mod backup;
mod config;
mod deletions;
mod holding;
mod joined;
mod member_resources;
mod observation;
mod outcome;
mod quorum_probe;
mod rejoining;
pub(super) mod restore;
mod seeding;
mod source;
mod step;
mod stop_order;
mod winding_up;

use druid_upgrade::etcd::member::MemberName;

use super::recovery_blocker::RecoveryBlocker;
pub use backup::Backup;
use config::MIN_TEST_RESTORES;
pub(super) use config::{POLICY, parse};
pub use config::{PvcRemoval, Recovery, TEST_RESTORE_TIMEOUT};
use deletions::due_deletions;
pub use joined::{EtcdMembers, Joined, Side};
pub use member_resources::{MemberResources, RemovableObject};
pub use observation::{Phase, RecoveryCluster, RecoveryInputs};
pub use outcome::recovery_summary;
pub use quorum_probe::QuorumProbe;
pub use restore::Restore;
pub use step::{Deletion, RecoveryStep};
pub use winding_up::{WindUp, wind_up};

/// The next step, or the blocker that ends the task.
type Decision = Result<RecoveryStep, RecoveryBlocker>;

impl Recovery {
    /// Returns the next step.
    ///
    /// # Errors
    /// Returns the blocker that ends the recovery.
    pub fn next(&self, inputs: &RecoveryInputs<'_>) -> Decision {
        let cluster = &inputs.cluster;

        // An earlier step has decided and stored these deletions, so they precede the checks of every phase.
        let deletions = due_deletions(cluster, self.pvc_removal);
        if !deletions.is_empty() {
            return Ok(RecoveryStep::Delete(deletions));
        }

        match (cluster.phase(), cluster.seed()) {
            (Phase::Admission, _) => match &self.restore {
                Some(restore) => self.admit_restore(restore, inputs),
                None => self.admit(inputs),
            },
            (Phase::Holding, _) | (Phase::Seeding, None) => self.hold_members(inputs),
            (Phase::Seeding, Some(seed)) => self.record_seed(inputs, seed),
            (Phase::Joining, _) => self.join_members(inputs),
        }
    }
}

fn comma_separated<'a>(members: impl IntoIterator<Item = &'a MemberName>) -> String {
    let names: Vec<&str> = members.into_iter().map(|name| name.0.as_str()).collect();
    names.join(", ")
}

#[cfg(test)]
pub(super) mod model;
