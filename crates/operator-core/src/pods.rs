//! Pod helpers that several controllers share.

mod facts;

use druid_upgrade::etcd::links::SETTLE_TIME;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

pub use self::facts::{PodFacts, PodProblem};

/// Returns whether a pod is ready and not terminating.
pub fn ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|it| it.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|it| it.type_ == "Ready" && it.status == "True")
}

/// Whether a DNS cache can still have the previous address of the pod. A pod gets its address before it becomes ready, and
/// its node's clock can be ahead.
pub fn is_new(pod: &Pod, now: Timestamp) -> bool {
    let conditions = pod.status.as_ref().and_then(|it| it.conditions.as_ref());
    let ready = conditions
        .into_iter()
        .flatten()
        .find(|it| it.type_ == "Ready");
    let changed = ready.and_then(|it| it.last_transition_time.as_ref());
    changed.is_some_and(|time| now.duration_since(time.0).abs() < SETTLE_TIME)
}

/// Whether `address` belongs to the pod. On a dual-stack cluster, a Service may use another IP family than `podIP`.
pub fn has_address(pod: &Pod, address: &str) -> bool {
    pod.status.as_ref().is_some_and(|status| {
        let all = status.pod_ips.iter().flatten().map(|it| &it.ip);
        all.chain(&status.pod_ip).any(|it| it == address)
    })
}
