//! Selects the next member to restart.
//!
//! # Invariant
//!
//! A member that may be part of the quorum restarts only while all other members are healthy. A restart recreates the
//! process from the template, and keeps the member's data.
//!
//! A member that the platform reports as down may restart sooner. Such a member does not vote, or else only its sidecar
//! fails, which the operator reports only while all members vote.
//!
//! The invariant holds because of the order of `Round::RULES`. A member is recorded as the *current member* before its
//! restart is requested, and `member_restart` blocks the later rules until that member is verified. `preconditions` then requires a
//! complete member list, healthy members and a leader before a follower or the leader is selected. An unhealthy member
//! cannot pass those checks, so `can_restart_unhealthy` decides whether its restart is safe.
//!
//! `restart_down_member` and two rules in `evictions` can restart a member before the current member is verified, but
//! only a member that is down or cannot join the cluster.
//!
//! # Order
//!
//! 1. An outdated member that serves no client, if `can_restart_unhealthy` allows it. It never does during an upgrade.
//! 2. The outdated followers, in descending name order. A follower at the end of a broken link comes first, because only
//!    the links between the other members matter for its restart (see `connectivity`).
//! 3. The leader, after it has transferred leadership to an updated member, so that clients do not wait for an election
//!    timeout and leadership moves only once.
//!
//! # Races
//!
//! Another member can fail, or leadership can move, after the observation. The engine therefore observes again before a
//! restart, and acts only if that leads to the same step.
//!
//! The engine can crash between recording a restart and requesting it. If the member is still healthy on its previous
//! template, the later rules check the cluster and select a member again.
//!
//! Kubernetes can recreate the selected member before the request arrives. A restart names the *incarnation*, which
//! identifies the observed process, so the request does not stop the new process.

use std::cmp::Reverse;

use super::{
    Act, MemberPhase, MemberProblem, MemberRestart, Phase, Round, Startup, Step, WaitReason,
};
use crate::etcd::cluster::{AlarmKind, Answered, Process};
use crate::etcd::member::MemberName;
use crate::etcd::version::Direction;

