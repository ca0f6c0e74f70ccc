//! What must never happen.

use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{Act, DesiredState, Halt, MemberProblem, Record, Step};

use super::ModelState;
use super::cluster::{Cluster, Image, Member, Snap, State, number};

impl ModelState {
    /// The safety of a restart: `again` if it is being replaced, has not been seen well since, and goes
    /// once more.
    pub(super) fn check_restart(
        &self,
        m: usize,
        incarnation: u64,
        again: bool,
        want: &DesiredState,
    ) -> Result<(), String> {
        let Self {
            cluster,
            record,
            audit,
            ..
        } = self;
        let broken = |promise: &str| Err(format!("restart of m{m}: {promise}"));
        let member = &cluster.members[m];
        let others = cluster.ups() - usize::from(cluster.up(m));
        let alone = cluster.members.len() == 1;
        let putting_back = self.putting_back();
        // It serves nobody, and never did.
        let failing = matches!(member.state, State::Failing | State::Waiting);
        let same = record.direction() == Direction::Same;
        if member.incarnation != incarnation {
            return broken("it is another incarnation");
        }
        if !alone && !failing && others < cluster.quorum() {
            return broken("below quorum by our hand");
        }
        let two = (0..cluster.members.len()).any(|other| other != m && audit.disrupted[other]);
        let lost = same && failing && cluster.leader.is_none();
        if two && !lost {
            return broken("two disrupted at once");
        }
        if !alone && cluster.leader == Some(m) {
            return broken("it leads");
        }
        // One that is down gets the template of now whatever becomes of its release.
        let stays = again && member.kind.version == cluster.template.version;
        if cluster.template != self.target && !putting_back && !stays {
            return broken("it would come back as what nobody asks for");
        }
        if cluster.template.template != self.target.template {
            return broken("it would come back with an old template");
        }
        if cluster.ups() > 0 && !cluster.can_read(m, cluster.template.version) {
            return broken("it could not read its data");
        }
        if member.kind == cluster.template {
            return broken("it is there already");
        }
        if self.paused && !putting_back && !again {
            return broken("it is paused");
        }
        let crosses = member.kind.version != cluster.template.version;
        let up = crosses && cluster.template.version == cluster.releases.new && !putting_back;
        let good = cluster.snapshot == Snap::Verified
            && cluster
                .snapshot_name
                .starts_with(&format!("upgrade-{}-", record.attempt));
        if up && want.snapshot && !good {
            return broken("no verified snapshot of this attempt");
        }
        let checked = up || (same && cluster.up(m) && !again);
        if audit.began_diverged && checked {
            return broken("the members differ");
        }
        if cluster.alarm && up {
            return broken("an alarm is raised");
        }
        if !audit.faults && audit.restarts[m] > 0 {
            return broken("a second time");
        }
        self.check_policy(m, want)
    }

    /// What a person wants to look at first: only ever a change of the release.
    fn check_policy(&self, m: usize, want: &DesiredState) -> Result<(), String> {
        let broken = |promise: &str| Err(format!("restart of m{m}: {promise}"));
        let member = &self.cluster.members[m];
        if self.putting_back() || member.kind.version == self.cluster.template.version {
            return Ok(());
        }
        let remaining = self.on_another_release().count();
        let arrived = self.cluster.members.len() - remaining;
        let goes_up = member.kind.version < self.cluster.template.version;
        if want.policy.hold_last && goes_up && remaining == 1 && member.state == State::Up {
            return broken("the last one is held");
        }
        let limit = want.policy.pause_after;
        if limit.is_some_and(|limit| arrived >= limit) && !self.audit.faults {
            return broken("it is paused after fewer");
        }
        Ok(())
    }

    fn on_another_release(&self) -> impl Iterator<Item = &Member> {
        let members = self.cluster.members.iter();
        members.filter(|member| member.kind.version != self.target.version)
    }

