//! Decides the next step of an etcd upgrade, a rollback, or a rolling update that keeps the version.
//!
//! [`decide`] is a pure function of the [`DesiredState`], the persisted [`Record`] and an [`Observation`] of the
//! cluster. It returns one [`Step`], which the engine executes before it observes the cluster again. Start reading at
//! `Round::RULES`, which lists the rules in order of precedence.
//!
//! An *attempt* moves all members to one *target*: an etcd version and a pod template. A member that differs from the
//! target is *outdated*. The *platform* runs the members: Kubernetes, or local processes in a rehearsal.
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
//! | Verify or revert the member that restarted last. | `replacement` |
//! | Require a recent preflight. A refusal, unlike a halt, is evaluated again. | `preflight` |
//! | Require a matching member list, no blocking alarm, healthy members and a leader. | this module |
//! | Keep the template safe for a pod that Kubernetes recreates. | `evictions` |
//! | Require a verified snapshot before an upgrade. | `snapshot` |
//! | Require a data format that the target can read. | `downgrade_job` |
//! | Restart the followers, and then the leader. | `order` |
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
pub mod config_keys;
mod downgrade_job;
pub mod etcd;
mod evictions;
#[doc(hidden)]
pub mod examples;
pub mod flags;
mod health;
pub mod manual;
pub mod member_files;
mod order;
pub mod preflight;
pub mod problem;
mod record;
pub mod refusal;
mod replacement;
#[cfg(test)]
mod size_tests;
mod snapshot;
mod step;
#[cfg(test)]
mod template_tests;
#[cfg(test)]
mod tests;
pub mod wal_replay;

use jiff::Timestamp;

pub use record::{
    DesiredState, Limits, MemberPhase, Phase, Policy, Record, Replacement, Restarts, Snapshot,
    SnapshotState, Startup,
};
pub use step::{Act, Halt, MemberProblem, Needs, Step, Wait, WaitReason};

use crate::etcd::cluster::{AlarmKind, Answered, DeepReads, Hashes, Observation, Process};
use crate::etcd::version::{self, Direction};
use crate::refusal::Refusal;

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
    want: &DesiredState,
    record: &Record,
    seen: &Observation,
    now: Timestamp,
) -> Decision {
    let mut round = Round {
        want,
        seen,
        now,
        record: record.clone(),
    };
    round.start_attempt_if_due();
    let step = Round::RULES
        .iter()
        .find_map(|rule| rule(&mut round))
        .unwrap_or(Step::Done);
    let step = round
        .withdraw_template(&step)
        .or_else(|| round.limit_restarts(&step))
        .unwrap_or(step);
    round.record_step(&step);
    Decision {
        record: round.record,
        step,
    }
}

/// The inputs of one decision, and the copy of the record that the rules update.
struct Round<'a> {
    want: &'a DesiredState,
    seen: &'a Observation,
    now: Timestamp,
    record: Record,
}

