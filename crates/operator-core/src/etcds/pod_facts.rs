//! Reads the [`PodFacts`] from the status of a member's pod.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus, Pod};

use super::failing_sidecars::may_vote;
use super::processes::container_failure;
use crate::pod_blocker::PodBlocker;
use crate::pods::{PodFacts, PodProblem, condition, is_true, readiness_changed_at, ready};

/// kubelet sets the start time and the first conditions of a pod within this time.
const FIRST_STATUS_DELAY: SignedDuration = SignedDuration::from_secs(3);
/// kubelet removes a deleted pod at the end of its grace period.
const DELETION_DELAY: SignedDuration = SignedDuration::from_secs(30);
/// How long a node may take to attach the volume and to pull the images.
const MAX_CREATION_TIME: SignedDuration = SignedDuration::from_mins(2);
/// One exit can be part of a restart.
const EXITS_OF_CRASH_LOOP: u32 = 2;

impl PodFacts {
    pub fn from_pod(pod: &Pod, now: Timestamp) -> Self {
        let labels = pod.metadata.labels.as_ref();
        let readiness_changed_at = readiness_changed_at(pod);
        let problem = PodProblem::from_pod(pod, now);

        Self {
            revision: labels.and_then(|labels| labels.get(druid_api::names::REVISION).cloned()),
            is_ready: ready(pod),
            is_etcd_ready: may_vote(pod) && problem != Some(PodProblem::NodeLost),
            is_scheduled: pod
                .spec
                .as_ref()
                .is_some_and(|spec| spec.node_name.is_some()),
            readiness_changed_at,
            has_been_ready: has_been_ready(pod, readiness_changed_at),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            problem,
        }
    }
}

impl PodProblem {
    fn from_pod(pod: &Pod, now: Timestamp) -> Option<Self> {
        if ready(pod) {
            return None;
        }
        if is_node_lost(pod, now) {
            return Some(Self::NodeLost);
        }
        if let Some(blocker) = PodBlocker::from_pod(pod, now) {
            return Some(Self::Blocked(blocker));
        }
        // The containers of a deleted pod are meant to stop.
        if pod.metadata.deletion_timestamp.is_some() {
            return is_deletion_overdue(pod, now).then_some(Self::NotStopping);
        }

        let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
        if let Some(container) = containers.find(|container| is_out_of_memory(container)) {
            let container = container.name.clone();
            return Some(Self::OutOfMemory { container });
        }

        match container_failure(pod, EXITS_OF_CRASH_LOOP) {
            Some(failure) if failure.exits >= EXITS_OF_CRASH_LOOP => Some(Self::Failing {
                container: failure.container,
                description: failure.description,
                restarts: failure.restarts,
            }),
            Some(_) | None => is_creation_overdue(pod, now).then_some(Self::NotCreated),
        }
    }
}

/// The condition `Ready` of a pod that has never been ready has not changed since the pod started.
fn has_been_ready(pod: &Pod, readiness_changed_at: Option<Timestamp>) -> bool {
    let started_at = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    let has_changed = started_at
        .zip(readiness_changed_at)
        .is_some_and(|(started, changed)| changed.duration_since(started.0) > FIRST_STATUS_DELAY);
    is_true(pod, "Ready") || has_changed
}

/// kubelet derives the condition `Ready` from `ContainersReady` and the readiness gates. If it has stopped reporting, the node
/// lifecycle controller changes only `Ready`, and later evicts the pod.
fn is_node_lost(pod: &Pod, now: Timestamp) -> bool {
    let gates = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.readiness_gates.as_ref());
    let mut gates = gates.into_iter().flatten();
    let kubelet_reports_ready =
        is_true(pod, "ContainersReady") && gates.all(|gate| is_true(pod, &gate.condition_type));

    if !is_deletion_overdue(pod, now) {
        return kubelet_reports_ready && !is_true(pod, "Ready");
    }
    let disruption = condition(pod, "DisruptionTarget").and_then(|it| it.reason.as_deref());
    kubelet_reports_ready || disruption == Some("DeletionByTaintManager")
}

/// The deletion timestamp is the end of the grace period.
fn is_deletion_overdue(pod: &Pod, now: Timestamp) -> bool {
    let deletion = pod.metadata.deletion_timestamp.as_ref();
    deletion.is_some_and(|at| now.duration_since(at.0) > DELETION_DELAY)
}