    pub(super) fn check_move(
        &self,
        from: usize,
        to: usize,
        want: &DesiredState,
    ) -> Result<(), String> {
        let cluster = &self.cluster;
        let broken = |promise: &str| Err(format!("leadership from m{from} to m{to}: {promise}"));
        if cluster.leader != Some(from) {
            return broken("it does not lead");
        }
        if !cluster.up(to) {
            return broken("the successor is down");
        }
        if self.putting_back() {
            return Ok(());
        }
        if cluster.members[to].kind != self.target {
            return broken("the successor is not on the target");
        }
        let others = self.on_another_release().count();
        let held = |member: &Member| {
            let last = others == 1 && member.kind.version < self.target.version;
            want.policy.hold_last && last
        };
        let off = cluster.members.iter().filter(|m| m.kind != self.target);
        if off.filter(|member| !held(member)).count() != 1 {
            return broken("followers go first");
        }
        if self.audit.moves > self.audit.leader_faults {
            return broken("a second time");
        }
        Ok(())
    }

    pub(super) fn check_snapshots(&self, want: &DesiredState) -> Result<(), String> {
        let up = self.goes_up() && self.on_another_release().next().is_some();
        if !want.snapshot || !up {
            return Err("takes a snapshot that nobody asked for".to_owned());
        }
        if self.audit.snapshots > 1 + self.audit.snapshot_faults {
            return Err("takes a snapshot again for no reason".to_owned());
        }
        if self.record.snapshot.failures >= 3 {
            return Err("three snapshots have failed".to_owned());
        }
        Ok(())
    }

    /// Nobody fails before it has begun, and had its time.
    pub(super) fn check_blame(&self, next: &Record) -> Result<(), String> {
        if !self.slow {
            return Ok(());
        }
        let blamed = |record: &Record| {
            let current = record.current.as_ref()?;
            let problem = current.failed.as_ref()?;
            (*problem != MemberProblem::TargetChanged).then(|| current.member.clone())
        };
        let halted = match &next.halt {
            Some(Halt::StaysDown { member, .. }) if self.record.halt.is_none() => Some(member),
            Some(_) | None => None,
        };
        let now = blamed(next).filter(|it| blamed(&self.record).as_ref() != Some(it));
        if let Some(member) = now.as_ref().or(halted) {
            let m = number(member);
            if self.cluster.members[m].state != State::Failing && !self.audit.had_time[m] {
                return Err(format!("{member} is blamed before it had its time"));
            }
        }
        let failed = next.snapshot.failures > self.record.snapshot.failures;
        let spoilt = [Snap::Failed, Snap::Damaged, Snap::TooOld].contains(&self.cluster.snapshot);
        if failed && !spoilt && !self.audit.snapshot_had_time {
            return Err("a snapshot has failed before it had its time".to_owned());
        }
        Ok(())
    }

    /// Any pod can be evicted, and returns on the template's version.
    pub(super) fn check_template(&self, version: Version) -> Result<(), String> {
        let cluster = &self.cluster;
        let mut members = 0..cluster.members.len();
        // Without an answering member, the engine cannot know the data format.
        if cluster.ups() > 0 && members.any(|m| !cluster.can_read(m, version)) {
            return Err(format!("a new pod on {version} could not read its data"));
        }
        if version == cluster.releases.new && cluster.image != Image::Accepted {
            return Err("the template gets an image that the check has not accepted".to_owned());
        }
        Ok(())
    }

    /// While an upgrade is refused, paused or held, no eviction may upgrade a member.
    pub(super) fn check_stopped(&self, step: &Step) -> Result<(), String> {
        let is_stopped = matches!(step, Step::Refuse(_))
            || matches!(step, Step::Wait(wait) if wait.why.is_for_a_person());
        let cluster = &self.cluster;
        let would_upgrade =
            |it: &Member| it.state == State::Up && it.kind.version < cluster.template.version;
        if is_stopped && cluster.members.iter().any(would_upgrade) {
            return Err(format!("{step}, but an eviction would upgrade a member"));
        }
        Ok(())
    }

    /// Whether the action only returns a second crash-looping member to the old version, which the template has.
    /// That is what an eviction would do, and it is allowed during a revert's halt too.
    pub(super) fn reverts_failed_member(&self, act: &Act) -> bool {
        let cluster = &self.cluster;
        let old = cluster.releases.old;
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
            && it.kind.version != old
            && (cluster.ups() == 0 || cluster.can_read(number(member), old))
    }

    pub(super) fn check_done(&self) -> Result<(), String> {
        let Cluster {
            members, template, ..
        } = &self.cluster;
        if *template != self.target || members.iter().any(|member| member.kind != self.target) {
            return Err("says done and is not".to_owned());
        }
        Ok(())
    }
}
