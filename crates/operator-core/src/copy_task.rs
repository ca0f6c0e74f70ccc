//! The lifecycle of an `EtcdCopyBackupsTask`: a Job copies the backups, and the task's status mirrors the Job's.
//! [`decide`] returns the next status and action.
//!
//! # Differences from etcd-druid v0.37.1
//!
//! - A missing Secret is reported for every provider, and the Job waits for it. etcd-druid checks only Local stores.
//! - A copy from or to ECS gets its credentials. Two ECS stores with different credentials are reported as an error.
//!   etcd-druid creates a Job without credentials, which fails.
//! - A copy from an empty source fails, unless the task waits for a final snapshot.
//! - The Job of a succeeded task is not recreated after its deletion.
//! - The Job of a refused copy is recreated once the task accepts data loss.
//! - A foreign Job with the same name is reported and not touched.
//! - The status is updated whenever the Job's state changes.

mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use druid_api::{EtcdCopyBackupsTask, EtcdCopyBackupsTaskStatus, names};
use druid_upgrade::problem::Diagnostic;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use jiff::Timestamp;
use thiserror::Error;

use crate::jobs::{self, JobOutcome, ObservedJob};
use crate::pod_blocker::PodBlocker;
use crate::render::{
    COPY_CONTAINER, CopySpec, SpecError, SpecErrors, copy_accepts_loss, copy_job_name,
};
pub use status::Notice;
use status::{mirrored, succeeded};

/// The reason why a task makes no progress. `Display` produces `status.lastError`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CopyBlocker {
    /// The spec is invalid, or Secrets are missing.
    #[error("cannot create the copy Job: {}", problems_text(.0))]
    SpecErrors(SpecErrors),
    #[error(
        "Job {0} already exists and does not belong to this task; delete the Job, or use another task name"
    )]
    JobTaken(String),
    /// The Job could not be rendered, or the API server rejected it.
    #[error("cannot create the copy Job: {0}")]
    Refused(String),
    #[error("the copy Job cannot run: {}; after a change of the task, delete its Job", .0.with_remedy())]
    Pod(PodBlocker),
    #[error("the last attempt failed: {0}")]
    Attempt(String),
}

fn problems_text(problems: &SpecErrors) -> String {
    let all = problems.0.iter();
    let all: Vec<_> = all.map(Diagnostic::with_remedy).collect();
    all.join("; ")
}

/// The state of a task's Job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JobState {
    #[default]
    None,
    /// A Job with the same name has another owner.
    Foreign,
    Deleting,
    /// The Job was created before the task accepted data loss, and must be recreated.
    Refused {
        uid: String,
    },
    Running {
        uid: String,
        blocker: Option<CopyBlocker>,
    },
    Ended {
        uid: String,
        how: JobOutcome,
        /// Whether an injected container keeps the pod running.
        is_active: bool,
    },
}

impl JobState {
    /// Classifies a Job. `task` is the UID of the task, and `accepts_loss` reflects its annotation.
    pub fn of(observed: &ObservedJob, task: &str, accepts_loss: bool) -> Self {
        let job = &observed.job;
        let uid = job.metadata.uid.clone().unwrap_or_default();
        if !jobs::is_owned_by(job, task) {
            return Self::Foreign;
        }
        if job.metadata.deletion_timestamp.is_some() {
            return Self::Deleting;
        }
        let is_active = observed.is_active();
        match observed.outcome(COPY_CONTAINER) {
            Some(how) if how.complete => Self::Ended {
                uid,
                how,
                is_active,
            },
            Some(_) | None if accepts_loss && !copy_accepts_loss(job) => Self::Refused { uid },
            Some(how) => Self::Ended {
                uid,
                how,
                is_active,
            },
            None => Self::Running {
                uid,
                blocker: blocker_of_running(observed),
            },
        }
    }
}

fn blocker_of_running(observed: &ObservedJob) -> Option<CopyBlocker> {
    if let Some(blocker) = &observed.blocker {
        return Some(CopyBlocker::Pod(blocker.clone()));
    }
    let error = observed.last_error(COPY_CONTAINER)?;
    Some(CopyBlocker::Attempt(excerpt(error, MAX_ERROR_CHARS)))
}

/// The observed state that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct CopyTaskInputs<'a> {
    pub task: &'a EtcdCopyBackupsTask,
    /// The parsed spec.
    pub wanted: &'a Result<CopySpec, SpecErrors>,
    /// The names of the referenced Secrets that exist.
    pub secrets: &'a BTreeSet<String>,
    pub job: &'a JobState,
}

