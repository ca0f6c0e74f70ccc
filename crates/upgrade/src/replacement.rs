//! Tracks the member that restarted last, which must be verified before the attempt continues.
//!
//! A member that fails to start is reverted to its previous version; the other members keep theirs. If no revert is
//! possible, the attempt halts. If the spec changes while the member is down, it restarts with the new template.
//!
//! To be verified, the member must respond, vote, catch up, accept a write that another member can read, and have the
//! same hash as one other member.

use jiff::Timestamp;

use super::{
    Act, Halt, MemberPhase, MemberProblem, Phase, Replacement, Restarts, Round, Step, WaitReason,
};
use crate::Needs;
use crate::etcd::cluster::{AlarmKind, Answer, Answered, DeepReads, Hashes, Process};
use crate::etcd::member_template::{MemberTemplate, TemplateHash};
use crate::etcd::size::{ASSUMED_BYTES, read_allowance};
use crate::etcd::version::{Direction, requires_downgrade_job};

impl Round<'_> {
    /// Returns a step until the current replacement, if there is one, has been verified.
    pub(super) fn await_replacement(&mut self) -> Option<Step> {
        let replacement = self.record.current.clone()?;
        let Some(process) = self.seen.processes.get(&replacement.member) else {
            // The member was removed by a scale-in.
            self.record.current = None;
            return None;
        };
        let expected = self.expected_template(&replacement, process);
        match (process.member_template(), &replacement.failed) {
            (Some(member_template), None)
                if *member_template == replacement.from && *member_template != expected =>
            {
                return self.await_shutdown(&replacement, process);
            }
            (Some(member_template), Some(problem))
                if member_template.version != expected.version =>
            {
                let is_healthy = self.seen.problem(&replacement.member).is_none();
                if *problem == MemberProblem::TargetChanged && is_healthy {
                    // The member has started after all, so it can wait for its turn in the rollback.
                    self.record.current = None;
                    return None;
                }
                return Some(self.restart_again(replacement, process));
            }
            (None | Some(_), None | Some(_)) => {}
        }
        match self.replacement_problem(&replacement, process) {
            None => self.verify_replacement(replacement),
            Some(problem) => Some(self.handle_problem(replacement, process, problem)),
        }
    }

    /// Returns the template that the replaced member should have. The engine selects only the version; the rest always
    /// comes from the current spec. A member that has already returned on the current target stays there.
    fn expected_template(&self, replacement: &Replacement, process: &Process) -> MemberTemplate {
        let target = &self.record.to;
        let Replacement { from, to, .. } = replacement;
        let is_on_target = process
            .member_template()
            .is_some_and(|it| it == target && it != from);
        let source = match replacement.failed {
            Some(_) => from,
            None if is_on_target => target,
            None => to,
        };
        MemberTemplate {
            version: source.version,
            template: target.template.clone(),
        }
    }

    /// Handles a member that still has its previous template. If the member is healthy, the restart has not happened,
    /// and the later rules decide again.
    ///
    /// The restart of a member that was already unhealthy is requested again, because the engine may have crashed
    /// before the request. The engine also decides a second time before each restart, and that decision must not
    /// mistake a hung member for a member that is shutting down.
    fn await_shutdown(&mut self, replacement: &Replacement, process: &Process) -> Option<Step> {
        let problem = self.seen.problem(&replacement.member)?;
        let member = replacement.member.clone();
        // A requested restart does not explain these problems.
        let is_down = matches!(
            problem,
            MemberProblem::Failing { .. } | MemberProblem::NotStarted(_)
        );
        let is_overdue = self.now.duration_since(replacement.since) > self.want.limits.wait;
        let can_restart = !self.want.policy.paused && self.can_restart_unhealthy(&member, &problem);
        let is_due = matches!(process, Process::Running { incarnation, .. }
            if self.record.is_restart_due(&member, *incarnation));
        if can_restart && (is_down || is_overdue || is_due) {
            return self
                .update_template()
                .or_else(|| self.start_replacement(&member));
        }
        if let Some(step) = self.restart_to_regain_quorum() {
            return Some(step);
        }
        let why = if is_down {
            WaitReason::Unhealthy { member, problem }
        } else {
            WaitReason::GoingDown { member }
        };
        Some(self.wait(why))
    }

    /// Returns the problem of a restarted member that is unhealthy, runs the wrong version or fails the probe write.
    fn replacement_problem(
        &self,
        replacement: &Replacement,
        process: &Process,
    ) -> Option<MemberProblem> {
        if let Some(problem) = self.seen.problem(&replacement.member) {
            return Some(problem);
        }
        let reported = self
            .seen
            .etcd
            .members
            .get(&replacement.member)?
            .status()?
            .version;
        if process.version() != Some(reported) {
            return Some(MemberProblem::OtherVersion(reported));
        }
        match &self.seen.deep_reads {
            DeepReads::Member {
                name,
                write: Answered::Unknown(why),
                ..
            } if *name == replacement.member && !self.is_out_of_space() => {
                Some(MemberProblem::NoWrites(why.clone()))
            }
            DeepReads::Member { .. }
            | DeepReads::Nothing
            | DeepReads::Preflight(_)
            | DeepReads::Comparing(_)
            | DeepReads::Data(_) => None,
        }
    }

    /// Whether the previous version can read the member's data, now and after the restart. Another member on that
    /// version holds the cluster version back. Without such a member, the storage version can rise at any moment, so
    /// only a crash-looping member is reverted.
    fn can_revert(&self, replacement: &Replacement, process: &Process) -> bool {
        let (previous, next) = (replacement.from.version.minor, replacement.to.version.minor);
        let mut answers = self.seen.etcd.answers();
        let is_version_held = answers.any(|(_, it)| it.version.minor == previous);
        let is_crash_looping = matches!(process, Process::Failing { .. });
        !requires_downgrade_job(next, previous)
            || self.can_read(previous) && (is_version_held || is_crash_looping)
    }

    /// Whether the member got its previous version from a manual image change that did not cover all members. A revert
    /// would set the shared template to a version that has had neither a preflight nor a snapshot.
    fn is_isolated_manual_change(&self, replacement: &Replacement) -> bool {
        let mut others = self.seen.processes.iter();
        let has_unchanged_peer = others.any(|(name, process)| {
            *name != replacement.member && process.version() == Some(replacement.to.version)
        });
        has_unchanged_peer && replacement.from.template == TemplateHash::manually_changed()
    }

    /// Under NOSPACE every write fails, so a failed probe write is no evidence against the restarted member.
    fn is_out_of_space(&self) -> bool {
        self.seen.etcd.has_alarm(AlarmKind::NoSpace)
    }

    /// Whether waiting cannot resolve the problem.
    fn is_fatal(&self, problem: &MemberProblem) -> bool {
        match problem {
            MemberProblem::Failing { exits, .. } => *exits >= self.want.limits.exits,
            MemberProblem::OtherVersion(_) => true,
            MemberProblem::Absent
            | MemberProblem::NotStarted(_)
            | MemberProblem::Silent(_)
            | MemberProblem::Learner
            | MemberProblem::NotListed
            | MemberProblem::NotReady(_)
            | MemberProblem::NoLeader
            | MemberProblem::Behind(_)
            | MemberProblem::NoWrites(_)
            | MemberProblem::TargetChanged => false,
        }
    }

    /// Waits for a replaced member that has a problem, restarts it again, reverts it, or halts.
    fn handle_problem(
        &mut self,
        replacement: Replacement,
        process: &Process,
        problem: MemberProblem,
    ) -> Step {
        let pending = match process {
            Process::NotStarted { why, .. } => Some(why.clone()),
            Process::Absent | Process::Running { .. } | Process::Failing { .. } => None,
        };
        let started = self.timeout_start(&replacement, process);
        let timed_out = self.now > self.member_deadline(started);
        let is_fatal = self.is_fatal(&problem);
        let has_failed = is_fatal || timed_out;
        let is_reverting = replacement.failed.is_some();
        let changes_version = replacement.from.version != replacement.to.version;
        let can_revert =
            self.can_revert(&replacement, process) && !self.is_isolated_manual_change(&replacement);
        let is_reversed = self.record.to.version == replacement.from.version;
        let (previous, next) = (replacement.from.version.minor, replacement.to.version.minor);
        let is_direct = !requires_downgrade_job(next, previous);
        // Abort the restart if the target is the previous version again. A member that is being rolled back finishes
        // first unless it fails, because its revert would be an upgrade without a preflight or a snapshot.
        let may_abort = previous <= next || has_failed && can_revert;
        if !is_reverting && changes_version && is_reversed && is_direct && may_abort {
            let problem = if has_failed {
                problem
            } else {
                MemberProblem::TargetChanged
            };
            return self.start_revert(replacement, process, problem);
        }
        if !is_fatal && let Some(step) = self.restart_to_regain_quorum() {
            return step;
        }
        let expected = self.expected_template(&replacement, process);
        if process.member_template().is_some_and(|it| *it != expected) {
            return self.restart_again(replacement, process);
        }
        // The storage version may have changed since the template was set for a revert.
        let changes_storage = !is_direct || requires_downgrade_job(previous, next);
        // A member that is to be reverted while its pod is absent returns on whatever the template has.
        if (changes_storage || is_reverting) && self.seen.template.version != expected.version {
            return Step::Act(Act::SetTemplate(expected.version));
        }
        let member = replacement.member.clone();
        // A timeout is no evidence against a member that may be waiting for its peers.
        let has_unhealthy_peer = self.seen.unhealthy().any(|(name, _)| *name != member);
        match (has_failed, is_reverting, changes_version) {
            (true, false, _)
                if (!changes_version || !can_revert) && (is_fatal || !has_unhealthy_peer) =>
            {
                self.halt(Halt::StaysDown { member, problem })
            }
            (true, true, _) => self.halt(Halt::PutBackFailed {
                member,
                version: expected.version,
                problem,
            }),
            (true, false, true) if can_revert => self.start_revert(replacement, process, problem),
            (true, false, _) | (false, _, _) => self.wait(match pending {
                Some(what) => WaitReason::NotStarted { member, what },
                None => WaitReason::ComingUp {
                    member,
                    version: expected.version,
                    problem,
                },
            }),
        }
    }

    /// A starting member reads its entire database, or receives it from the leader.
    pub(super) fn member_deadline(&self, started: Timestamp) -> Timestamp {
        let size = self
            .seen
            .etcd
            .database_bytes()
            .or(self.record.startup.database_bytes);
        started + self.want.limits.member + read_allowance(size.unwrap_or(ASSUMED_BYTES))
    }

    /// Returns when the member start timeout begins. Waiting for a node, a volume or an image does not count, and the
    /// timeout restarts whenever a member that is catching up has applied more entries.
    fn timeout_start(&mut self, replacement: &Replacement, process: &Process) -> Timestamp {
        let etcd = &self.seen.etcd;
        let status = etcd
            .members
            .get(&replacement.member)
            .and_then(Answer::status);
        if let Some(status) = status.filter(|it| etcd.lag(it).is_some()) {
            let applied = self
                .record
                .startup
                .applied
                .get_or_insert(status.raft_applied_index);
            if *applied < status.raft_applied_index {
                *applied = status.raft_applied_index;
                self.record.begun = None;
            }
        }
        match process {
            Process::Absent => replacement.since,
            Process::NotStarted { .. } => self.now,
            Process::Running { incarnation, .. } | Process::Failing { incarnation, .. } => {
                self.running_since(format!("{} {incarnation}", replacement.member))
            }
        }
    }

    /// Restarts an outdated member that is down while the cluster has no leader. No replacement can be verified without
    /// a quorum, and the new template may restore it.
    fn restart_to_regain_quorum(&mut self) -> Option<Step> {
        if self.seen.etcd.leader().is_some() {
            return None;
        }
        self.restart_down_member()
    }

    /// In a same-version update, restarts an outdated member that crash-loops or has not started. The replacement in
    /// progress stays unverified until the final comparison, which covers all members.
    fn restart_down_member(&mut self) -> Option<Step> {
        if self.record.direction() != Direction::Same || self.want.policy.paused {
            return None;
        }
        let (member, _) = self.seen.unhealthy().find(|(member, problem)| {
            let is_down = matches!(
                problem,
                MemberProblem::Failing { .. } | MemberProblem::NotStarted(_)
            );
            is_down && self.can_restart_unhealthy(member, problem)
        })?;
        self.update_template()
            .or_else(|| self.start_replacement(member))
    }

    fn start_revert(
        &mut self,
        replacement: Replacement,
        process: &Process,
        problem: MemberProblem,
    ) -> Step {
        let replacement = Replacement {
            failed: Some(problem),
            since: self.now,
            ..replacement
        };
        self.record.current = Some(replacement.clone());
        self.restart_again(replacement, process)
    }

    /// Restarts the current replacement again, to revert it or to apply a changed template. A member that is down can
    /// restart at any time. A running member may be part of the quorum, so all other members must be healthy.
    fn restart_again(&mut self, replacement: Replacement, process: &Process) -> Step {
        let expected = self.expected_template(&replacement, process);
        let Replacement { member, failed, .. } = replacement;
        self.record.phase = if failed.is_some() {
            Phase::PuttingBack
        } else {
            Phase::Rolling
        };
        let version = expected.version;
        if self.seen.template != expected {
            return Step::Act(Act::SetTemplate(version));
        }
        let incarnation = match *process {
            Process::Absent => {
                return self.wait(WaitReason::ComingUp {
                    member,
                    version,
                    problem: MemberProblem::Absent,
                });
            }
            Process::Failing { incarnation, .. } | Process::NotStarted { incarnation, .. } => {
                incarnation
            }
            Process::Running { incarnation, .. } => {
                let other = self.seen.unhealthy().find(|(name, _)| **name != member);
                if let Some((other, problem)) = other {
                    return self.wait(WaitReason::Unhealthy {
                        member: other.clone(),
                        problem,
                    });
                }
                if self.seen.etcd.leader() == Some(&member)
                    && let Some(to) = self.successor(&member, |_| true)
                {
                    return Step::Act(Act::MoveLeader { from: member, to });
                }
                incarnation
            }
        };
        self.record.touched = true;
        if let Some(current) = &mut self.record.current {
            current.since = self.now;
        }
        Step::Act(Act::Restart {
            member,
            incarnation,
        })
    }

    /// Verifies that the healthy member accepts a write and has the same hash as the other members.
    fn verify_replacement(&mut self, replacement: Replacement) -> Option<Step> {
        let member = replacement.member.clone();
        let hashes = match &self.seen.deep_reads {
            DeepReads::Member {
                name,
                write,
                hashes,
            } if *name == member && (*write == Answered::Known(()) || self.is_out_of_space()) => {
                Some(hashes)
            }
            DeepReads::Comparing(_) => None,
            DeepReads::Member { .. }
            | DeepReads::Nothing
            | DeepReads::Preflight(_)
            | DeepReads::Data(_) => {
                return Some(Step::Observe(Needs::Member(member)));
            }
        };
        // The member has started, so one late response during a long comparison must not revert it.
        self.record.begun = None;
        let Some(hashes) = hashes else {
            return Some(self.observe(Needs::Member(member)));
        };
        // The comparison requires a response from every member, and a member that is down may need the new template first.
        if let Hashes::Unknown(_) = hashes
            && let Some(step) = self.restart_down_member()
        {
            return Some(step);
        }
        self.require_equal_hashes(hashes)
            .or_else(|| self.finish_replacement(replacement))
    }

    /// Ends a verified replacement. Halts if the member was reverted from a version that is still the target.
    fn finish_replacement(&mut self, replacement: Replacement) -> Option<Step> {
        self.record.current = None;
        let Replacement {
            member,
            from,
            to,
            failed,
            ..
        } = replacement;
        let Some(problem) = failed else {
            // If the target has changed in the meantime, the member restarts again in its turn.
            if self.seen.is_outdated(&member, &self.record.to) {
                self.record.members.remove(&member);
            } else {
                self.record.members.insert(member, MemberPhase::Replaced);
                self.record.restarts = Restarts::default();
            }
            return None;
        };
        self.record
            .members
            .insert(member.clone(), MemberPhase::PutBack);
        if problem == MemberProblem::TargetChanged || self.record.to.version != to.version {
            return None;
        }
        Some(self.halt(Halt::PutBack {
            member,
            version: to.version,
            back: from.version,
            problem,
        }))
    }
}