impl Round<'_> {
    /// In a same-version update, restarts an outdated member that serves no client. The new spec may be the fix for
    /// that member, and no preflight can pass while it is down.
    pub(super) fn restart_broken_member(&mut self) -> Option<Step> {
        let is_corrupt = self.observed.etcd.has_alarm(AlarmKind::Corrupt);
        if self.record.direction() != Direction::Same || self.desired.policy.paused || is_corrupt {
            return None;
        }

        let (member, _) = self
            .observed
            .unhealthy()
            .find(|(member, problem)| self.can_restart_unhealthy(member, problem))?;

        self.record.phase = Phase::Rolling;
        self.restart_on_target(member)
    }

    /// Whether an unhealthy member is outdated and can restart without risk to the quorum.
    ///
    /// A member that does not respond or is not ready may still vote, so all other members must be healthy. A running
    /// member with any other problem, such as lag or a missing leader, does not qualify.
    pub(super) fn can_restart_unhealthy(
        &self,
        member: &MemberName,
        problem: &MemberProblem,
    ) -> bool {
        let restart_may_help = problem.is_down() || problem.is_unresponsive();
        if !restart_may_help || !self.observed.is_outdated(member, &self.record.to) {
            return false;
        }

        match self.record.direction() {
            // Only a healthy cluster is upgraded.
            Direction::Upgrade => false,
            // The unfinished upgrade may be what has broken the member, so its rollback cannot wait for a recovery.
            Direction::Downgrade => {
                self.record.continues_unfinished_attempt()
                    && self.are_others_healthy()
                    && self.is_storage_migrated()
            }
            // The quorum does not depend on a member that is down, and a single-member cluster has no quorum to protect.
            Direction::Same => {
                problem.is_down() || self.is_single_member() || self.are_others_healthy()
            }
        }
    }

    fn is_single_member(&self) -> bool {
        self.observed.processes.len() == 1
    }

    /// Whether the member list has the expected size, the cluster has a leader, and at most one member is unhealthy.
    fn are_others_healthy(&self) -> bool {
        let is_list_complete = match &self.observed.etcd.membership {
            Answered::Known(list) => list.len() == self.observed.processes.len(),
            Answered::Unknown(_) => false,
        };

        is_list_complete
            && self.observed.etcd.leader().is_some()
            && self.observed.unhealthy().count() <= 1
    }

    /// Applies `pause_after` and `hold_last`. Both exist to delay the change of the cluster version, so a same-version
    /// update ignores them.
    pub(super) fn wait_if_held(&mut self) -> Option<Step> {
        self.record.phase = Phase::Rolling;
        if self.record.direction() == Direction::Same {
            return None;
        }

        let members = self.observed.processes.len();
        let replaced = members - self.members_on_other_version().count();
        let limit = self.desired.policy.pause_after;
        if limit.is_some_and(|limit| replaced >= limit) {
            return Some(self.wait(WaitReason::PausedAfter { replaced, members }));
        }

        // The other members may still need a changed spec, so the hold waits only once they are all updated.
        let member = self.held_member()?.clone();
        if self.restart_candidates().next().is_some() {
            return None;
        }
        Some(self.wait(WaitReason::HeldLast { member }))
    }

    pub(super) fn members_on_other_version(&self) -> impl Iterator<Item = &MemberName> {
        let target = &self.record.to;
        self.observed
            .outdated(target)
            .filter(|(_, version)| *version != target.version)
            .map(|(name, _)| name)
    }

    /// Returns the last member on the old version if `hold_last` is set. A rollback holds no member, because the
    /// purpose of the hold is a simple rollback.
    fn held_member(&self) -> Option<&MemberName> {
        if !self.desired.policy.hold_last || self.record.direction() != Direction::Upgrade {
            return None;
        }

        let mut on_old_version = self.members_on_other_version();
        let member = on_old_version.next()?;
        let is_last = on_old_version.next().is_none();
        is_last.then_some(member)
    }

    /// Returns the outdated members that are not held, in name order.
    fn restart_candidates(&self) -> impl Iterator<Item = &MemberName> {
        let held = self.held_member();
        self.observed
            .outdated(&self.record.to)
            .map(|(name, _)| name)
            .filter(move |name| Some(*name) != held)
    }

    /// Sets the template to the target, so that a restarted member returns updated.
    pub(super) fn update_template(&mut self) -> Option<Step> {
        let target = &self.record.to;
        (self.observed.template != *target).then_some(Step::Act(Act::SetTemplate(target.version)))
    }

    /// Waits for the platform's preparations, which shorten a member's downtime.
    pub(super) fn await_preparation(&mut self) -> Option<Step> {
        let what = self.observed.preparing.clone()?;
        Some(self.wait(WaitReason::Preparing(what)))
    }

    /// Restarts the outdated follower without which the others are connected best, or else the last in name order.
    pub(super) fn restart_follower(&mut self) -> Option<Step> {
        let leader = self.observed.etcd.leader();
        let follower = self
            .restart_candidates()
            .filter(|name| leader != Some(name))
            .max_by_key(|name| Reverse(self.worst_link_without(name).map(|link| link.state)))?
            .clone();

        self.worst_link_without(&follower)
            .and_then(|link| self.await_link(link))
            .or_else(|| self.start_restart(&follower))
    }

    /// Transfers leadership to an updated member, after which the former leader restarts as a follower. The leader of a
    /// single-member cluster restarts directly.
    pub(super) fn restart_leader(&mut self) -> Option<Step> {
        // `restart_follower` has found no candidate, so only the leader can be left.
        let leader = self.restart_candidates().next()?.clone();
        if self.is_single_member() {
            return self.start_restart(&leader);
        }

        if let Some(link) = self.worst_link() {
            let is_down = link.is_down();
            if let Some(wait) = self.await_link(link) {
                return Some(wait);
            }

            // Only a repair gets here. A transfer could cut off a member, whose health would then block the repair.
            if is_down {
                return self.start_restart(&leader);
            }
        }

        let is_updated = |name: &MemberName| !self.observed.is_outdated(name, &self.record.to);
        Some(match self.successor(&leader, is_updated) {
            Some(to) => Step::Act(Act::MoveLeader { from: leader, to }),
            None => self.wait(WaitReason::NoSuccessor),
        })
    }

    /// Returns the last eligible member in name order, which was updated first. All candidates are healthy, and a
    /// choice by raft index would change with every observation. A diverged member would yield leadership again.
    pub(super) fn successor(
        &self,
        leader: &MemberName,
        is_eligible: impl Fn(&MemberName) -> bool,
    ) -> Option<MemberName> {
        let others = self.observed.etcd.answers().map(|(name, _)| name);
        let candidates = others
            .filter(|name| *name != leader && is_eligible(name))
            .filter(|name| !self.observed.diverged.contains(*name));
        candidates.last().cloned()
    }

    /// Restarts a member ahead of its turn. If the template is not the target yet, this step sets the template, and a later
    /// decision restarts the member.
    pub(super) fn restart_on_target(&mut self, member: &MemberName) -> Option<Step> {
        self.update_template()
            .or_else(|| self.start_restart(member))
    }

    /// Makes the member the current member, and restarts it. Returns `None` if the member has no process.
    fn start_restart(&mut self, member: &MemberName) -> Option<Step> {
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
        }) = &self.observed.processes[member]
        else {
            return None;
        };

        // Without this note, `await_shutdown` would mistake the hung member for a member that is shutting down.
        if self
            .observed
            .problem(member)
            .is_some_and(|problem| problem.is_unresponsive())
        {
            self.record.note_due_restart(member, *incarnation, self.now);
        }

        // The start timeout depends on the database size, which no peer can report while a single member restarts.
        let database_bytes = if self.is_single_member() {
            self.known_database_bytes()
        } else {
            None
        };
        self.record.startup = Startup {
            database_bytes,
            applied: None,
        };

        self.record.touched = true;
        self.record
            .members
            .insert(member.clone(), MemberPhase::Replacing);
        self.record.current = Some(MemberRestart {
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
