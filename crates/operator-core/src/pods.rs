//! Pod helpers that several controllers share.

mod facts;

use druid_upgrade::etcd::links::SETTLE_TIME;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

pub use self::facts::{PodFacts, PodProblem};
pub use crate::pod_conditions::{condition, condition_if, is_true};

/// Returns when the pod last became ready or unready.
pub(crate) fn readiness_changed_at(pod: &Pod) -> Option<Timestamp> {
    Some(condition(pod, "Ready")?.last_transition_time.as_ref()?.0)
}

/// Returns whether a pod is ready and not terminating.
pub fn ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && is_true(pod, "Ready")
}

/// Whether a DNS cache can still have the previous address of the pod. A pod gets its address before it becomes ready, and
/// its node's clock can be ahead.
pub fn is_new(pod: &Pod, now: Timestamp) -> bool {
    readiness_changed_at(pod).is_some_and(|time| now.duration_since(time).abs() < SETTLE_TIME)
}

/// Whether `address` belongs to the pod. On a dual-stack cluster, a Service may use another IP family than `podIP`.
pub fn has_address(pod: &Pod, address: &str) -> bool {
    pod.status.as_ref().is_some_and(|status| {
        let all = status.pod_ips.iter().flatten().map(|it| &it.ip);
        all.chain(&status.pod_ip).any(|it| it == address)
    })
}
