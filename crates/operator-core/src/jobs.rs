//! Reads the status of a Job and its pod. Source: `JobStatus` of `batch/v1`, Kubernetes v1.34.

use druid_api::conditions::Truth;
use druid_api::names;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::pod_blocker::PodBlocker;

/// A Job, with what its own status does not show.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedJob {
    pub job: Job,
    /// The newest pod.
    pub pod: Option<Pod>,
    pub blocker: Option<PodBlocker>,
}

impl From<Job> for ObservedJob {
    fn from(job: Job) -> Self {
        Self {
            job,
            pod: None,
            blocker: None,
        }
    }
}

impl ObservedJob {
    /// Returns the outcome of druid's `container`, once it is final.
    pub fn outcome(&self, container: &str) -> Option<JobOutcome> {
        self.outcome_beside_injected_containers(container)
            .or_else(|| outcome(&self.job))
    }

    /// Returns the last line of the termination message, if the latest run of `container` that has ended has failed.
    pub fn last_error(&self, container: &str) -> Option<&str> {
        let statuses = self
            .pod
            .as_ref()?
            .status
            .as_ref()?
            .container_statuses
            .as_ref()?;
        let own = statuses.iter().find(|status| status.name == container)?;
        let mut states = own.state.iter().chain(&own.last_state);
        let exit = states.find_map(|state| state.terminated.as_ref())?;
        if exit.exit_code == 0 {
            return None;
        }
        exit.message.as_deref()?.trim_end().lines().next_back()
    }

    /// Returns whether Kubernetes still runs the Job.
    pub fn is_active(&self) -> bool {
        outcome(&self.job).is_none()
    }

    /// The Job's status also depends on containers that admission has injected: a mesh proxy never exits, and a log agent
    /// may fail.
    fn outcome_beside_injected_containers(&self, container: &str) -> Option<JobOutcome> {
        let pod = self.pod.as_ref()?;
        let spec = pod.spec.as_ref()?;
        let status = pod.status.as_ref()?;
        // If Kubernetes has stopped the pod, as on a deadline or an eviction, the Job has the cause.
        let is_stopped = pod.metadata.deletion_timestamp.is_some() || status.reason.is_some();
        if is_stopped || spec.containers.len() == 1 {
            return None;
        }

        let mut containers = status.container_statuses.iter().flatten();
        let own = containers.find(|candidate| candidate.name == container)?;
        let exit = own.state.as_ref()?.terminated.as_ref()?;
        let complete = exit.exit_code == 0;
        if !complete && spec.restart_policy.as_deref() == Some("OnFailure") {
            return None;
        }

        // The Job would end with the same reasons.
        let reason = if complete {
            "CompletionsReached"
        } else {
            "BackoffLimitExceeded"
        };
        Some(JobOutcome {
            complete,
            reason: reason.to_owned(),
            message: format!("container {container} exited with code {}", exit.exit_code),
            at: exit.finished_at.as_ref().map(|time| time.0),
        })
    }
}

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
fn outcome(job: &Job) -> Option<JobOutcome> {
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
    all.find(|it| it.type_ == kind && Truth::from_status(&it.status) == Truth::True)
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a Job in whose pod the container `own` has exited, while a proxy still runs.
    fn meshed(exit_code: i32, restart_policy: &str) -> ObservedJob {
        let pod = json!({
            "spec": { "containers": [{ "name": "proxy" }, { "name": "own" }], "restartPolicy": restart_policy },
            "status": { "containerStatuses": [
                { "name": "proxy", "state": { "running": {} } },
                { "name": "own", "state": { "terminated": { "exitCode": exit_code } } },
            ] },
        });
        ObservedJob {
            pod: serde_json::from_value(pod).unwrap(),
            ..ObservedJob::default()
        }
    }

    fn has_succeeded(job: &ObservedJob) -> Option<bool> {
        Some(job.outcome("own")?.complete)
    }

    #[test]
    fn the_result_comes_from_the_own_container() {
        assert_eq!(has_succeeded(&meshed(0, "Never")), Some(true));
        assert_eq!(has_succeeded(&meshed(1, "Never")), Some(false));
        assert_eq!(has_succeeded(&meshed(1, "OnFailure")), None);

        let mut failed_by_proxy = meshed(0, "Never");
        let status = json!({ "conditions": [{ "type": "Failed", "status": "True" }] });
        failed_by_proxy.job.status = serde_json::from_value(status).unwrap();
        assert_eq!(has_succeeded(&failed_by_proxy), Some(true));
    }

    #[test]
    fn a_container_that_kubernetes_has_stopped_has_no_result() {
        let mut job = meshed(0, "Never");
        let status = job.pod.as_mut().unwrap().status.as_mut().unwrap();
        status.reason = Some("DeadlineExceeded".to_owned());
        assert_eq!(has_succeeded(&job), None);
    }
}
