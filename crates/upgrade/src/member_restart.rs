//! Tracks the member that restarted last, which must be verified before the attempt continues.
//!
//! A member that fails to start is reverted to its previous version; the other members keep theirs. If no revert is
//! possible, the attempt halts. If the spec changes while the member is down, it restarts with the new template.
//!
//! To be verified, the member must respond, vote, catch up, accept a write that another member can read, and have the
//! same hash as one other member.

mod failure;

use super::{
    Act, Halt, MemberPhase, MemberProblem, MemberRestart, Needs, Phase, Restarts, Round, Step,
    WaitReason,
};
use crate::etcd::cluster::{AlarmKind, Answered, DeepReads, Hashes, Process};
use crate::etcd::member::MemberName;
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::{Direction, requires_downgrade_job};

impl MemberRestart {
    pub(super) fn is_reverting(&self) -> bool {
        self.failed.is_some()
    }

    pub(super) fn changes_version(&self) -> bool {
        self.from.version != self.to.version
    }

    /// Whether the member moves to a minor version whose storage version the previous one cannot read.
    fn raises_storage_version(&self) -> bool {
        requires_downgrade_job(self.to.version.minor, self.from.version.minor)
    }

    fn lowers_storage_version(&self) -> bool {
        requires_downgrade_job(self.from.version.minor, self.to.version.minor)
    }
}

