//! Decides the next step of an etcd upgrade, a rollback, or a rolling update that keeps the version.
//!
//! [`decide`] is a pure function of the [`DesiredState`], the persisted [`Record`] and an [`Observation`] of the
//! cluster. It returns one [`Step`], which the engine executes before it observes the cluster again. Start reading at
//! `Round::RULES`, which lists the rules in order of precedence.
//!
//! An *attempt* moves all members to one *target*: an etcd version and a pod template. A member that differs from the
//! target is *outdated*. The *platform* runs the members: Kubernetes, or local processes in a rehearsal.
//!
//! The decision never deletes or restores a member's data, and restarts a member that may be part of the quorum only while
//! all other members are healthy. The module `order` explains why that holds, and the exception for a failing sidecar.
//!
//! `tests/exhaustive` searches the state space of the decision. This is a separate crate so that test builds can
//! optimize it for that search.
//!
//! # Rules
//!
//! Each rule is documented at its function. The steps of an attempt are in these modules:
//!
//! | Step | Module |
//! |---|---|
//! | Start an attempt. An acknowledgement or another target version ends a halt this way. | `attempt` |
//! | Verify or revert the member that restarted last. | `member_restart` |
//! | Require a recent preflight. A refusal, unlike a halt, is evaluated again. | `preconditions`, `preflight` |
//! | Require a matching member list, no blocking alarm, healthy members and a leader. | `preconditions` |
//! | Keep the template safe for a pod that Kubernetes recreates. | `evictions` |
//! | Require a verified snapshot before an upgrade. | `snapshot` |
//! | Require a data format that the target can read. | `downgrade_job` |
//! | Require that the other members can reach each other. | `connectivity` |
//! | Restart the followers, and then the leader. | `order` |
//! | Wait for the cluster version, and compare the data of all members. | `completion` |
//!
//! Two guards can replace the step of any rule: `withdraw_template` and `limit_restarts`.
//!
//! # Rollback
//!
//! A rollback is the same decision with the versions exchanged; the record keeps both until all members are updated. It
//! takes no snapshot, and never restores one, because that would lose later writes.
//!
//! While one member runs the old version, the cluster version does not rise, and a rollback only replaces binaries.
//! After it has risen, 3.5 rolls back to 3.4.32 or later with `next-cluster-version-compatible`. From 3.6 on, etcd's
//! downgrade job runs first.

mod attempt;
pub mod auth;
mod completion;
mod connectivity;
mod downgrade_job;
pub mod etcd;
mod evictions;
#[doc(hidden)]
pub mod examples;
mod health;
pub mod manual;
pub mod member_files;
mod member_restart;
mod order;
mod preconditions;
pub mod preflight;
pub mod problem;
mod record;
pub mod refusal;
pub mod settings;
#[cfg(test)]
mod size_tests;
mod snapshot;
mod step;
#[cfg(test)]
mod template_tests;
#[cfg(test)]
mod tests;
mod waiting;
pub mod wal_replay;

use jiff::Timestamp;

pub use record::{
    DesiredState, Limits, MemberPhase, MemberRestart, Phase, Policy, Record, Replacement, Restarts,
    Snapshot, SnapshotState, Startup,
};
pub use step::{Act, Halt, MemberProblem, Needs, Step, Wait, WaitReason};

use crate::etcd::cluster::{DeepReads, Hashes, Observation};
use crate::etcd::member::MemberName;
use crate::etcd::version::Direction;

/// The number of restarts without progress that an attempt may make beyond one per member.
const SPARE_RESTARTS: u32 = 2;

/// The next step, and the record to persist before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Must be on stable storage before `step` is executed.
    pub record: Record,
    pub step: Step,
}

/// Returns the next step. Equal arguments always yield the same decision.
pub fn decide(
    desired: &DesiredState,
    record: &Record,
    observed: &Observation,
    now: Timestamp,
) -> Decision {
    let mut round = Round {
        desired,
        observed,
        now,
        record: record.clone(),
    };
    round.start_attempt_if_due();

    let proposed = Round::RULES
        .iter()
        .find_map(|rule| rule(&mut round))
        .unwrap_or(Step::Done);
    let step = round
        .withdraw_template(&proposed)
        .or_else(|| round.limit_restarts(&proposed))
        .unwrap_or(proposed);

    round.record_step(&step);
    Decision {
        record: round.record,
        step,
    }
}

/// The inputs of one decision, and the copy of the record that the rules update.
struct Round<'a> {
    desired: &'a DesiredState,
    observed: &'a Observation,
    now: Timestamp,
    record: Record,
}

