//! Summarizes an attempt for `status.upgrade`, its condition, Events, metrics and the command line.
//!
//! The summary is stable, so that a reconcile without progress writes nothing. It omits values that change with every
//! observation, such as raft lag and database size, and an `Observe` step keeps the previous message.

mod event;
mod line;
mod parts;
mod phase;
mod steady;
#[cfg(test)]
mod tests;

use druid_api::conditions::{Finding, Kind, Truth, merge};
use druid_api::{EtcdStatus, Time, UpgradeStatus};
use druid_upgrade::etcd::cluster::Observation;
use druid_upgrade::etcd::version::Direction;
use druid_upgrade::{Decision, Step};
use jiff::Timestamp;

pub use self::event::Event;
use self::line::{Line, next_change_at};
use self::parts::{members, snapshot, stored};
pub use self::phase::StatusPhase;

/// The task that takes the attempt's snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotTask {
    /// The name of the `EtcdOpsTask`.
    pub name: String,
    /// The name of the snapshot in the store.
    pub object: Option<String>,
}

/// The user-facing state of an attempt.
#[derive(Clone, Debug, PartialEq)]
pub struct UpgradeSummary {
    pub phase: StatusPhase,
    /// The code of the current wait, refusal or halt.
    pub reason: Option<String>,
    /// The progress, or the problem and its remedy.
    pub message: String,
    /// The value of `status.upgrade`.
    pub status: UpgradeStatus,
    /// The earliest time at which the summary can change without a new observation.
    pub next_change: Option<Timestamp>,
    overdue: bool,
}

/// Summarizes a decision. `before` is the previous status. Returns `None` for a cluster that has had no attempt.
pub fn summarize(
    decision: &Decision,
    seen: &Observation,
    task: Option<&SnapshotTask>,
    before: Option<&UpgradeStatus>,
    now: Timestamp,
) -> Option<UpgradeSummary> {
    let Decision { record, step } = decision;
    if record.attempt == 0 {
        return None;
    }
    let before = before.filter(|before| {
        let attempt = before.record.as_ref().map(|record| record.attempt);
        attempt == Some(record.attempt.into())
    });
    let observes = matches!(step, Step::Observe(_));
    let kept = before.filter(|_| observes).and_then(Line::from_status);
    let line = kept.unwrap_or_else(|| Line::of(record, step, seen, now));
    let same_phase = before.filter(|before| before.phase.as_deref() == Some(line.phase.word()));
    let since = |at: fn(&UpgradeStatus) -> Option<&Time>| {
        let known = same_phase.and_then(at).cloned();
        Some(known.unwrap_or_else(|| Time::seconds(now)))
    };
    // Brief, expected waits have no reason and are not reported.
    let waits = match step {
        Step::Wait(wait) if line.reason.is_some() => {
            let until = wait.deadline.map(Time::seconds);
            (Some(Time::seconds(wait.since)), until)
        }
        Step::Observe(_) => {
            before.map_or_default(|it| (it.waiting_since.clone(), it.waiting_until.clone()))
        }
        Step::Wait(_) | Step::Done | Step::Act(_) | Step::Refuse(_) | Step::Halt(_) => (None, None),
    };
    let (next_change, overdue) = match step {
        Step::Wait(wait) => (next_change_at(wait, now), wait.overdue),
        Step::Done | Step::Observe(_) | Step::Act(_) | Step::Refuse(_) | Step::Halt(_) => {
            (None, false)
        }
    };
    let direction = match record.direction() {
        Direction::Upgrade => "Upgrade",
        Direction::Downgrade => "Rollback",
        Direction::Same => "Roll",
    };
    let failures = record.snapshot.failures;
    let status = UpgradeStatus {
        from: Some(record.from.version.to_string()),
        to: Some(record.to.version.to_string()),
        direction: Some(direction.to_owned()),
        phase: Some(line.phase.word().to_owned()),
        reason: line.reason.clone(),
        message: Some(line.message.clone()),
        waiting_since: waits.0,
        waiting_until: waits.1,
        snapshot: snapshot(record, seen, task, before),
        attempts: (failures > 0).then_some(failures.into()),
        members: Some(members(record, seen, before)),
        started_at: Some(Time::seconds(record.started)),
        finished_at: since(|before| before.finished_at.as_ref())
            .filter(|_| line.phase == StatusPhase::Succeeded),
        last_transition_time: since(|before| before.last_transition_time.as_ref()),
        record: Some(stored(record, step)),
        ..UpgradeStatus::default()
    };
    Some(UpgradeSummary {
        phase: line.phase,
        reason: line.reason,
        message: line.message,
        status,
        next_change,
        overdue,
    })
}

impl UpgradeSummary {
    /// Returns a summary for tests.
    #[cfg(test)]
    pub(crate) fn example(phase: StatusPhase, message: &str) -> Self {
        Self {
            phase,
            reason: None,
            message: message.to_owned(),
            status: UpgradeStatus::default(),
            next_change: None,
            overdue: false,
        }
    }

    /// Writes the summary and its condition to a status.
    pub fn apply(&self, status: &mut EtcdStatus, now: Timestamp) {
        let finding = self.finding();
        merge(status, &[finding.kind], vec![finding], now);
        let before = status.upgrade.take().unwrap_or_default();
        status.upgrade = Some(UpgradeStatus {
            revisions: before.revisions,
            longest_write_gap_milliseconds: before.longest_write_gap_milliseconds,
            ..self.status.clone()
        });
    }

    /// Returns the `UpgradeComplete` condition.
    pub fn finding(&self) -> Finding {
        let truth = match self.phase {
            StatusPhase::Succeeded => Truth::True,
            StatusPhase::Preflight
            | StatusPhase::Snapshot
            | StatusPhase::Rolling
            | StatusPhase::Finalizing
            | StatusPhase::PuttingBack
            | StatusPhase::RolledBack
            | StatusPhase::Blocked
            | StatusPhase::Refused
            | StatusPhase::Waiting
            | StatusPhase::Paused => Truth::False,
        };
        let reason = self.reason.as_deref().unwrap_or(self.phase.word());
        Finding::new(Kind::UpgradeComplete, truth, reason, &*self.message)
    }
}
