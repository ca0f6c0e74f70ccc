//! Selects the next member to restart. Members restart one at a time: a member that serves no client first, then the
//! followers, then the leader.

use super::{
    Act, MemberPhase, MemberProblem, Phase, Replacement, Round, Startup, Step, WaitReason,
};
use crate::etcd::cluster::{AlarmKind, Answered, Process};
use crate::etcd::member::MemberName;
use crate::etcd::version::Direction;

impl Round<'_> {
    /// In a same-version update, restarts an outdated member that serves no client. The new spec may be the fix for
    /// that member, and no preflight can pass while it is down.
    pub(super) fn restart_broken_member(&mut self) -> Option<Step> {
        let is_corrupt = self.seen.etcd.has_alarm(AlarmKind::Corrupt);
        if self.record.direction() != Direction::Same || self.want.policy.paused || is_corrupt {
            return None;
        }
        let can_restart = |(member, problem): &(&MemberName, MemberProblem)| {
            self.can_restart_unhealthy(member, problem)
        };
        let (member, _) = self.seen.unhealthy().find(can_restart)?;
        self.record.phase = Phase::Rolling;
        self.update_template()
            .or_else(|| self.start_replacement(member))
    }

    /// Whether an unhealthy member is outdated and can restart without risk to the quorum.
    ///
    /// A member that does not respond or is not ready may still vote, so all other members must be healthy. A
    /// same-version update has two exceptions: a member that crash-loops or has not started certainly does not vote,
    /// and a single-member cluster has no quorum to protect.
    pub(super) fn can_restart_unhealthy(
        &self,
        member: &MemberName,
        problem: &MemberProblem,
    ) -> bool {
        let is_down = match problem {
            MemberProblem::Failing { .. } | MemberProblem::NotStarted(_) => true,
            MemberProblem::Silent(_) | MemberProblem::NotReady(_) => false,
            MemberProblem::Absent
            | MemberProblem::Learner
            | MemberProblem::NotListed
            | MemberProblem::NoLeader
            | MemberProblem::Behind(_)
            | MemberProblem::OtherVersion(_)
            | MemberProblem::NoWrites(_)
            | MemberProblem::TargetChanged => return false,
        };
        let is_single = self.seen.processes.len() == 1;
        let is_safe = match self.record.direction() {
            Direction::Upgrade => false,
            Direction::Downgrade => {
                self.record.continues_unfinished_attempt()
                    && self.are_others_healthy()
                    && self.is_storage_migrated()
            }
            Direction::Same => is_down || is_single || self.are_others_healthy(),
        };
        is_safe && self.seen.is_outdated(member, &self.record.to)
    }

    /// Whether the member list has the expected size, the cluster has a leader, and at most one member is unhealthy.
    fn are_others_healthy(&self) -> bool {
        let is_list_complete = match &self.seen.etcd.membership {
            Answered::Known(list) => list.len() == self.seen.processes.len(),
            Answered::Unknown(_) => false,
        };
        is_list_complete && self.seen.etcd.leader().is_some() && self.seen.unhealthy().count() <= 1
    }

    /// Applies `pause_after` and `hold_last`. Both exist to delay the change of the cluster version, so a same-version
    /// update ignores them.
    pub(super) fn wait_if_held(&mut self) -> Option<Step> {
        self.record.phase = Phase::Rolling;
        if self.record.direction() == Direction::Same {
            return None;
        }
        let members = self.seen.processes.len();
        let replaced = members - self.members_on_other_version().count();
        let limit = self.want.policy.pause_after;
        if limit.is_some_and(|limit| replaced >= limit) {
            return Some(self.wait(WaitReason::PausedAfter { replaced, members }));
        }
        let member = self.held_member()?.clone();
        if self.restart_candidates().next().is_some() {
            return None;
        }
        Some(self.wait(WaitReason::HeldLast { member }))
    }

    pub(super) fn members_on_other_version(&self) -> impl Iterator<Item = &MemberName> {
        let target = &self.record.to;
        self.seen
            .outdated(target)
            .filter(|(_, version)| *version != target.version)
            .map(|(name, _)| name)
    }

    /// Returns the last member on the old version if `hold_last` is set. A rollback holds no member, because the
    /// purpose of the hold is a simple rollback.
    fn held_member(&self) -> Option<&MemberName> {
        if self.record.direction() != Direction::Upgrade {
            return None;
        }
        let mut others = self.members_on_other_version();
        let last = others.next().filter(|_| self.want.policy.hold_last)?;
        others.next().is_none().then_some(last)
    }

    /// Returns the outdated members that are not held.
    fn restart_candidates(&self) -> impl Iterator<Item = &MemberName> {
        let held = self.held_member();
        self.seen
            .outdated(&self.record.to)
            .map(|(name, _)| name)
            .filter(move |name| Some(*name) != held)
    }

    /// Sets the template to the target, so that a restarted member returns updated.
    pub(super) fn update_template(&mut self) -> Option<Step> {
        let target = &self.record.to;
        (self.seen.template != *target).then_some(Step::Act(Act::SetTemplate(target.version)))
    }

    /// Waits for the platform's preparations, which shorten a member's downtime.
    pub(super) fn await_preparation(&mut self) -> Option<Step> {
        let what = self.seen.preparing.clone()?;
        Some(self.wait(WaitReason::Preparing(what)))
    }

    /// Restarts the outdated followers in descending name order.
    pub(super) fn restart_follower(&mut self) -> Option<Step> {
        let leader = self.seen.etcd.leader();
        let follower = self
            .restart_candidates()
            .filter(|name| leader != Some(name));
        let follower = follower.last()?.clone();
        self.start_replacement(&follower)
    }

    /// Transfers leadership to an updated member, after which the former leader restarts as a follower. The leader of a
    /// single-member cluster restarts directly.
    pub(super) fn restart_leader(&mut self) -> Option<Step> {
        let leader = self.restart_candidates().next()?.clone();
        if self.seen.processes.len() == 1 {
            return self.start_replacement(&leader);
        }
        let is_updated = |name: &MemberName| !self.seen.is_outdated(name, &self.record.to);
        Some(match self.successor(&leader, is_updated) {
            Some(to) => Step::Act(Act::MoveLeader { from: leader, to }),
            None => self.wait(WaitReason::NoSuccessor),
        })
    }

    /// Returns the last eligible member in name order, which was updated first. All candidates are healthy, and a
    /// choice by raft index would change with every observation.
    pub(super) fn successor(
        &self,
        leader: &MemberName,
        is_eligible: impl Fn(&MemberName) -> bool,
    ) -> Option<MemberName> {
        let others = self.seen.etcd.answers().map(|(name, _)| name);
        let candidates = others.filter(|name| *name != leader && is_eligible(name));
        candidates.last().cloned()
    }

    /// Records the member as the current replacement and restarts it. Returns `None` if the member has no process.
    pub(super) fn start_replacement(&mut self, member: &MemberName) -> Option<Step> {
        let (Process::Running {
            incarnation,
            member_template,
        }
        | Process::NotStarted {
            incarnation,
            member_template,
            ..
        }
        | Process::Failing {
            incarnation,
            member_template,
            ..
        }) = &self.seen.processes[member]
        else {
            return None;
        };
        if matches!(
            self.seen.problem(member),
            Some(MemberProblem::Silent(_) | MemberProblem::NotReady(_))
        ) {
            self.record.note_due_restart(member, *incarnation, self.now);
        }
        let size = self
            .seen
            .etcd
            .database_bytes()
            .or(self.record.startup.database_bytes);
        self.record.startup = Startup {
            database_bytes: size.filter(|_| self.seen.processes.len() == 1),
            applied: None,
        };
        self.record.touched = true;
        self.record
            .members
            .insert(member.clone(), MemberPhase::Replacing);
        self.record.current = Some(Replacement {
            member: member.clone(),
            from: member_template.clone(),
            to: self.record.to.clone(),
            since: self.now,
            failed: None,
        });
        Some(Step::Act(Act::Restart {
            member: member.clone(),
            incarnation: *incarnation,
        }))
    }
}
