//! When a new attempt starts, and what it inherits from the previous one.

use super::{Phase, Round};
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::{Direction, Version};

/// Why a new attempt starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    TargetChanged,
    /// A member has left the target without the engine, for example through a manual image change.
    MemberDrifted,
    HaltAcknowledged,
}

impl Round<'_> {
    /// Starts a new attempt if one is due.
    pub(super) fn start_attempt_if_due(&mut self) {
        let outdated = self.outdated_template();
        match self.trigger(outdated.as_ref()) {
            Some(trigger) => self.start_attempt(trigger, outdated),
            None => self.accept_early_member(),
        }
    }

    fn trigger(&self, outdated: Option<&MemberTemplate>) -> Option<Trigger> {
        if self.has_target_changed() {
            Some(Trigger::TargetChanged)
        } else if outdated.is_some_and(|it| self.is_drift(it)) {
            Some(Trigger::MemberDrifted)
        } else if self.record.is_acknowledged(self.desired.acknowledged) {
            Some(Trigger::HaltAcknowledged)
        } else {
            None
        }
    }

    /// During a halt that a spec change cannot fix, only another version counts as a change.
    fn has_target_changed(&self) -> bool {
        let (target, last) = (&self.desired.target, &self.record.to);
        match &self.record.halt {
            Some(halt) if !halt.ends_on_spec_change() => target.version != last.version,
            Some(_) | None => target != last,
        }
    }

    /// Whether the current attempt does not explain this outdated member. A member that was unreachable when a
    /// same-version update started can turn out to run another version.
    fn is_drift(&self, outdated: &MemberTemplate) -> bool {
        let keeps_version =
            self.record.halt.is_none() && self.record.direction() == Direction::Same;
        self.record.phase == Phase::Done
            || keeps_version && outdated.version != self.desired.target.version
    }

    fn start_attempt(&mut self, trigger: Trigger, outdated: Option<MemberTemplate>) {
        let target = &self.desired.target;
        let upgrades_a_member = outdated
            .as_ref()
            .is_some_and(|it| it.version < target.version);
        let previous = if *target == self.record.to {
            &self.record.from
        } else {
            &self.record.to
        };
        let from = outdated.unwrap_or_else(|| previous.clone());
        let versions = (from.version, target.version);
        // An evicted pod may have been recreated from the template of the previous attempt.
        self.record.touched |= self.observed.template.version == self.record.to.version;
        self.record = self.record.next_attempt(from, target.clone(), self.now);
        // A member on the target shows that the cluster tolerates both versions, so the preflight reports no skew.
        let may_be_mixed = trigger == Trigger::MemberDrifted || upgrades_a_member;
        if versions.0 != versions.1 && may_be_mixed && self.any_member_runs_target() {
            self.record.mixed = Some(versions);
        }
    }

    /// A member can reach the target before the first restart of an upgrade, through an eviction or a manual change.
    fn accept_early_member(&mut self) {
        let is_starting = !self.record.touched && self.record.direction() == Direction::Upgrade;
        if is_starting && self.any_member_runs_target() {
            self.record.mixed = Some((self.record.from.version, self.desired.target.version));
        }
    }

    /// Whether a member reports the target version.
    pub(super) fn any_member_runs_target(&self) -> bool {
        let version = self.desired.target.version;
        let mut answers = self.observed.etcd.answers();
        answers.any(|(_, status)| status.version == version)
    }

    /// The template of an outdated member. A member on another version takes precedence, because it determines the
    /// direction of the attempt.
    fn outdated_template(&self) -> Option<MemberTemplate> {
        let target = &self.desired.target;
        let differs = |(_, version): &(_, Version)| *version != target.version;
        let outdated = || self.observed.outdated(target);
        let (name, version) = outdated().find(differs).or_else(|| outdated().next())?;
        let created_from = self.observed.processes[name].member_template();
        let template = created_from.unwrap_or(target).template.clone();
        Some(MemberTemplate { version, template })
    }
}
