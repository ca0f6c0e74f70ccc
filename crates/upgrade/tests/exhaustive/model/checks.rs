//! The safety invariants. Each check returns a description of the violation.

use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{Act, DesiredState, Halt, MemberProblem, Record, Step};

use super::cluster::{Cluster, Image, Member, SnapshotPhase, State, number};
use super::{ModelState, PAST};

impl ModelState {
    /// Checks that a restart is safe. `is_repeat` is set if the member has already restarted and was not verified
    /// since.
    pub(super) fn check_restart(
        &self,
        m: usize,
        incarnation: u64,
        is_repeat: bool,
        want: &DesiredState,
    ) -> Result<(), String> {
        let Self {
            cluster,
            record,
            audit,
            ..
        } = self;
        let violation = |reason: &str| Err(format!("restart of m{m}: {reason}"));
        let member = &cluster.members[m];
        let others = cluster.up_count() - usize::from(cluster.is_up(m));
        let is_single = cluster.members.len() == 1;
        let is_reverting = self.is_reverting();
        // The process has never served a client.
        let failing = matches!(member.state, State::Failing | State::Waiting);
        let keeps_version = record.direction() == Direction::Same;
        if member.incarnation != incarnation {
            return violation("the incarnation has changed");
        }
        if !is_single && !failing && others < cluster.quorum() {
            return violation("the cluster would lose quorum");
        }
        let is_other_disrupted =
            (0..cluster.members.len()).any(|other| other != m && audit.disrupted[other]);
        let restores_quorum = keeps_version && failing && cluster.leader.is_none();
        if is_other_disrupted && !restores_quorum {
            return violation("two members would be disrupted at once");
        }
        if self.strands_others(m) && !is_reverting && !is_repeat {
            return violation("two of the other members cannot reach each other");
        }
        if !is_single && cluster.leader == Some(m) && !self.ignores_broken_link() {
            return violation("the member is the leader");
        }
        // A member that is down gets the current spec even if its version is not the target.
        let stays = is_repeat && member.pod.version == cluster.template.version;
        if cluster.template != self.target && !is_reverting && !stays {
            return violation("the member would not return on the target");
        }
        if cluster.template.template != self.target.template {
            return violation("the member would return with an outdated template");
        }
        if cluster.up_count() > 0 && !cluster.can_read(m, cluster.template.version) {
            return violation("the member could not read its data");
        }
        if member.pod == cluster.template {
            return violation("the member already has the template");
        }
        if self.paused && !is_reverting && !is_repeat {
            return violation("the attempt is paused");
        }
        let changes_version = member.pod.version != cluster.template.version;
        let is_upgrade =
            changes_version && cluster.template.version == cluster.versions.new && !is_reverting;
        let has_snapshot = cluster.snapshot == SnapshotPhase::Verified
            && cluster
                .snapshot_name
                .starts_with(&format!("upgrade-{}-", record.attempt));
        if is_upgrade && want.snapshot && !has_snapshot {
            return violation("no verified snapshot of this attempt");
        }
        let requires_equal_data = is_upgrade || (keeps_version && cluster.is_up(m) && !is_repeat);
        if audit.began_diverged && requires_equal_data {
            return violation("the members' data differs");
        }
        if cluster.alarm && is_upgrade && !self.may_raise_quota(m) {
            return violation("an alarm is active");
        }
        if !audit.faults && audit.restarts[m] > 0 {
            return violation("repeated without a fault");
        }
        self.check_policy(m, want)
    }

    /// A rollback that has waited for a broken link continues, and transfers no leadership.
    fn ignores_broken_link(&self) -> bool {
        self.cluster.disconnected_members().is_some()
            && self.record.direction() == Direction::Downgrade
            && self.record.links_awaited == Some(PAST)
    }

    fn strands_others(&self, m: usize) -> bool {
        let ends = self.cluster.disconnected_members();
        let are_others_disconnected = ends.is_some_and(|ends| !ends.contains(&m));
        are_others_disconnected && self.cluster.is_up(m) && !self.ignores_broken_link()
    }

    /// In a half-finished upgrade, a changed spec can reach a member only together with the new version.
    fn may_raise_quota(&self, m: usize) -> bool {
        let (members, template) = (&self.cluster.members, self.cluster.template);
        members[m].pod.template != template.template
            && members.iter().any(|it| it.pod.version == template.version)
    }

    /// Checks `hold_last` and `pause_after`, which apply only to version changes.
    fn check_policy(&self, m: usize, want: &DesiredState) -> Result<(), String> {
        let violation = |reason: &str| Err(format!("restart of m{m}: {reason}"));
        let member = &self.cluster.members[m];
        if self.is_reverting() || member.pod.version == self.cluster.template.version {
            return Ok(());
        }
        let remaining = self.members_on_other_version().count();
        let updated = self.cluster.members.len() - remaining;
        let is_upgrade = member.pod.version < self.cluster.template.version;
        if want.policy.hold_last && is_upgrade && remaining == 1 && member.state == State::Up {
            return violation("the last member is held");
        }
        let limit = want.policy.pause_after;
        if limit.is_some_and(|limit| updated >= limit) && !self.audit.faults {
            return violation("`pause_after` is exceeded");
        }
        Ok(())
    }

    fn members_on_other_version(&self) -> impl Iterator<Item = &Member> {
        let members = self.cluster.members.iter();
        members.filter(|member| member.pod.version != self.target.version)
    }

