//! Every roll over a cluster's members, forward, back, or on the same release for the sake of
//! something else that a person has changed: [`decide`] looks at what was asked for, at the record of
//! how far it is and at what was seen, and says what is to be done next. `Round::RULES` is the whole
//! decision; its state space is searched in `tests/exhaustive`.
//!
//! This is a separate crate so that test builds can optimize it for that search.

mod attempt;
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
    SnapshotState,
};
pub use step::{Act, Halt, MemberProblem, Needs, Step, Wait, WaitReason};

use crate::etcd::cluster::{AlarmKind, Answered, DeepReads, Hashes, Observation, Process};
use crate::etcd::version::{self, Direction};
use crate::refusal::Refusal;

/// The number of restarts without progress that an attempt may make beyond one per member.
const SPARE_RESTARTS: u32 = 2;

/// What to do next, and the record to write before it is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// How far it is now. Has to be on stable storage before `step` is carried out.
    pub record: Record,
    /// The one thing to do.
    pub step: Step,
}

/// Decides. The same values always give the same decision.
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
    round.follow_the_target();
    let step = Round::RULES
        .iter()
        .find_map(|rule| rule(&mut round))
        .unwrap_or(Step::Done);
    let step = round
        .withdraw_template(&step)
        .or_else(|| round.limit_restarts(&step))
        .unwrap_or(step);
    round.note(&step);
    Decision {
        record: round.record,
        step,
    }
}

/// One decision in the making.
struct Round<'a> {
    want: &'a DesiredState,
    seen: &'a Observation,
    now: Timestamp,
    record: Record,
}

