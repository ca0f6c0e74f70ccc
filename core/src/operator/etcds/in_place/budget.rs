//! The disruption budget during an in-place restart.
//!
//! A patched pod stays Ready for some seconds after its etcd has stopped serving, so the usual budget would let a
//! drain evict a second member. Until kubelet reports the new containers, the budget requires one more pod.
//!
//! Relabelling the pod would not work: the disruption controller does not recount when a pod leaves the selector.

use k8s_openapi::api::core::v1::Pod;

use super::Patched;
use crate::operator::render::Spec;

/// `minAvailable` while a member restarts in place. `None` for a single member, which has no quorum to protect.
pub fn min_available(spec: &Spec) -> Option<i32> {
    (spec.replicas > 1).then(|| i32::from(spec.quorum()) + 1)
}

/// Whether the budget may count this pod as available although its etcd is stopping.
pub fn is_restarting(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && Patched::of(pod).is_pending(pod)
}
