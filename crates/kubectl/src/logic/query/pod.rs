//! Sizes and places a query pod, and interprets its status.

use druid_api::{Etcd, names};
use druid_common::exit::USAGE;
use druid_operator_core::pods::{condition, is_true};
use druid_operator_core::render::QUERY_CONTAINER;
use druid_util::quantity;
use k8s_openapi::api::core::v1::{ContainerState, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_core::ResourceExt as _;

use super::problem::QueryProblem;
use super::protocol::Outcome;

pub(crate) const MEMORY_REQUEST: u64 = 16 << 20;
const DEFAULT_MEMORY_LIMIT: u64 = 512 << 20;
const SIGKILL: i32 = 9;
/// A container's exit code is above this value if a signal has ended it.
const SIGNAL_EXIT_BASE: i32 = 128;

/// The requests are small on purpose, and include no ephemeral storage. Under node pressure, kubelet first evicts the
/// pods that exceed their requests, so a query within a large request would outlast a member.
pub(crate) fn resources(memory_limit: Option<u64>) -> ResourceRequirements {
    let amounts = |cpu: &str, memory: u64| {
        [
            ("cpu".to_owned(), Quantity(cpu.to_owned())),
            ("memory".to_owned(), Quantity(memory.to_string())),
        ]
    };
    ResourceRequirements {
        requests: Some(amounts("50m", MEMORY_REQUEST).into()),
        limits: Some(amounts("1", memory_limit.unwrap_or(DEFAULT_MEMORY_LIMIT)).into()),
        claims: None,
    }
}

/// Returns the resources for a namespace that rejects [`resources`]. Its `LimitRange` and its quota admit the sidecar's.
pub(crate) fn fallback_resources(
    mut sidecar: ResourceRequirements,
    memory_limit: Option<u64>,
) -> ResourceRequirements {
    let Some(bytes) = memory_limit else {
        return sidecar;
    };
    let limit = Quantity(bytes.to_string());

    // A request must not exceed its limit.
    if let Some(requests) = &mut sidecar.requests
        && let Some(request) = requests.get_mut("memory")
        && quantity::bytes(&request.0).is_ok_and(|requested| requested > bytes)
    {
        request.clone_from(&limit);
    }

    let limits = sidecar.limits.get_or_insert_default();
    limits.insert("memory".to_owned(), limit);
    sidecar
}

/// Returns a member's node. The leader's is preferred, because its sidecar writes the newest snapshots.
pub(crate) fn local_store_node(etcd: &Etcd, pods: &[Pod]) -> Option<String> {
    let status = etcd.status.as_ref();
    let mut members = status
        .and_then(|it| it.members.as_ref())
        .into_iter()
        .flatten();
    let leader = members.find(|member| member.role.as_deref() == Some("Leader"));

    // The pods of Jobs have no StatefulSet revision.
    let mut pods: Vec<_> = pods
        .iter()
        .filter(|pod| pod.labels().contains_key(names::REVISION))
        .collect();
    pods.sort_by_key(|pod| leader.is_none_or(|leader| !leader.name.ends_with(&pod.name_any())));
    pods.iter()
        .find_map(|pod| pod.spec.as_ref()?.node_name.clone())
}

/// Also requires injected containers, because the store is unreachable until the proxy of a service mesh is ready.
pub(crate) fn is_started(pod: &Pod) -> bool {
    is_true(pod, "ContainersReady")
}

/// Returns why the pod has no node. That is no failure yet, because an autoscaler may add one.
pub(crate) fn scheduling_blocker(pod: &Pod) -> Option<String> {
    condition(pod, "PodScheduled")?.message.clone()
}

/// Returns why the pod cannot run or finish its query.
pub(crate) fn failure(pod: &Pod) -> Option<QueryProblem> {
    let status = pod.status.as_ref()?;
    // kubelet sets a reason if it rejects or evicts the pod, and at the pod's deadline.
    if let Some(reason) = &status.reason {
        let message = status.message.as_deref().unwrap_or_default();
        return Some(QueryProblem::Interrupted(format!("{reason}: {message}")));
    }

    let mut containers = status.container_statuses.iter().flatten();
    let container = containers.find(|container| container.name == QUERY_CONTAINER)?;
    container_failure(container.state.clone()?, image(pod))
}

fn container_failure(state: ContainerState, image: String) -> Option<QueryProblem> {
    if let Some(waiting) = state.waiting {
        let cause = waiting.message.unwrap_or_default();
        return match waiting.reason?.as_str() {
            "ErrImagePull" | "ErrImageNeverPull" | "ImagePullBackOff" | "InvalidImageName" => {
                Some(QueryProblem::ImageUnavailable { image, cause })
            }
            "CreateContainerConfigError" => Some(QueryProblem::PodNotStarted(cause)),
            // CRI-O reports a missing executable in this way, and containerd as a terminated container.
            "CreateContainerError" => Some(QueryProblem::ImageUnsupported { image, cause }),
            _ => None,
        };
    }

    let ended = state.terminated?;
    if ended.reason.as_deref() == Some("OOMKilled") {
        return Some(QueryProblem::OutOfMemory { cause: "OOMKilled" });
    }
    Some(match ended.exit_code {
        1..=SIGNAL_EXIT_BASE => {
            let message = ended.message.unwrap_or_default();
            let cause = message
                .lines()
                .next()
                .unwrap_or("its container failed")
                .to_owned();
            QueryProblem::ImageUnsupported { image, cause }
        }
        0 => QueryProblem::Interrupted("the query pod has lost its connection".to_owned()),
        code => QueryProblem::Interrupted(format!("the query pod exited with code {code}")),
    })
}

/// Returns the exit code of a query that ran to its end.
pub(crate) fn exit_code(outcome: Outcome, pod: &Pod) -> Result<u8, QueryProblem> {
    match outcome {
        // The plugin has accepted the same arguments, so the two versions differ.
        Outcome::Exited(USAGE) => Err(QueryProblem::ImageUnsupported {
            image: image(pod),
            cause: "its druid rejects the arguments".to_owned(),
        }),
        Outcome::Exited(code) => Ok(code),
        // With cgroup v1, the kernel kills only the largest process, and the container keeps running.
        Outcome::Killed { signal: SIGKILL } => Err(QueryProblem::OutOfMemory {
            cause: "SIGKILL, probably at its memory limit",
        }),
        Outcome::Killed { signal } => Err(QueryProblem::Interrupted(format!(
            "it received signal {signal}"
        ))),
        Outcome::ConfigMissing => Err(QueryProblem::ProviderSecretMissing),
        Outcome::Failed(cause) => Err(QueryProblem::Interrupted(cause)),
    }
}

fn image(pod: &Pod) -> String {
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let query = containers.find(|container| container.name == QUERY_CONTAINER);
    query.and_then(|it| it.image.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use druid_upgrade::problem::Diagnostic as _;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn fallback_has_the_resources_of_the_sidecar_and_the_specified_memory_limit() {
        let with_memory = |request: &str, limit: &str| -> ResourceRequirements {
            let requests = json!({ "cpu": "100m", "memory": request });
            let limits = json!({ "cpu": "2", "memory": limit });
            from_value(json!({ "requests": requests, "limits": limits })).unwrap()
        };
        let sidecar = with_memory("128Mi", "512Mi");

        for (limit, expected) in [
            (None, sidecar.clone()),
            (Some(1_000_000_000), with_memory("128Mi", "1000000000")),
            (Some(100_000_000), with_memory("100000000", "100000000")),
        ] {
            assert_eq!(fallback_resources(sidecar.clone(), limit), expected);
        }
    }

    #[test]
    fn container_state_names_the_cause() {
        let waiting = |reason: &str| json!({ "waiting": { "reason": reason } });
        let ended = |reason: &str, code: i32| json!({ "terminated": { "reason": reason, "exitCode": code } });

        for (state, code) in [
            (json!({ "running": {} }), None),
            (waiting("ContainerCreating"), None),
            (waiting("ErrImagePull"), Some("QueryImageUnavailable")),
            (
                waiting("CreateContainerConfigError"),
                Some("QueryPodNotStarted"),
            ),
            (ended("StartError", 128), Some("QueryImageUnsupported")),
            (ended("Error", 64), Some("QueryImageUnsupported")),
            (ended("OOMKilled", 137), Some("QueryOutOfMemory")),
            (ended("Error", 137), Some("QueryInterrupted")),
            (ended("Completed", 0), Some("QueryInterrupted")),
        ] {
            let pod =
                json!({ "status": { "containerStatuses": [{ "name": "query", "state": state }] } });
            let problem = failure(&from_value(pod).unwrap());
            assert_eq!(problem.map(|it| it.code()), code, "{state}");
        }
    }

    #[test]
    fn only_the_exit_code_of_a_finished_query_passes_through() {
        for (outcome, expected) in [
            (Outcome::Exited(3), Ok(3)),
            (Outcome::Exited(64), Err("QueryImageUnsupported")),
            (Outcome::Killed { signal: 9 }, Err("QueryOutOfMemory")),
            (Outcome::Killed { signal: 6 }, Err("QueryInterrupted")),
        ] {
            let result = exit_code(outcome, &Pod::default());
            assert_eq!(result.map_err(|it| it.code()), expected);
        }
    }

    #[test]
    fn local_store_is_read_on_the_node_of_the_leader_or_of_any_member() {
        let pods = ["main-0", "main-1"].map(|name| {
            let metadata = json!({ "name": name, "labels": { names::REVISION: "1" } });
            from_value(json!({ "metadata": metadata, "spec": { "nodeName": name } })).unwrap()
        });

        for (role, node) in [("Leader", "main-1"), ("Member", "main-0")] {
            let etcd = from_value(json!({
                "metadata": {},
                "spec": { "replicas": 2, "labels": {}, "etcd": {}, "backup": {} },
                "status": { "members": [{
                    "name": "main-1", "role": role, "status": "Ready", "reason": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                }] },
            }));
            assert_eq!(local_store_node(&etcd.unwrap(), &pods).unwrap(), node);
        }
    }
}