impl Round<'_> {
    /// The first rule that returns a step decides. The order is the safety argument: each rule can rely on the checks
    /// of all earlier rules.
    const RULES: [fn(&mut Self) -> Option<Step>; 22] = [
        // Finish the work in progress, and recover from failures.
        Self::follow_cluster_version,
        Self::revert_failed_members,
        Self::stay_halted,
        Self::await_replacement,
        Self::adopt_failed_member,
        Self::cancel_obsolete_downgrade,
        Self::finish_if_all_updated,
        Self::restart_broken_member,
        // Check that another member may restart.
        Self::require_preflight,
        Self::wait_if_paused,
        Self::require_membership_and_no_alarm,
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
        let Restarts { count, last } = self.record.restarts;
        // A revert may restart every member once.
        let members = u32::try_from(self.seen.processes.len()).unwrap_or(u32::MAX);
        let is_exceeded = count >= members.saturating_add(SPARE_RESTARTS);
        (is_exceeded && last != Some(*incarnation)).then(|| {
            self.halt(Halt::RestartLimit {
                member: member.clone(),
                restarts: count,
            })
        })
    }

    /// Keeps a halted attempt halted. Only a halt about a member that did not start clears itself, once that member
    /// recovers. The member is still the current replacement then, so the next rule verifies it.
    fn stay_halted(&mut self) -> Option<Step> {
        let halt = self.record.halt.clone()?;
        let has_recovered = match &halt {
            Halt::StaysDown { member, .. } | Halt::PutBackFailed { member, .. } => {
                let problem = self.seen.problem(member);
                // A member is not at fault for having no leader while the whole cluster has none.
                let has_leader = self.seen.etcd.leader().is_some();
                self.seen.processes.contains_key(member)
                    && (problem.is_none()
                        || !has_leader && problem == Some(MemberProblem::NoLeader))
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

    /// Completes the attempt once all members run the target, the cluster version has followed, and the hashes match.
    fn finish_if_all_updated(&mut self) -> Option<Step> {
        let target = self.record.to.clone();
        if self.seen.outdated(&target).next().is_some() {
            return None;
        }
        if self.seen.template != target {
            let mut templates = self.seen.processes.values().map(Process::member_template);
            if templates.any(|it| it.is_some()) {
                return Some(Step::Act(Act::SetTemplate(target.version)));
            }
            // No member is running. Changing the template now would start all members on the target version at once.
            let (member, problem) = self.seen.unhealthy().next()?;
            let member = member.clone();
            return Some(self.wait(WaitReason::Unhealthy { member, problem }));
        }
        if self.record.phase != Phase::Done {
            if let Some((member, problem)) = self.seen.unhealthy().next() {
                return Some(self.wait(WaitReason::Unhealthy {
                    member: member.clone(),
                    problem,
                }));
            }
            self.record.phase = Phase::AwaitingClusterVersion;
            let expected = target.version.minor;
            let differs = |(_, status): &(_, &etcd::cluster::Status)| {
                status.cluster_version != Some(expected)
            };
            if let Some((member, status)) = self.seen.etcd.answers().find(differs) {
                let found = status.cluster_version;
                return Some(self.wait(WaitReason::ClusterVersion {
                    member: member.clone(),
                    found,
                    expected,
                }));
            }
            let DeepReads::Data(hashes) = &self.seen.deep_reads else {
                return Some(self.observe(Needs::Data));
            };
            if let Some(step) = self.require_equal_hashes(hashes) {
                return Some(step);
            }
        }
        self.record.phase = Phase::Done;
        self.record.current = None;
        Some(Step::Done)
    }

    /// Requires a passed preflight, which expires until the first member has restarted. It is not repeated while the
    /// snapshot runs. The rollback of an unfinished upgrade requires only a supported version step, because it must be
    /// possible from every point.
    fn require_preflight(&mut self) -> Option<Step> {
        let is_valid = |at: Timestamp| {
            self.record.touched || self.now.duration_since(at) <= self.want.limits.preflight_age
        };
        if self.record.cleared.is_some_and(is_valid) || self.is_snapshot_running() {
            return None;
        }
        self.record.phase = Phase::Preflight;
        let is_rollback = self.record.direction() == Direction::Downgrade;
        let versions = (self.record.from.version, self.record.to.version);
        // The template and some members have the old version, so the other members were upgraded manually. Treat that
        // like an unfinished upgrade.
        if is_rollback && self.seen.template.version == versions.1 && self.any_member_runs_target()
        {
            self.record.mixed.get_or_insert(versions);
        }
        if is_rollback && self.record.continues_unfinished_attempt() {
            if let Err(step) = version::step(versions.0, versions.1) {
                return Some(Step::Refuse(vec![Refusal::VersionStepUnsupported(step)]));
            }
        } else {
            let request = preflight::PreflightRequest {
                to: self.record.to.version,
                config: None,
                allowed_mixed: self
                    .record
                    .continues_unfinished_attempt()
                    .then_some(versions),
            };
            let DeepReads::Preflight(reads) = &self.seen.deep_reads else {
                let refusals = preflight::quick_refusals(&request, &self.seen.etcd);
                return Some(if refusals.is_empty() {
                    self.observe(Needs::Preflight)
                } else {
                    Step::Refuse(refusals)
                });
            };
            let result = preflight::evaluate(&request, &self.seen.etcd, reads);
            if wal_replay::forces_snapshot(&result.refusals, reads.forced_snapshots) {
                return self
                    .wait_if_paused()
                    .or(Some(Step::Act(Act::ForceRaftSnapshot)));
            }
            if !result.refusals.is_empty() {
                return self
                    .await_end_of_previous_job(&result.refusals)
                    .or(Some(Step::Refuse(result.refusals)));
            }
            if !result.unknowns.is_empty() {
                return Some(self.wait(WaitReason::PreflightUnknown(result.unknowns)));
            }
        }
        self.record.cleared = Some(self.now);
        None
    }

    fn wait_if_paused(&mut self) -> Option<Step> {
        self.want
            .policy
            .paused
            .then(|| self.wait(WaitReason::Paused))
    }

    /// Requires one listed member per process, and no blocking alarm.
    fn require_membership_and_no_alarm(&mut self) -> Option<Step> {
        let expected = self.seen.processes.len();
        match &self.seen.etcd.membership {
            Answered::Unknown(why) => {
                return Some(self.wait(WaitReason::MembershipUnknown(why.clone())));
            }
            Answered::Known(list) if list.len() != expected => {
                return Some(self.wait(WaitReason::MembershipDiffers {
                    listed: list.len(),
                    expected,
                }));
            }
            Answered::Known(_) => {}
        }
        let alarms = match &self.seen.etcd.alarms {
            Answered::Unknown(why) => {
                return Some(self.wait(WaitReason::AlarmsUnknown(why.clone())));
            }
            Answered::Known(alarms) => alarms,
        };
        if alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            return Some(self.halt(Halt::Corrupt));
        }
        let blocks = |kind: AlarmKind| kind != AlarmKind::NoSpace || !self.tolerates_nospace();
        let alarm = alarms
            .iter()
            .map(|alarm| alarm.kind)
            .find(|kind| blocks(*kind))?;
        Some(self.wait(WaitReason::AlarmActive(alarm)))
    }

    /// A rollback must remain possible under NOSPACE, and raising the quota requires a restart. In a half-finished
    /// upgrade, a changed spec reaches the remaining members only together with the new version.
    fn tolerates_nospace(&self) -> bool {
        let record = &self.record;
        record.direction() != Direction::Upgrade
            || record.continues_unfinished_attempt()
                && record.from.template != record.to.template
                && self.any_member_runs_target()
    }

    /// Waits until all members are healthy, unless restarting the unhealthy member cannot cost the quorum.
    fn require_healthy_members(&mut self) -> Option<Step> {
        let (member, problem) = self.seen.unhealthy().next()?;
        if self.can_restart_unhealthy(member, &problem) {
            return self
                .update_template()
                .or_else(|| self.start_replacement(member));
        }
        Some(self.wait(WaitReason::Unhealthy {
            member: member.clone(),
            problem,
        }))
    }

    fn require_leader(&mut self) -> Option<Step> {
        self.seen
            .etcd
            .leader()
            .is_none()
            .then(|| self.wait(WaitReason::NoLeader))
    }

    /// Requests additional reads, or waits for the hash comparison that an earlier request has started.
    fn observe(&mut self, needs: Needs) -> Step {
        let DeepReads::Comparing(progress) = &self.seen.deep_reads else {
            return Step::Observe(needs);
        };
        let retry = self.continued_wait(&needs, &format!("retrying: {progress}"));
        self.wait(retry.unwrap_or_else(|| WaitReason::Comparing(progress.clone())))
    }

    /// Halts if the hashes differ, and waits if they could not be compared.
    fn require_equal_hashes(&mut self, hashes: &Hashes) -> Option<Step> {
        match hashes {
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

    /// Returns a wait with its deadline. A wait keeps its start time as long as its reason has the same code.
    fn wait(&mut self, why: WaitReason) -> Step {
        let since = match (&self.record.waiting, &self.record.current) {
            (_, Some(current)) if matches!(why, WaitReason::ComingUp { .. }) => {
                let begun = self.record.begun.as_ref().map(|(_, at)| *at);
                begun.map_or(current.since, |at| at.max(current.since))
            }
            (Some((code, since)), _) if code == why.code() => *since,
            _ => self.now,
        };
        let deadline = if matches!(
            why,
            WaitReason::ComingUp { .. } | WaitReason::NotStarted { .. }
        ) {
            self.member_deadline(since)
        } else if matches!(
            why,
            WaitReason::SnapshotTaking(_)
                | WaitReason::SnapshotVerifying(_)
                | WaitReason::Comparing(_)
        ) {
            self.snapshot_deadline(since)
        } else if matches!(
            why,
            WaitReason::PreflightUnknown(_) | WaitReason::NotComparable(_)
        ) {
            since + self.want.limits.wait + self.seen.etcd.read_allowance()
        } else {
            since + self.want.limits.wait
        };
        // The task ahead of a queued snapshot has its own timeout.
        let is_unbounded =
            why.is_requested_pause() || matches!(why, WaitReason::SnapshotQueued { .. });
        let deadline = (!is_unbounded).then_some(deadline);
        let overdue = deadline.is_some_and(|deadline| self.now > deadline);
        Step::Wait(Wait {
            why,
            since,
            deadline,
            overdue,
        })
    }

    /// Returns when this snapshot or process was first observed running, and starts its timer if it is new.
    fn running_since(&mut self, subject: String) -> Timestamp {
        match &self.record.begun {
            Some((timed, at)) if *timed == subject => *at,
            Some(_) | None => self.record.begun.insert((subject, self.now)).1,
        }
    }

    /// Returns the reason of the current wait if these reads retry the reads that it is about. The wait then keeps its
    /// deadline, so that reads which never succeed become overdue.
    fn continued_wait(&self, needs: &Needs, detail: &str) -> Option<WaitReason> {
        let unknown = match needs {
            Needs::Preflight => WaitReason::PreflightUnknown(vec![detail.to_owned()]),
            Needs::Data | Needs::Member(_) => WaitReason::NotComparable(detail.to_owned()),
            Needs::Nothing => return None,
        };
        let (code, _) = self.record.waiting.as_ref()?;
        (code == unknown.code()).then_some(unknown)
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
