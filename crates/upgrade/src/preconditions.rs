//! The state that the cluster must have before another member restarts. Each rule returns `None` if its condition holds.
//! A value that could not be read never counts as a passed check.

use super::{Act, Halt, Needs, Phase, Round, Step, WaitReason};
use crate::etcd::cluster::{AlarmKind, Answered, DeepReads};
use crate::etcd::version::{self, Direction};
use crate::preflight::{self, PreflightRequest};
use crate::refusal::Refusal;
use crate::wal_replay;

impl Round<'_> {
    /// Requires a passed preflight, which is not repeated while the snapshot runs.
    pub(super) fn require_preflight(&mut self) -> Option<Step> {
        if self.has_valid_preflight() || self.is_snapshot_running() {
            return None;
        }
        self.record.phase = Phase::Preflight;

        let is_rollback = self.record.direction() == Direction::Downgrade;
        if is_rollback {
            self.adopt_manual_upgrade();
        }

        // The rollback of an unfinished upgrade must be possible from every point, so it skips the other checks.
        let blocker = if is_rollback && self.record.continues_unfinished_attempt() {
            self.require_supported_version_step()
        } else {
            self.run_preflight()
        };

        if blocker.is_none() {
            self.record.cleared = Some(self.now);
        }
        blocker
    }

    /// A passed preflight can expire only until the attempt has changed the cluster.
    fn has_valid_preflight(&self) -> bool {
        let Some(passed_at) = self.record.cleared else {
            return false;
        };

        self.record.touched
            || self.now.duration_since(passed_at) <= self.desired.limits.preflight_age
    }

    /// If the template and some members already have the target of a rollback, the other members were upgraded manually.
    /// That is treated like an unfinished upgrade.
    fn adopt_manual_upgrade(&mut self) {
        let from = self.record.from.version;
        let to = self.record.to.version;

        if self.observed.template.version == to && self.any_member_runs_target() {
            self.record.mixed.get_or_insert((from, to));
        }
    }

    fn require_supported_version_step(&self) -> Option<Step> {
        let unsupported = version::step(self.record.from.version, self.record.to.version).err()?;
        Some(Step::Refuse(vec![Refusal::VersionStepUnsupported(
            unsupported,
        )]))
    }

    /// Returns `None` if the preflight passes.
    fn run_preflight(&mut self) -> Option<Step> {
        let from = self.record.from.version;
        let to = self.record.to.version;
        let may_be_mixed = self.record.continues_unfinished_attempt();
        let request = PreflightRequest {
            to,
            allowed_mixed: may_be_mixed.then_some((from, to)),
        };

        // The deep reads are expensive, so they are requested only if the members' status shows no blocker.
        let DeepReads::Preflight(reads) = &self.observed.deep_reads else {
            let refusals = preflight::quick_refusals(&request, &self.observed.etcd);
            if refusals.is_empty() {
                return Some(self.observe(Needs::Preflight));
            }
            return Some(Step::Refuse(refusals));
        };
        let mut reads = reads.clone();
        reads.hashes = self.relevant_hashes(&reads.hashes);
        let result = preflight::evaluate(&request, &self.observed.etcd, &reads);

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
        None
    }

    pub(super) fn wait_if_paused(&mut self) -> Option<Step> {
        let is_paused = self.desired.policy.paused;
        is_paused.then(|| self.wait(WaitReason::Paused))
    }

    /// Requires one listed member per process. A member without a process would count toward the quorum, but its health
    /// would be unknown.
    pub(super) fn require_matching_membership(&mut self) -> Option<Step> {
        let expected = self.observed.processes.len();
        let reason = match &self.observed.etcd.membership {
            Answered::Known(list) if list.len() == expected => return None,
            Answered::Known(list) => WaitReason::MembershipDiffers {
                listed: list.len(),
                expected,
            },
            Answered::Unknown(why) => WaitReason::MembershipUnknown(why.clone()),
        };

        Some(self.wait(reason))
    }

    /// Halts on a CORRUPT alarm, which needs manual intervention, and waits for any other blocking alarm to end.
    pub(super) fn require_no_blocking_alarm(&mut self) -> Option<Step> {
        let alarms = match &self.observed.etcd.alarms {
            Answered::Unknown(why) => {
                return Some(self.wait(WaitReason::AlarmsUnknown(why.clone())));
            }
            Answered::Known(alarms) => alarms,
        };

        if alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            return Some(self.halt(Halt::Corrupt));
        }

        let blocking = alarms
            .iter()
            .find(|alarm| alarm.kind != AlarmKind::NoSpace || !self.tolerates_nospace())?;
        Some(self.wait(WaitReason::AlarmActive(blocking.kind)))
    }

    fn tolerates_nospace(&self) -> bool {
        match self.record.direction() {
            // A rollback must remain possible under NOSPACE, and raising the quota requires a restart.
            Direction::Downgrade | Direction::Same => true,
            // In a half-finished upgrade, a changed spec reaches the remaining members only together with the new version.
            Direction::Upgrade => {
                let is_half_finished =
                    self.record.continues_unfinished_attempt() && self.any_member_runs_target();
                let changes_spec = self.record.from.template != self.record.to.template;
                is_half_finished && changes_spec
            }
        }
    }

    /// Waits until all members are healthy, unless restarting the unhealthy member cannot cost the quorum.
    pub(super) fn require_healthy_members(&mut self) -> Option<Step> {
        let (member, problem) = self.observed.unhealthy().next()?;

        if self.can_restart_unhealthy(member, &problem) {
            return self.restart_on_target(member);
        }
        Some(self.wait_for_health(member, problem))
    }

    /// During an election, healthy members can report different leaders, so the followers are not known.
    pub(super) fn require_leader(&mut self) -> Option<Step> {
        match self.observed.etcd.leader() {
            Some(_) => None,
            None => Some(self.wait(WaitReason::NoLeader)),
        }
    }
}