/// An action for the controller to execute.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Act<'a> {
    AddFinalizer,
    RemoveFinalizer,
    /// Delete the Job with this UID.
    DeleteJob(&'a str),
    CreateJob(&'a CopySpec),
    /// Retry with backoff, because no watch reports when the blocker is resolved.
    Retry,
}

/// A status write, followed by an action.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision<'a> {
    /// The status, if it changes.
    pub status: Option<EtcdCopyBackupsTaskStatus>,
    /// The Event to emit after the status write.
    pub notice: Option<Notice>,
    pub act: Option<Act<'a>>,
}

impl<'a> Decision<'a> {
    fn of(act: Option<Act<'a>>) -> Self {
        Self {
            act,
            ..Self::default()
        }
    }
}

/// Returns the next status and action.
pub fn decide<'a>(inputs: &CopyTaskInputs<'a>, now: Timestamp) -> Decision<'a> {
    let task = inputs.task;
    let finalizers = task.metadata.finalizers.as_deref().unwrap_or_default();
    let has_finalizer = finalizers.iter().any(|it| it == names::FINALIZER);
    if task.metadata.deletion_timestamp.is_some() {
        return Decision::of(finalize(inputs.job).filter(|_| has_finalizer));
    }
    if !has_finalizer {
        return Decision::of(Some(Act::AddFinalizer));
    }
    let (act, problem) = next_action(inputs);

    // An error stays until the Job exists. Otherwise each retry of a refused creation would clear it for a moment.
    let status = task.status.as_ref();
    let has_error = status.is_some_and(|status| status.last_error.is_some());
    if has_error && matches!(act, Some(Act::CreateJob(_))) {
        return Decision::of(act);
    }
    decision(task, inputs.job, problem.as_ref(), act, now)
}

/// Deletes the Job of a deleted task, and removes the finalizer once the Job is gone.
fn finalize(job: &JobState) -> Option<Act<'_>> {
    match job {
        JobState::None | JobState::Foreign => Some(Act::RemoveFinalizer),
        JobState::Deleting => None,
        JobState::Refused { uid } | JobState::Running { uid, .. } | JobState::Ended { uid, .. } => {
            Some(Act::DeleteJob(uid))
        }
    }
}

fn next_action<'a>(inputs: &CopyTaskInputs<'a>) -> (Option<Act<'a>>, Option<CopyBlocker>) {
    match inputs.job {
        JobState::Running { blocker, .. } => return (None, blocker.clone()),
        // The Job has no deadline, so its pod would run forever. The status records the success before the deletion.
        JobState::Ended {
            uid,
            how,
            is_active: true,
        } if how.complete => return (Some(Act::DeleteJob(uid)), None),
        JobState::Ended { .. } | JobState::Deleting => {
            return (None, None);
        }
        JobState::Refused { uid } => return (Some(Act::DeleteJob(uid)), None),
        JobState::None | JobState::Foreign if succeeded(inputs.task) => return (None, None),
        JobState::Foreign => {
            let name = copy_job_name(inputs.task.metadata.name.as_deref().unwrap_or_default());
            return (Some(Act::Retry), Some(CopyBlocker::JobTaken(name)));
        }
        JobState::None => {}
    }
    let spec = match inputs.wanted {
        // No retry is needed, because a spec change triggers a reconcile.
        Err(problems) => return (None, Some(CopyBlocker::SpecErrors(problems.clone()))),
        Ok(spec) => spec,
    };
    if let Err(conflict) = spec.ecs_secret() {
        return (
            None,
            Some(CopyBlocker::SpecErrors(SpecErrors(vec![conflict]))),
        );
    }
    let missing = missing(spec, inputs.secrets);
    if missing.is_empty() {
        (Some(Act::CreateJob(spec)), None)
    } else {
        let problem = CopyBlocker::SpecErrors(SpecErrors(missing));
        (Some(Act::Retry), Some(problem))
    }
}

fn missing(spec: &CopySpec, existing: &BTreeSet<String>) -> Vec<SpecError> {
    let all = spec.secrets().into_iter();
    all.filter(|it| !existing.contains(&it.name))
        .map(|it| SpecError::SecretMissing {
            field: it.field,
            name: it.name,
        })
        .collect()
}

/// Returns the decision after the Job could not be created.
pub fn refused(task: &EtcdCopyBackupsTask, why: String, now: Timestamp) -> Decision<'static> {
    let problem = CopyBlocker::Refused(why);
    decision(task, &JobState::None, Some(&problem), Some(Act::Retry), now)
}

fn decision<'a>(
    task: &EtcdCopyBackupsTask,
    job: &JobState,
    problem: Option<&CopyBlocker>,
    act: Option<Act<'a>>,
    now: Timestamp,
) -> Decision<'a> {
    let status = mirrored(task, job, problem, now);
    let before = task.status.clone().unwrap_or_default();
    if status == before {
        return Decision::of(act);
    }
    Decision {
        notice: Notice::of(&before, job, problem),
        status: Some(status),
        act,
    }
}
