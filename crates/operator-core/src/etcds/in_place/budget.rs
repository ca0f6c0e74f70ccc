//! The disruption budget during an in-place restart.
//!
//! A patched pod stays Ready for some seconds after its etcd has stopped serving, so the usual budget would let a
//! drain evict a second member. Until kubelet reports the new containers, the budget requires one more pod.
//!
//! Relabelling the pod would not work: the disruption controller does not recount when a pod leaves the selector.

use druid_upgrade::Replacement;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::Patched;
use crate::render::Spec;

/// A restart that was decided longer ago has been abandoned, for example by a pause.
const PATCH_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// Returns `minAvailable` while a member restarts in place. `None` for a single member, which has no quorum to protect.
pub fn min_available(spec: &Spec) -> Option<i32> {
    (spec.replicas > 1).then(|| i32::from(spec.quorum()) + 1)
}

/// Returns whether the patch of this outdated pod is about to follow. An operator that resumes after a crash must not
/// restore the budget only to tighten it again.
pub fn is_patch_due(pod: &Pod, replacement: &Replacement, now: Timestamp) -> bool {
    pod.metadata.deletion_timestamp.is_none()
        && replacement.failed.is_none()
        && now.duration_since(replacement.since) < PATCH_TIMEOUT
}

/// Returns whether the budget may count this pod as available although its etcd is stopping.
pub fn is_restarting(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && Patched::of(pod).is_pending(pod)
}
