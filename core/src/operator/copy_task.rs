//! An `EtcdCopyBackupsTask`, from its finalizer to its end: a Job copies, and its status says how that
//! went. [`decide`] says what is to be written and done next.
//!
//! # Where it differs from etcd-druid v0.37.1, and why
//!
//! - A missing Secret of any provider is told of, and no Job is made until it is there. (It notices that
//!   of a Local store only.)
//! - A copy from or to ECS has its credentials; one between two that need different ones is not begun, and
//!   says so. (It makes a Job without credentials, which fails.)
//! - A task that has succeeded is over: its Job can go, and is not made again.
//! - A task that accepts a loss after its copy was refused has its Job made anew.
//! - A Job of somebody else under the name of the task's is told of and left alone.
//! - What the Job says is written when it changes.

mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use thiserror::Error;

pub use status::Notice;

use crate::api::{EtcdCopyBackupsTask, EtcdCopyBackupsTaskStatus, names};
use crate::operator::jobs::{self, JobOutcome};
use crate::operator::render::{CopySpec, SpecError, SpecErrors, copy_accepts_loss, copy_job_name};
use crate::problem::Diagnostic;
use status::{mirrored, succeeded};

/// Why a task is not begun. What it displays is `lastError`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CopyBlocker {
    /// Nothing can be made from it, or Secrets are missing.
    #[error("the Job cannot be made: {}", problems_text(.0))]
    SpecErrors(SpecErrors),
    /// Another Job has its name.
    #[error("Job {0} is there, and is none of this task; delete it, or give the task another name")]
    JobTaken(String),
    /// The API server does not take the Job.
    #[error("the Job cannot be made: {0}")]
    Refused(String),
}

fn problems_text(problems: &SpecErrors) -> String {
    let all = problems.0.iter();
    let all: Vec<_> = all.map(Diagnostic::with_remedy).collect();
    all.join("; ")
}

/// The Job of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JobState {
    /// There is none.
    #[default]
    None,
    /// There is one that does not belong to the task.
    Foreign,
    /// It is being deleted.
    Leaves,
    /// It is refused what its task accepts by now.
    Refused {
        /// Its uid.
        uid: String,
    },
    /// It has not ended.
    Runs {
        /// Its uid.
        uid: String,
    },
    /// It has ended.
    Ended {
        /// Its uid.
        uid: String,
        /// How.
        how: JobOutcome,
    },
}

impl JobState {
    /// What is seen of it. `task`: the uid of the task. `accepts_loss`: whether that says so.
    pub fn of(job: &Job, task: &str, accepts_loss: bool) -> Self {
        let uid = job.metadata.uid.clone().unwrap_or_default();
        if !jobs::is_of(job, task) {
            return Self::Foreign;
        }
        if job.metadata.deletion_timestamp.is_some() {
            return Self::Leaves;
        }
        match jobs::ended(job) {
            Some(how) if how.complete => Self::Ended { uid, how },
            Some(_) | None if accepts_loss && !copy_accepts_loss(job) => Self::Refused { uid },
            Some(how) => Self::Ended { uid, how },
            None => Self::Runs { uid },
        }
    }
}

/// Everything that the decision depends on, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct CopyTaskInputs<'a> {
    /// The task.
    pub task: &'a EtcdCopyBackupsTask,
    /// What it asks for.
    pub wanted: &'a Result<CopySpec, SpecErrors>,
    /// Which Secrets of those that it names are there.
    pub secrets: &'a BTreeSet<String>,
    /// Its Job.
    pub job: &'a JobState,
}

/// What is to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act<'a> {
    /// Put our finalizer on the task.
    AddFinalizer,
    /// Take it off.
    RemoveFinalizer,
    /// Delete the Job with this uid.
    DeleteJob(&'a str),
    /// Make the Job.
    CreateJob(&'a CopySpec),
    /// Reconcile again later: no watch reports what is missing.
    Retry,
}

/// What to write, and then to do.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision<'a> {
    /// The status, if it changes.
    pub status: Option<EtcdCopyBackupsTaskStatus>,
    /// What people are told once it is written.
    pub notice: Option<Notice>,
    /// What to do.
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

/// Says what is to be written and done next.
pub fn decide<'a>(seen: &CopyTaskInputs<'a>, now: Timestamp) -> Decision<'a> {
    let task = seen.task;
    let finalizers = task.metadata.finalizers.as_deref().unwrap_or_default();
    let marked = finalizers.iter().any(|it| it == names::FINALIZER);
    if task.metadata.deletion_timestamp.is_some() {
        return Decision::of(leaving(seen.job).filter(|_| marked));
    }
    if !marked {
        return Decision::of(Some(Act::AddFinalizer));
    }
    let (act, problem) = next(seen);
    decision(task, seen.job, problem.as_ref(), act, now)
}

/// The finalizer stays until the Job is gone.
fn leaving(job: &JobState) -> Option<Act<'_>> {
    match job {
        JobState::None | JobState::Foreign => Some(Act::RemoveFinalizer),
        JobState::Leaves => None,
        JobState::Refused { uid } | JobState::Runs { uid } | JobState::Ended { uid, .. } => {
            Some(Act::DeleteJob(uid))
        }
    }
}

fn next<'a>(seen: &CopyTaskInputs<'a>) -> (Option<Act<'a>>, Option<CopyBlocker>) {
    match seen.job {
        JobState::Runs { .. } | JobState::Ended { .. } | JobState::Leaves => return (None, None),
        JobState::Refused { uid } => return (Some(Act::DeleteJob(uid)), None),
        JobState::None | JobState::Foreign if succeeded(seen.task) => return (None, None),
        JobState::Foreign => {
            let name = copy_job_name(seen.task.metadata.name.as_deref().unwrap_or_default());
            return (Some(Act::Retry), Some(CopyBlocker::JobTaken(name)));
        }
        JobState::None => {}
    }
    let spec = match seen.wanted {
        // A watch reports another spec.
        Err(problems) => return (None, Some(CopyBlocker::SpecErrors(problems.clone()))),
        Ok(spec) => spec,
    };
    if let Err(two) = spec.ecs_secret() {
        return (None, Some(CopyBlocker::SpecErrors(SpecErrors(vec![two]))));
    }
    let missing = missing(spec, seen.secrets);
    if missing.is_empty() {
        (Some(Act::CreateJob(spec)), None)
    } else {
        let problem = CopyBlocker::SpecErrors(SpecErrors(missing));
        (Some(Act::Retry), Some(problem))
    }
}

fn missing(spec: &CopySpec, there: &BTreeSet<String>) -> Vec<SpecError> {
    let all = spec.secrets().into_iter();
    all.filter(|it| !there.contains(&it.name))
        .map(|it| SpecError::SecretMissing {
            field: it.field,
            name: it.name,
        })
        .collect()
}

/// The status after the API server has said no to a Job.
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