impl Round<'_> {
    /// Returns a step until the current member, if there is one, has been verified.
    pub(super) fn await_restart(&mut self) -> Option<Step> {
        let restart = self.record.current.clone()?;
        let Some(process) = self.observed.processes.get(&restart.member) else {
            // The member was removed by a scale-in.
            self.record.current = None;
            return None;
        };

        if let Some(actual) = process.member_template() {
            let expected = self.expected_template(&restart, process);

            if restart.is_reverting() && actual.version != expected.version {
                return self.continue_revert(restart, process);
            }

            let has_previous_template = *actual == restart.from && *actual != expected;
            if !restart.is_reverting() && has_previous_template {
                return self.await_shutdown(&restart, process);
            }
        }

        match self.restart_problem(&restart, process) {
            None => self.verify_restart(restart),
            Some(problem) => Some(self.handle_problem(restart, process, problem)),
        }
    }

    /// Handles a member that is to be reverted, but does not have its previous version yet.
    fn continue_revert(&mut self, restart: MemberRestart, process: &Process) -> Option<Step> {
        let is_healthy = self.observed.problem(&restart.member).is_none();
        if restart.failed == Some(MemberProblem::TargetChanged) && is_healthy {
            // The member has started after all, so it can wait for its turn in the rollback.
            self.record.current = None;
            return None;
        }

        Some(self.restart_again(restart, process))
    }

    /// Returns the template that the replaced member should have. The engine selects only the version; the rest always
    /// comes from the current spec. A member that has already returned on the current target stays there.
    fn expected_template(&self, restart: &MemberRestart, process: &Process) -> MemberTemplate {
        let target = &self.record.to;
        let has_returned_on_target =
            process.member_template() == Some(target) && *target != restart.from;

        let version = if restart.is_reverting() {
            restart.from.version
        } else if has_returned_on_target {
            target.version
        } else {
            restart.to.version
        };
        MemberTemplate {
            version,
            template: target.template.clone(),
        }
    }

    /// Handles a member that still has its previous template. If the member is healthy, the restart has not happened,
    /// and the later rules decide again.
    fn await_shutdown(&mut self, restart: &MemberRestart, process: &Process) -> Option<Step> {
        let member = &restart.member;
        let problem = self.observed.problem(member)?;

        let can_restart =
            !self.desired.policy.paused && self.can_restart_unhealthy(member, &problem);
        if can_restart && self.needs_restart_request(restart, process) {
            return self.restart_on_target(member);
        }

        if let Some(step) = self.restart_to_regain_quorum() {
            return Some(step);
        }

        if problem.is_down() {
            return Some(self.wait_for_health(member, problem));
        }
        Some(self.wait(WaitReason::GoingDown {
            member: member.clone(),
        }))
    }

    /// Whether an unhealthy member with its previous template is not simply shutting down.
    ///
    /// The engine may have crashed between recording the restart and requesting it. The request is therefore repeated if a
    /// shutdown does not explain the state of the process, or takes too long.
    ///
    /// The engine also decides a second time before each restart, and that decision must not mistake a hung member for a
    /// member that is shutting down. The record marks such a restart as due until it is requested.
    fn needs_restart_request(&self, restart: &MemberRestart, process: &Process) -> bool {
        let is_overdue = self.now.duration_since(restart.since) > self.desired.limits.wait;

        match process {
            Process::Failing { .. } | Process::NotStarted { .. } => true,
            Process::Running { incarnation, .. } => {
                is_overdue || self.record.is_restart_due(&restart.member, *incarnation)
            }
            Process::Absent => false,
        }
    }

    /// Returns the problem of a restarted member that is unhealthy, runs the wrong version or fails the probe write.
    fn restart_problem(&self, restart: &MemberRestart, process: &Process) -> Option<MemberProblem> {
        if let Some(problem) = self.observed.problem(&restart.member) {
            return Some(problem);
        }

        let reported = self.observed.reported_version(&restart.member)?;
        if process.version() != Some(reported) {
            return Some(MemberProblem::OtherVersion(reported));
        }

        if let DeepReads::Member { name, write, .. } = &self.observed.deep_reads
            && *name == restart.member
            && let Answered::Unknown(why) = write
            && !self.is_out_of_space()
        {
            return Some(MemberProblem::NoWrites(why.clone()));
        }
        None
    }

    /// Under NOSPACE every write fails, so a failed probe write is no evidence against the restarted member.
    fn is_out_of_space(&self) -> bool {
        self.observed.etcd.has_alarm(AlarmKind::NoSpace)
    }

    /// Restarts an outdated member that is down while the cluster has no leader. No restart can be verified without
    /// a quorum, and the new template may restore it.
    fn restart_to_regain_quorum(&mut self) -> Option<Step> {
        if self.observed.etcd.leader().is_some() {
            return None;
        }
        self.restart_down_member()
    }

    /// In a same-version update, restarts an outdated member that crash-loops or has not started. The restart in
    /// progress stays unverified until the final comparison, which covers all members.
    ///
    /// A CORRUPT alarm does not prevent this, because the comparison that identifies the corrupt member needs every member.
    fn restart_down_member(&mut self) -> Option<Step> {
        if self.record.direction() != Direction::Same || self.desired.policy.paused {
            return None;
        }

        let (member, _) = self.observed.unhealthy().find(|(member, problem)| {
            problem.is_down() && self.can_restart_unhealthy(member, problem)
        })?;
        self.restart_on_target(member)
    }

    /// Restarts the current member again, to revert it or to apply a changed template. A member that is down can
    /// restart at any time.
    fn restart_again(&mut self, restart: MemberRestart, process: &Process) -> Step {
        let expected = self.expected_template(&restart, process);
        self.record.phase = if restart.is_reverting() {
            Phase::PuttingBack
        } else {
            Phase::Rolling
        };

        let version = expected.version;
        if self.observed.template != expected {
            return Step::Act(Act::SetTemplate(version));
        }

        let member = restart.member;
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
                if let Some(step) = self.prepare_to_stop(&member) {
                    return step;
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

    /// Returns a step until a running member can stop. It may be part of the quorum, so all other members must be healthy.
    /// A leader first transfers leadership to another member, which need not be updated.
    fn prepare_to_stop(&self, member: &MemberName) -> Option<Step> {
        let unhealthy_peer = self.observed.unhealthy().find(|(name, _)| *name != member);
        if let Some((peer, problem)) = unhealthy_peer {
            return Some(self.wait_for_health(peer, problem));
        }

        if self.observed.etcd.leader() != Some(member) {
            return None;
        }
        let successor = self.successor(member, |_| true)?;
        Some(Step::Act(Act::MoveLeader {
            from: member.clone(),
            to: successor,
        }))
    }

    /// Verifies that the healthy member accepts a write and has the same hash as the other members.
    fn verify_restart(&mut self, restart: MemberRestart) -> Option<Step> {
        let member = restart.member.clone();
        let hashes = match &self.observed.deep_reads {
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
            .or_else(|| self.finish_restart(restart))
    }

    /// Ends a verified restart. Halts if the member was reverted from a version that is still the target.
    fn finish_restart(&mut self, restart: MemberRestart) -> Option<Step> {
        self.record.current = None;
        // The member may have a new address, so the wait for its links starts again.
        self.record.links_awaited = None;

        let MemberRestart {
            member,
            from,
            to,
            failed,
            ..
        } = restart;

        let Some(problem) = failed else {
            // If the target has changed in the meantime, the member restarts again in its turn.
            if self.observed.is_outdated(&member, &self.record.to) {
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