    pub(super) fn check_leader_transfer(
        &self,
        from: usize,
        to: usize,
        want: &DesiredState,
    ) -> Result<(), String> {
        let cluster = &self.cluster;
        let violation = |reason: &str| Err(format!("leadership from m{from} to m{to}: {reason}"));
        if cluster.leader != Some(from) {
            return violation("the source is not the leader");
        }
        if !cluster.is_up(to) {
            return violation("the successor is down");
        }
        if self.is_reverting() {
            return Ok(());
        }
        if cluster.disconnected_members().is_some() {
            return violation("two members cannot reach each other");
        }
        if cluster.members[to].pod != self.target {
            return violation("the successor is not on the target");
        }
        let others = self.members_on_other_version().count();
        let held = |member: &Member| {
            let last = others == 1 && member.pod.version < self.target.version;
            want.policy.hold_last && last
        };
        let outdated = cluster.members.iter().filter(|m| m.pod != self.target);
        if outdated.filter(|member| !held(member)).count() != 1 {
            return violation("a follower is still outdated");
        }
        if self.audit.leader_transfers > self.audit.leader_faults {
            return violation("repeated without a leader change");
        }
        Ok(())
    }

    pub(super) fn check_snapshots(&self, want: &DesiredState) -> Result<(), String> {
        let is_upgrade =
            self.targets_new_version() && self.members_on_other_version().next().is_some();
        if !want.snapshot || !is_upgrade {
            return Err("a snapshot is taken although none is required".to_owned());
        }
        if self.audit.snapshots > 1 + self.audit.snapshot_faults {
            return Err("a snapshot is repeated without a fault".to_owned());
        }
        if self.record.snapshot.failures >= 3 {
            return Err("three snapshots have failed".to_owned());
        }
        Ok(())
    }

    /// Checks that no member or snapshot counts as failed without a fault or an elapsed timeout.
    pub(super) fn check_timeouts(&self, next: &Record) -> Result<(), String> {
        if !self.slow {
            return Ok(());
        }
        let failed_member = |record: &Record| {
            let current = record.current.as_ref()?;
            let problem = current.failed.as_ref()?;
            (*problem != MemberProblem::TargetChanged).then(|| current.member.clone())
        };
        let halted = match &next.halt {
            Some(Halt::StaysDown { member, .. }) if self.record.halt.is_none() => Some(member),
            Some(_) | None => None,
        };
        let newly_failed =
            failed_member(next).filter(|it| failed_member(&self.record).as_ref() != Some(it));
        if let Some(member) = newly_failed.as_ref().or(halted) {
            let m = number(member);
            if self.cluster.members[m].state != State::Failing && !self.audit.timed_out[m] {
                return Err(format!("{member} counts as failed before its timeout"));
            }
        }
        let failed = next.snapshot.failures > self.record.snapshot.failures;
        let has_fault = [
            SnapshotPhase::Failed,
            SnapshotPhase::Damaged,
            SnapshotPhase::TooOld,
        ]
        .contains(&self.cluster.snapshot);
        if failed && !has_fault && !self.audit.snapshot_timed_out {
            return Err("a snapshot counts as failed before its timeout".to_owned());
        }
        Ok(())
    }

    /// Any pod can be evicted, and returns on the template's version.
    pub(super) fn check_template(&self, version: Version) -> Result<(), String> {
        let cluster = &self.cluster;
        let mut members = 0..cluster.members.len();
        // Without a responding member, the engine cannot know the data format.
        if cluster.up_count() > 0 && members.any(|m| !cluster.can_read(m, version)) {
            return Err(format!("a new pod on {version} could not read its data"));
        }
        if version == cluster.versions.new && cluster.image != Image::Accepted {
            return Err("the template gets an image that the check has not accepted".to_owned());
        }
        Ok(())
    }

    /// While an upgrade is refused, paused or held, no eviction may upgrade a member.
    pub(super) fn check_stopped(&self, step: &Step) -> Result<(), String> {
        let is_stopped = matches!(step, Step::Refuse(_))
            || matches!(step, Step::Wait(wait) if wait.why.is_requested_pause());
        let cluster = &self.cluster;
        let would_upgrade =
            |it: &Member| it.state == State::Up && it.pod.version < cluster.template.version;
        if is_stopped && cluster.members.iter().any(would_upgrade) {
            return Err(format!("{step}, but an eviction would upgrade a member"));
        }
        Ok(())
    }

    /// Whether the action only returns a second crash-looping member to the old version, which the template has.
    /// That is what an eviction would do, and it is allowed during a revert's halt too.
    pub(super) fn reverts_failed_member(&self, act: &Act) -> bool {
        let cluster = &self.cluster;
        let old = cluster.versions.old;
        let current = self.record.current.as_ref().map(|it| &it.member);
        let is_revert = |it: &Halt| matches!(it, Halt::PutBack { .. } | Halt::PutBackFailed { .. });
        if cluster.template.version != old || !self.record.halt.as_ref().is_none_or(is_revert) {
            return false;
        }
        let Act::Restart {
            member,
            incarnation,
        } = act
        else {
            return *act == Act::SetTemplate(old);
        };
        let it = &cluster.members[number(member)];
        current != Some(member)
            && (it.state, it.incarnation) == (State::Failing, *incarnation)
            && it.pod.version != old
            && (cluster.up_count() == 0 || cluster.can_read(number(member), old))
    }

    pub(super) fn check_done(&self) -> Result<(), String> {
        let Cluster {
            members, template, ..
        } = &self.cluster;
        if *template != self.target || members.iter().any(|member| member.pod != self.target) {
            return Err("the engine reports completion before the target is reached".to_owned());
        }
        Ok(())
    }
}