impl Round<'_> {
    /// Every rule, the most cautious first. Each says what to do, or nothing, which leaves it to
    /// the next one.
    const RULES: [fn(&mut Self) -> Option<Step>; 21] = [
        Self::revert_failed_members,
        Self::halted,
        Self::settled,
        Self::adopt_failed_member,
        Self::called_off,
        Self::complete,
        Self::broken_first,
        Self::allowed,
        Self::paused,
        Self::listed,
        Self::healthy,
        Self::led,
        Self::refuse_unusable_images,
        Self::snapshotted,
        Self::held,
        Self::await_image_check,
        Self::data_ready,
        Self::templated,
        Self::prepared,
        Self::followers,
        Self::leader,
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

    /// A halt stays until it is acknowledged, or until what it is about is no more: a member that did
    /// not come up is well. It is still being replaced, so it is looked at closely before all else.
    fn halted(&mut self) -> Option<Step> {
        let halt = self.record.halt.clone()?;
        let over = match &halt {
            Halt::StaysDown { member, .. } | Halt::PutBackFailed { member, .. } => {
                let problem = self.seen.problem(member);
                // Without a leader it is up to the others.
                let leads = self.seen.etcd.leader().is_some();
                self.seen.processes.contains_key(member)
                    && (problem.is_none() || !leads && problem == Some(MemberProblem::NoLeader))
            }
            Halt::SnapshotFailed { .. }
            | Halt::PutBack { .. }
            | Halt::RestartLimit { .. }
            | Halt::HashMismatch { .. }
            | Halt::Corrupt => false,
        };
        if !over {
            return Some(Step::Halt(halt));
        }
        self.record.halt = None;
        self.record.begun = None;
        None
    }

    /// All members run the target, the cluster has agreed on it, and they hold the same data.
    fn complete(&mut self) -> Option<Step> {
        let target = self.record.to.clone();
        if self.seen.off(&target).next().is_some() {
            return None;
        }
        if self.seen.template != target {
            let mut templates = self.seen.processes.values().map(Process::member_template);
            if templates.any(|it| it.is_some()) {
                return Some(Step::Act(Act::SetTemplate(target.version)));
            }
            // Nobody is there, so nobody is on it: all would come up on it at once.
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
            let other = |(_, status): &(_, &etcd::cluster::Status)| {
                status.cluster_version != Some(expected)
            };
            if let Some((member, status)) = self.seen.etcd.answers().find(other) {
                let found = status.cluster_version;
                return Some(self.wait(WaitReason::ClusterVersion {
                    member: member.clone(),
                    found,
                    expected,
                }));
            }
            let DeepReads::Data(hashes) = &self.seen.deep_reads else {
                return Some(Step::Observe(Needs::Data));
            };
            if let Some(step) = self.same_data(hashes) {
                return Some(step);
            }
        }
        self.record.phase = Phase::Done;
        self.record.current = None;
        Some(Step::Done)
    }

    /// The preflight has passed, not long ago if no member was touched yet. Going on backwards
    /// with what an unfinished upgrade has left needs no more than a step that is allowed: the way
    /// back is open at every point.
    fn allowed(&mut self) -> Option<Step> {
        let fresh = |at: Timestamp| {
            self.record.touched || self.now.duration_since(at) <= self.want.limits.preflight_age
        };
        if self.record.cleared.is_some_and(fresh) {
            return None;
        }
        self.record.phase = Phase::Preflight;
        let goes_down = self.record.direction() == Direction::Downgrade;
        let ends = (self.record.from.version, self.record.to.version);
        // Members come as the earlier release, and some have. Somebody's hand has left the rest on the later one.
        if goes_down && self.seen.template.version == ends.1 && self.any_member_runs_target() {
            self.record.mixed.get_or_insert(ends);
        }
        if goes_down && self.record.inherited() {
            if let Err(step) = version::step(ends.0, ends.1) {
                return Some(Step::Refuse(vec![Refusal::VersionStepUnsupported(step)]));
            }
        } else {
            let ask = preflight::PreflightRequest {
                to: self.record.to.version,
                config: None,
                allowed_mixed: self.record.inherited().then_some(ends),
            };
            let DeepReads::Preflight(deep) = &self.seen.deep_reads else {
                let refusals = preflight::at_sight(&ask, &self.seen.etcd);
                return Some(if refusals.is_empty() {
                    Step::Observe(Needs::Preflight)
                } else {
                    Step::Refuse(refusals)
                });
            };
            let judged = preflight::judge(&ask, &self.seen.etcd, deep);
            if wal_replay::forces_snapshot(&judged.refusals, deep.forced_snapshots) {
                return self.paused().or(Some(Step::Act(Act::ForceRaftSnapshot)));
            }
            if !judged.refusals.is_empty() {
                return Some(Step::Refuse(judged.refusals));
            }
            if !judged.unknowns.is_empty() {
                return Some(self.wait(WaitReason::PreflightUnknown(judged.unknowns)));
            }
        }
        self.record.cleared = Some(self.now);
        None
    }

    /// No member is touched while it is paused.
    fn paused(&mut self) -> Option<Step> {
        self.want
            .policy
            .paused
            .then(|| self.wait(WaitReason::Paused))
    }

    /// The member list is that of the platform, and no alarm is raised. NOSPACE keeps it from going
    /// up only: the way back is open, and a larger quota comes with a restart.
    fn listed(&mut self) -> Option<Step> {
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
        let up = self.record.direction() == Direction::Upgrade;
        if alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            return Some(self.halt(Halt::Corrupt));
        }
        let stops = |kind: AlarmKind| up || kind != AlarmKind::NoSpace;
        let alarm = alarms
            .iter()
            .map(|alarm| alarm.kind)
            .find(|kind| stops(*kind))?;
        Some(self.wait(WaitReason::AlarmActive(alarm)))
    }

    /// All members are well. On the way back, the only one that is not goes first if it still has
    /// to go: it cannot cost the quorum anything.
    fn healthy(&mut self) -> Option<Step> {
        let (member, problem) = self.seen.unhealthy().next()?;
        if self.may_go_unwell(member, &problem) {
            return self.templated().or_else(|| self.replace(member));
        }
        Some(self.wait(WaitReason::Unhealthy {
            member: member.clone(),
            problem,
        }))
    }

    /// A majority agrees on who leads.
    fn led(&mut self) -> Option<Step> {
        self.seen
            .etcd
            .leader()
            .is_none()
            .then(|| self.wait(WaitReason::NoLeader))
    }

    /// What to do unless all members hold the same data.
    fn same_data(&mut self, hashes: &Hashes) -> Option<Step> {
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

    fn wait(&mut self, why: WaitReason) -> Step {
        let limits = &self.want.limits;
        let since = match (&self.record.waiting, &self.record.current) {
            (_, Some(current)) if matches!(why, WaitReason::ComingUp { .. }) => {
                let begun = self.record.begun.as_ref().map(|(_, at)| *at);
                begun.map_or(current.since, |at| at.max(current.since))
            }
            (Some((code, since)), _) if code == why.code() => *since,
            _ => self.now,
        };
        let limit = if matches!(
            why,
            WaitReason::ComingUp { .. } | WaitReason::NotStarted { .. }
        ) {
            limits.member
        } else if matches!(
            why,
            WaitReason::SnapshotTaking(_) | WaitReason::SnapshotVerifying(_)
        ) {
            limits.snapshot
        } else {
            limits.wait
        };
        // Whoever is before the snapshot has a deadline of its own.
        let open = why.is_for_a_person() || matches!(why, WaitReason::SnapshotQueued { .. });
        let deadline = (!open).then(|| since + limit);
        let overdue = deadline.is_some_and(|deadline| self.now > deadline);
        Step::Wait(Wait {
            why,
            since,
            deadline,
            overdue,
        })
    }

    /// Since when this is under way, as far as we have seen.
    fn begun(&mut self, what: String) -> Timestamp {
        match &self.record.begun {
            Some((of, at)) if *of == what => *at,
            Some(_) | None => self.record.begun.insert((what, self.now)).1,
        }
    }

    /// Whether the wait is for what is looked for again, and so goes on.
    fn waits_for(&self, needs: &Needs) -> bool {
        let unknown = match needs {
            Needs::Preflight => WaitReason::PreflightUnknown(Vec::new()),
            Needs::Data => WaitReason::NotComparable(String::new()),
            Needs::Nothing | Needs::Member(_) => return false,
        };
        let waiting = self.record.waiting.as_ref();
        waiting.is_some_and(|(code, _)| code == unknown.code())
    }

    /// Keeps in the record what people see.
    fn note(&mut self, step: &Step) {
        let asked = matches!(self.record.snapshot.state, SnapshotState::Asked { .. });
        if self.record.current.is_none() && !asked {
            self.record.begun = None;
        }
        match step {
            Step::Wait(wait) => {
                self.record.waiting = Some((wait.why.code().to_owned(), wait.since));
            }
            Step::Observe(needs) if self.waits_for(needs) => {}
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