fn is_creation_overdue(pod: &Pod, now: Timestamp) -> bool {
    let Some(status) = &pod.status else {
        return false;
    };

    let started_at = status.start_time.as_ref();
    let is_old = started_at.is_some_and(|at| now.duration_since(at.0) > MAX_CREATION_TIME);
    is_old && status.phase.as_deref() == Some("Pending")
}

/// A container that is killed repeatedly runs for a moment in between.
fn is_out_of_memory(container: &ContainerStatus) -> bool {
    let was_killed = |state: &ContainerState| {
        let termination = state.terminated.as_ref();
        termination.is_some_and(|ended| ended.reason.as_deref() == Some("OOMKilled"))
    };
    !container.ready
        && container
            .state
            .iter()
            .chain(&container.last_state)
            .any(was_killed)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    /// Returns the facts at second 100 of an unready pod that has started at second 0.
    fn facts(change: impl FnOnce(&mut Value)) -> PodFacts {
        let mut pod = json!({
            "metadata": { "creationTimestamp": at(0) },
            "status": { "startTime": at(0), "conditions": [
                { "type": "Ready", "status": "False", "lastTransitionTime": at(1) },
                { "type": "ContainersReady", "status": "False" },
            ] },
        });
        change(&mut pod);
        PodFacts::from_pod(&serde_json::from_value(pod).unwrap(), at(100))
    }

    fn with_sidecar(restarts: u32, state: &Value, last_reason: &str) -> PodFacts {
        facts(|pod| {
            pod["status"]["containerStatuses"] = json!([{
                "name": "backup-restore", "ready": false, "restartCount": restarts, "image": "", "imageID": "",
                "state": state, "lastState": { "terminated": { "exitCode": 137, "reason": last_reason } },
            }]);
        })
    }

    #[test]
    fn pod_has_been_ready_if_its_readiness_has_changed_since_its_start() {
        assert!(!facts(|_| {}).has_been_ready);

        let later = |pod: &mut Value| {
            pod["status"]["conditions"][0]["lastTransitionTime"] = json!(at(60));
        };
        assert!(facts(later).has_been_ready);
    }

    #[test]
    fn oom_kill_is_named_also_between_two_kills() {
        let expected = PodProblem::OutOfMemory {
            container: "backup-restore".to_owned(),
        };
        for state in [json!({ "running": {} }), json!({ "waiting": {} })] {
            let problem = with_sidecar(1, &state, "OOMKilled").problem;
            assert_eq!(problem.as_ref(), Some(&expected));
        }
    }

    #[test]
    fn one_exit_is_not_a_crash_loop() {
        let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
        assert_eq!(with_sidecar(1, &waiting, "Error").problem, None);

        let problem = with_sidecar(2, &waiting, "Error").problem.unwrap();
        assert_eq!(
            problem.to_string(),
            "backup-restore: Error, exit code 137, 2 restarts"
        );
        assert!(!problem.is_node_unavailable());
    }

    #[test]
    fn node_is_lost_if_kubelet_has_not_made_the_pod_unready_or_does_not_delete_it() {
        let containers_ready = |pod: &mut Value| {
            pod["status"]["conditions"][1]["status"] = json!("True");
        };
        assert_eq!(facts(containers_ready).problem, Some(PodProblem::NodeLost));

        let gated = facts(|pod| {
            containers_ready(pod);
            pod["spec"] =
                json!({ "containers": [], "readinessGates": [{ "conditionType": "mesh" }] });
        });
        assert_eq!(gated.problem, None);

        let evicted = facts(|pod| {
            pod["metadata"]["deletionTimestamp"] = json!(at(60));
            pod["status"]["conditions"][1] = json!({ "type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager" });
        });
        assert_eq!(evicted.problem, Some(PodProblem::NodeLost));
    }

    #[test]
    fn container_that_cannot_be_killed_is_no_lost_node() {
        for (deadline, expected) in [(90, None), (60, Some(PodProblem::NotStopping))] {
            let deleted = facts(|pod| pod["metadata"]["deletionTimestamp"] = json!(at(deadline)));
            assert_eq!(deleted.problem, expected);
        }
    }
}