impl Round<'_> {
    /// The first rule that returns a step decides. The order is the safety argument: each rule can rely on the checks
    /// of all earlier rules.
    const RULES: [fn(&mut Self) -> Option<Step>; 23] = [
        // Finish the work in progress, and recover from failures.
        Self::follow_cluster_version,
        Self::revert_failed_members,
        Self::stay_halted,
        Self::await_restart,
        Self::adopt_failed_member,
        Self::cancel_obsolete_downgrade,
        Self::finish_if_all_updated,
        Self::restart_broken_member,
        // Check that another member may restart.
        Self::require_preflight,
        Self::wait_if_paused,
        Self::require_matching_membership,
        Self::require_no_blocking_alarm,
        Self::require_healthy_members,
        Self::require_leader,
        Self::refuse_unusable_images,
        Self::require_snapshot,
        Self::wait_if_held,
        Self::await_image_check,
        Self::require_storage_version,
        // Restart one member.
        Self::update_template,
        Self::await_preparation,
        Self::restart_follower,
        Self::restart_leader,
    ];

    /// Halts instead of restarting once restarts make no progress, whichever rule has decided the restart.
    fn limit_restarts(&mut self, step: &Step) -> Option<Step> {
        let Step::Act(Act::Restart {
            member,
            incarnation,
        }) = step
        else {
            return None;
        };

        // A revert may restart every member once.
        let members = u32::try_from(self.observed.processes.len()).unwrap_or(u32::MAX);
        let limit = members.saturating_add(SPARE_RESTARTS);

        let restarts = self.record.restarts;
        let is_already_counted = restarts.last == Some(*incarnation);
        if restarts.count < limit || is_already_counted {
            return None;
        }

        Some(self.halt(Halt::RestartLimit {
            member: member.clone(),
            restarts: restarts.count,
        }))
    }

    /// Keeps a halted attempt halted. Only a halt about a member that did not start clears itself, once that member
    /// recovers. It is still the current member then, so the next rule verifies it.
    fn stay_halted(&mut self) -> Option<Step> {
        let halt = self.record.halt.clone()?;
        let has_recovered = match &halt {
            Halt::StaysDown { member, .. } | Halt::PutBackFailed { member, .. } => {
                self.has_recovered(member)
            }
            Halt::SnapshotFailed { .. }
            | Halt::PutBack { .. }
            | Halt::RestartLimit { .. }
            | Halt::HashMismatch { .. }
            | Halt::Corrupt => false,
        };
        if !has_recovered {
            return Some(Step::Halt(halt));
        }

        self.record.halt = None;
        self.record.begun = None;
        None
    }

    fn has_recovered(&self, member: &MemberName) -> bool {
        match self.observed.problem(member) {
            None => true,
            // A member is not at fault for having no leader while the whole cluster has none.
            Some(MemberProblem::NoLeader) => self.observed.etcd.leader().is_none(),
            Some(_) => false,
        }
    }

    /// Requests additional reads, or waits for the hash comparison that an earlier request has started.
    fn observe(&mut self, needs: Needs) -> Step {
        let DeepReads::Comparing(progress) = &self.observed.deep_reads else {
            return Step::Observe(needs);
        };

        let retry = self.continued_wait(&needs, &format!("retrying: {progress}"));
        self.wait(retry.unwrap_or_else(|| WaitReason::Comparing(progress.clone())))
    }

    /// A rollback ignores a member that is known to have diverged, because the later version may be the cause.
    fn relevant_hashes(&self, hashes: &Hashes) -> Hashes {
        match self.record.direction() {
            Direction::Downgrade => self.observed.ignoring_diverged(hashes),
            Direction::Upgrade | Direction::Same => hashes.clone(),
        }
    }

    /// Halts if the hashes differ, and waits if they could not be compared.
    fn require_equal_hashes(&mut self, hashes: &Hashes) -> Option<Step> {
        match &self.relevant_hashes(hashes) {
            Hashes::Equal { .. } => None,
            Hashes::Unknown(why) => Some(self.wait(WaitReason::NotComparable(why.clone()))),
            Hashes::Different { revision, hashes } => {
                let hashes: Vec<_> = hashes
                    .iter()
                    .map(|(name, hash)| format!("{name} {hash:08x}"))
                    .collect();
                let hashes = hashes.join(", ");
                Some(self.halt(Halt::HashMismatch {
                    revision: *revision,
                    hashes,
                }))
            }
        }
    }

    fn halt(&mut self, halt: Halt) -> Step {
        self.record.halt = Some(halt.clone());
        Step::Halt(halt)
    }

    /// Updates the record's timer, wait and phase to match the step.
    fn record_step(&mut self, step: &Step) {
        let is_snapshot_requested =
            matches!(self.record.snapshot.state, SnapshotState::Asked { .. });
        if self.record.current.is_none() && !is_snapshot_requested {
            self.record.begun = None;
        }
        if self.record.current.is_none() {
            self.record.startup = Startup::default();
        }

        match step {
            Step::Wait(wait) => {
                self.record.waiting = Some((wait.why.code().to_owned(), wait.since));
            }
            Step::Observe(needs) if self.continued_wait(needs, "").is_some() => {}
            Step::Done | Step::Observe(_) | Step::Act(_) | Step::Refuse(_) | Step::Halt(_) => {
                self.record.waiting = None;
            }
        }

        if let Step::Halt(halt) = step {
            self.record.phase = match halt {
                Halt::PutBack { .. } => Phase::RolledBack,
                Halt::SnapshotFailed { .. }
                | Halt::StaysDown { .. }
                | Halt::PutBackFailed { .. }
                | Halt::RestartLimit { .. }
                | Halt::HashMismatch { .. }
                | Halt::Corrupt => Phase::Blocked,
            };
        }
    }
}
