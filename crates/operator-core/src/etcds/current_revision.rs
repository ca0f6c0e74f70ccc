//! Lets Kubernetes advance `status.currentRevision` of a StatefulSet after a rolling update.
//!
//! etcd-druid reports an Etcd as ready only if that revision is the update revision, and Kubernetes 1.34 advances it only
//! under `RollingUpdate`. Gardener's role cannot write the status. The operator therefore selects that strategy for a
//! moment, when no pod is outdated. Every write of a pod template selects `OnDelete` again, also after a crash.
//!
//! A partition is no alternative: Kubernetes would recreate an evicted pod from the previous revision.

use k8s_openapi::api::apps::v1::StatefulSet;

use crate::render::deviations::UPDATE_STRATEGY;

/// Returns whether the operator, and not Kubernetes, replaces outdated pods.
pub fn is_on_delete(set: &StatefulSet) -> bool {
    let strategy = set
        .spec
        .as_ref()
        .and_then(|it| it.update_strategy.as_ref()?.type_.as_deref());
    strategy == Some(UPDATE_STRATEGY)
}

pub fn is_behind(set: &StatefulSet) -> bool {
    set.status
        .as_ref()
        .is_some_and(|it| it.current_revision != it.update_revision)
}

/// Returns whether `RollingUpdate` would advance the revision without replacing a pod.
pub fn can_advance(set: &StatefulSet) -> bool {
    let (Some(spec), Some(status)) = (&set.spec, &set.status) else {
        return false;
    };
    is_behind(set)
        && status.current_revision.is_some()
        && status.observed_generation == set.metadata.generation
        && spec.replicas > Some(0)
        && [
            Some(status.replicas),
            status.updated_replicas,
            status.ready_replicas,
        ] == [spec.replicas; 3]
}
