//! Records the results of restore tests, and decides when the next test is due.
//!
//! A task never schedules another. This module selects the next task: a scheduled test, a retry, or a test that first
//! repairs the backup with a full snapshot.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, VerificationResult, VerifyBackup};
use druid_backup_core::verification::{Cause, Verdict};
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::run::Run;
use super::timetable::Timetable;
use crate::ops_task::automatic_task;
use crate::render::Identity;

/// The delay after an inconclusive test. It doubles with each retry.
const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(5);
const MAX_RETRIES: u32 = 3;

/// The restore tests of an Etcd so far. The field names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    /// The number of the last automatic task. A task that was created but not recorded gets the same name again.
    number: u32,
    /// Whether that task has yet to finish.
    is_running: bool,
    schedule: Option<String>,
    /// The next scheduled test is the first one after this time. `None` without a schedule.
    scheduled_after: Option<Timestamp>,
    /// When the schedule was set.
    pub(super) scheduled_since: Option<Timestamp>,
    /// The last test that finished.
    pub(super) last: Option<Finished>,
    pub(super) verified_at: Option<Timestamp>,
    /// The last test that proved the backup bad.
    pub(super) failure: Option<Finished>,
    /// Whether no test has succeeded since then.
    pub(super) is_failing: bool,
    /// Whether the last test was the first success after a failure.
    pub(super) is_healed: bool,
    pub(super) failures: u64,
    /// The number of consecutive inconclusive tests since the last scheduled time.
    inconclusive: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Finished {
    pub(super) at: Timestamp,
    created: Timestamp,
    pub(super) task: String,
    pub(super) took_full_snapshot: bool,
    pub(super) result: VerificationResult,
}

/// The next automatic test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    pub at: Timestamp,
    pub takes_full_snapshot: bool,
}

impl Finished {
    /// The tasks of an Etcd finish one after the other, but times have only second precision.
    fn position(&self) -> (Timestamp, Timestamp, usize, &str) {
        (self.at, self.created, self.task.len(), &self.task)
    }
}

impl History {
    /// Returns the name of the automatic task that has yet to finish.
    pub fn running_task(&self, etcd: &str) -> Option<String> {
        self.is_running.then(|| task_name(etcd, self.number))
    }

    /// Starts, changes or stops the schedule. That makes no test due immediately, which keeps a fleet spread out.
    pub fn set_schedule(&mut self, schedule: Option<&str>, now: Timestamp) {
        if self.schedule.as_deref() != schedule {
            self.schedule = schedule.map(str::to_owned);
            self.scheduled_since = schedule.map(|_| now);
            self.scheduled_after = self.scheduled_since;
        }
    }

    /// Records the tasks that have finished since the last call. `runs` must include the running task, if it exists.
    /// Returns whether there was a new result.
    pub fn record(&mut self, etcd: &str, runs: &[Run]) -> bool {
        let running = self.running_task(etcd);
        self.is_running = runs
            .iter()
            .any(|it| Some(&it.name) == running.as_ref() && it.end.is_none());
        let finished = |run: &Run| {
            let (at, result) = run.end.clone()?;
            Some(Finished {
                at,
                created: run.created,
                task: run.name.clone(),
                took_full_snapshot: run.takes_full_snapshot,
                result,
            })
        };
        let is_new = |it: &Finished| {
            self.last
                .as_ref()
                .is_none_or(|last| last.position() < it.position())
        };
        let mut new: Vec<_> = runs.iter().filter_map(finished).filter(is_new).collect();
        new.sort_by(|a, b| a.position().cmp(&b.position()));
        let has_news = !new.is_empty();
        for test in new {
            self.add(test);
        }
        has_news
    }

    fn add(&mut self, test: Finished) {
        self.is_healed = false;
        match Verdict::of(&test.result) {
            Verdict::Verified => {
                (self.verified_at, self.inconclusive) = (Some(test.at), 0);
                self.is_healed = std::mem::take(&mut self.is_failing);
            }
            Verdict::Mismatch | Verdict::NotRestorable => {
                (self.failure, self.is_failing, self.inconclusive) = (Some(test.clone()), true, 0);
                self.failures = self.failures.saturating_add(1);
            }
            Verdict::Inconclusive(_) => self.inconclusive = self.inconclusive.saturating_add(1),
        }
        self.last = Some(test);
    }

    /// Returns the next automatic test. Scheduled times that were missed result in a single test.
    pub fn next(&self, timetable: Option<Timetable<'_>>) -> Option<Due> {
        let scheduled = timetable
            .zip(self.scheduled_after)
            .and_then(|(it, after)| it.next_after(after));
        let scheduled = scheduled.map(|at| Due {
            at,
            takes_full_snapshot: false,
        });
        self.follow_up()
            .or(scheduled)
            .filter(|_| !self.is_running)
            .map(|due| Due {
                at: scheduled.map_or(due.at, |it| it.at.min(due.at)),
                ..due
            })
    }

    /// Returns the test that the last result calls for.
    fn follow_up(&self) -> Option<Due> {
        let last = self.last.as_ref()?;
        let with_snapshot = Due {
            at: last.at,
            takes_full_snapshot: true,
        };
        let is_wanted = self.scheduled_after.is_some() || self.is_failing;
        match Verdict::of(&last.result) {
            Verdict::Verified | Verdict::Inconclusive(Cause::Unsupported) => None,
            // If a new full snapshot is bad too, more snapshots would only push good ones out of the retention.
            Verdict::Mismatch | Verdict::NotRestorable => {
                (!last.took_full_snapshot).then_some(with_snapshot)
            }
            Verdict::Inconclusive(_) if !is_wanted || self.inconclusive > MAX_RETRIES => None,
            // A new full snapshot has the member's compaction revision.
            Verdict::Inconclusive(Cause::Compacted) if !last.took_full_snapshot => {
                Some(with_snapshot)
            }
            Verdict::Inconclusive(_) => Some(Due {
                at: later(
                    last.at,
                    RETRY_DELAY * 2_i32.pow(self.inconclusive.saturating_sub(1)),
                ),
                takes_full_snapshot: self.is_failing,
            }),
        }
    }

    /// Builds the next task, which the Etcd owns.
    pub fn next_task(&self, identity: &Identity, due: Due) -> EtcdOpsTask {
        let config = EtcdOpsTaskConfig {
            verify_backup: Some(VerifyBackup {
                take_full_snapshot: due.takes_full_snapshot.then_some(true),
                timeout_seconds: Int32(VerifyBackup::DEFAULT_TIMEOUT_SECONDS),
            }),
            ..EtcdOpsTaskConfig::default()
        };
        let name = task_name(&identity.name, self.number.saturating_add(1));
        automatic_task(identity, name, config)
    }

    /// Records that the next task exists. It also counts as the test of all scheduled times that have passed.
    pub fn created(&mut self, timetable: Option<Timetable<'_>>, now: Timestamp) {
        (self.number, self.is_running) = (self.number.saturating_add(1), true);
        let scheduled = timetable
            .zip(self.scheduled_after)
            .and_then(|(it, after)| it.next_after(after));
        if scheduled.is_some_and(|it| it <= now) {
            (self.scheduled_after, self.inconclusive) = (Some(now), 0);
        }
    }
}

fn task_name(etcd: &str, number: u32) -> String {
    format!("{etcd}-restore-test-{number}")
}
