//! The status and Events of a copy task.

use druid_api::conditions::{Finding, Kind, Truth};
use druid_api::{Condition, EtcdCopyBackupsTask, EtcdCopyBackupsTaskStatus, Time};
use jiff::Timestamp;

use super::{CopyBlocker, JobState};
use crate::jobs::JobOutcome;

const SUCCEEDED: &str = "Succeeded";
const FAILED: &str = "Failed";

/// Returns whether the current generation of the task has succeeded.
pub(super) fn succeeded(task: &EtcdCopyBackupsTask) -> bool {
    let Some(status) = &task.status else {
        return false;
    };
    let mut all = status.conditions.iter().flatten();
    status.observed_generation == task.metadata.generation
        && all.any(|it| it.kind == SUCCEEDED && it.is_true())
}

/// Mirrors the Job in the status. The result outlives a deleted Job, and is cleared while a Job runs.
pub(super) fn mirrored(
    task: &EtcdCopyBackupsTask,
    job: &JobState,
    problem: Option<&CopyBlocker>,
    now: Timestamp,
) -> EtcdCopyBackupsTaskStatus {
    let status = task.status.as_ref();
    let before = status.and_then(|status| status.conditions.as_deref());
    let before = before.unwrap_or_default();

    let result = match job {
        JobState::None | JobState::Foreign | JobState::Deleting => before
            .iter()
            .find(|condition| [SUCCEEDED, FAILED].contains(&condition.kind.as_str()))
            .cloned(),
        JobState::Refused { .. } | JobState::Running { .. } => None,
        JobState::Ended { how, .. } => Some(condition(how, before, now)),
    };

    // The pod of a failed Job is gone, so only the status still has the cause.
    let has_failed = matches!(job, JobState::Ended { how, .. } if !how.complete);
    let last_error = if has_failed {
        status.and_then(|status| status.last_error.clone())
    } else {
        problem.map(ToString::to_string)
    };

    let standard = standard_condition(result.as_ref(), last_error.as_deref()).map(|finding| {
        let previous = before
            .iter()
            .find(|condition| condition.kind == finding.kind.word());
        finding.into_condition(previous, now)
    });

    EtcdCopyBackupsTaskStatus {
        conditions: Some(result.into_iter().chain(standard).collect()),
        observed_generation: task.metadata.generation,
        last_error,
    }
}

/// Returns the condition from which Helm and Flux read the state. They take a task without one for successful.
fn standard_condition(result: Option<&Condition>, last_error: Option<&str>) -> Option<Finding> {
    let (kind, reason, message) = match (result, last_error) {
        (Some(result), _) if result.kind == SUCCEEDED => return None,
        (Some(failure), Some(error)) => (
            Kind::Stalled,
            FAILED,
            format!("{}; {error}", failure.message),
        ),
        (Some(failure), None) => (Kind::Stalled, FAILED, failure.message.clone()),
        (None, Some(error)) => (Kind::Reconciling, "Pending", error.to_owned()),
        (None, None) => (
            Kind::Reconciling,
            "InProgress",
            "The copy has not ended".to_owned(),
        ),
    };
    Some(Finding::new(kind, Truth::True, reason, message))
}

fn kind(ended: &JobOutcome) -> &'static str {
    if ended.complete { SUCCEEDED } else { FAILED }
}

fn condition(ended: &JobOutcome, before: &[Condition], now: Timestamp) -> Condition {
    let now = Time::seconds(now);
    let fresh = Condition {
        kind: kind(ended).to_owned(),
        status: Truth::True.word().to_owned(),
        last_transition_time: now.clone(),
        last_update_time: now,
        reason: ended.reason.clone(),
        message: ended.message.clone(),
    };
    let is_unchanged = |it: &&Condition| {
        (&it.kind, &it.status, &it.reason, &it.message)
            == (&fresh.kind, &fresh.status, &fresh.reason, &fresh.message)
    };
    let same = before.iter().find(is_unchanged).cloned();
    same.unwrap_or(fresh)
}

/// The content of an Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub warning: bool,
    pub reason: &'static str,
    pub note: String,
}

impl Notice {
    pub fn job_created(job: &str) -> Self {
        Self {
            warning: false,
            reason: "Started",
            note: format!("Job {job} is copying the backups"),
        }
    }

    /// Returns the Event for a blocker or result that the previous status does not show.
    pub(super) fn of(
        before: &EtcdCopyBackupsTaskStatus,
        job: &JobState,
        problem: Option<&CopyBlocker>,
    ) -> Option<Self> {
        if let Some(problem) = problem {
            let note = problem.to_string();
            let has_started = matches!(problem, CopyBlocker::Attempt(_));
            return (before.last_error.as_ref() != Some(&note)).then_some(Self {
                warning: true,
                reason: if has_started {
                    "AttemptFailed"
                } else {
                    "NotStarted"
                },
                note,
            });
        }
        let JobState::Ended { how: ended, .. } = job else {
            return None;
        };
        let mut all = before.conditions.iter().flatten();
        let known = all.any(|it| it.kind == kind(ended));
        (!known).then(|| Self {
            warning: !ended.complete,
            reason: kind(ended),
            note: format!("{}: {}", ended.reason, ended.message),
        })
    }
}
