//! The status and Events of a copy task.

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
        && all.any(|it| it.kind == SUCCEEDED && it.status == "True")
}

/// Mirrors the Job in the status. The conditions outlive a deleted Job, and are cleared while a Job runs.
pub(super) fn mirrored(
    task: &EtcdCopyBackupsTask,
    job: &JobState,
    problem: Option<&CopyBlocker>,
    now: Timestamp,
) -> EtcdCopyBackupsTaskStatus {
    let before = task.status.clone().unwrap_or_default();
    let conditions = match job {
        JobState::None | JobState::Foreign | JobState::Deleting => before.conditions,
        JobState::Refused { .. } | JobState::Running { .. } => None,
        JobState::Ended { how, .. } => {
            Some(vec![condition(how, before.conditions.as_deref(), now)])
        }
    };
    EtcdCopyBackupsTaskStatus {
        conditions,
        observed_generation: task.metadata.generation,
        last_error: problem.map(ToString::to_string),
    }
}

fn kind(ended: &JobOutcome) -> &'static str {
    if ended.complete { SUCCEEDED } else { FAILED }
}

fn condition(ended: &JobOutcome, before: Option<&[Condition]>, now: Timestamp) -> Condition {
    let now = Time::seconds(now);
    let fresh = Condition {
        kind: kind(ended).to_owned(),
        status: "True".to_owned(),
        last_transition_time: now.clone(),
        last_update_time: now,
        reason: ended.reason.clone(),
        message: ended.message.clone(),
    };
    let is_unchanged = |it: &&Condition| {
        (&it.kind, &it.status, &it.reason, &it.message)
            == (&fresh.kind, &fresh.status, &fresh.reason, &fresh.message)
    };
    let same = before
        .unwrap_or_default()
        .iter()
        .find(is_unchanged)
        .cloned();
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
            return (before.last_error.as_ref() != Some(&note)).then_some(Self {
                warning: true,
                reason: "NotStarted",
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
