//! Reads the status of a Job. Source: `JobStatus` of `batch/v1`, Kubernetes v1.34.

use druid_api::names;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobOutcome {
    /// Whether the Job succeeded.
    pub complete: bool,
    pub reason: String,
    pub message: String,
    /// The transition time of the terminal condition.
    pub at: Option<Timestamp>,
}

/// Returns the outcome of a finished Job. By then, all of its pods have terminated.
pub fn outcome(job: &Job) -> Option<JobOutcome> {
    let found = |kind: &str| condition(job, kind);
    let (complete, condition) = match (found("Complete"), found("Failed")) {
        (Some(it), _) => (true, it),
        (None, Some(it)) => (false, it),
        (None, None) => return None,
    };
    Some(JobOutcome {
        complete,
        reason: condition.reason.clone().unwrap_or_default(),
        message: condition.message.clone().unwrap_or_default(),
        at: condition.last_transition_time.as_ref().map(|it| it.0),
    })
}

/// Returns the start time, or the creation time if the Job has not started.
pub fn start_time(job: &Job) -> Option<Timestamp> {
    let started = job.status.as_ref().and_then(|it| it.start_time.as_ref());
    let created = job.metadata.creation_timestamp.as_ref();
    started.or(created).map(|it| it.0)
}

pub fn has_had_pod(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| {
        // The Job controller lists a finished pod here before it counts that pod.
        let uncounted = status.uncounted_terminated_pods.iter();
        let mut uncounted = uncounted
            .flat_map(|it| [&it.succeeded, &it.failed])
            .flatten();
        status.active.max(status.succeeded).max(status.failed) > Some(0)
            || uncounted.any(|it| !it.is_empty())
    })
}

/// Returns a condition if its status is `True`.
pub fn condition<'a>(job: &'a Job, kind: &str) -> Option<&'a JobCondition> {
    let all = job.status.as_ref().and_then(|it| it.conditions.as_deref());
    let mut all = all.unwrap_or_default().iter();
    all.find(|it| it.type_ == kind && it.status == "True")
}

/// The kind of a Job's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobPurpose {
    /// An Etcd with any UID.
    Etcd,
    Task,
    Other,
}

pub fn purpose(job: &Job) -> JobPurpose {
    let owners = job.metadata.owner_references.as_deref();
    let ours = |it: &&OwnerReference| it.api_version == names::API_VERSION;
    let mut kinds = owners.unwrap_or_default().iter().filter(ours);
    match kinds.next().map(|it| it.kind.as_str()) {
        Some("Etcd") => JobPurpose::Etcd,
        Some("EtcdOpsTask") => JobPurpose::Task,
        Some(_) | None => JobPurpose::Other,
    }
}

/// Returns whether the object with this UID owns the Job.
pub fn is_owned_by(job: &Job, uid: &str) -> bool {
    let owners = job.metadata.owner_references.as_deref();
    owners.unwrap_or_default().iter().any(|it| it.uid == uid)
}
