//! Gathers the inputs of [`druid_core::operator::etcds::defer_scale_out`].

use druid_core::etcd::member_template::TemplateHash;
use druid_core::operator::etcds::{
    DeferredScaleOut, EffectiveSpec, RevisionHistory, ScaleOutInputs, defer_scale_out,
};

use super::apis::Apis;
use super::cluster_objects::{ClusterObjects, revision};
use crate::operator::object_key::ObjectKey;
use crate::operator::request::ApiError;

/// Returns whether the spec adds members to an existing cluster that has no source cluster.
pub(super) fn adds_members(desired: &EffectiveSpec, objects: &ClusterObjects) -> bool {
    // Until its controller has seen the StatefulSet, no member exists.
    let set = objects.set.as_ref().and_then(|it| it.status.as_ref());
    let exists = set.is_some_and(|it| it.update_revision.is_some());
    let spec = &desired.spec;
    exists && desired.applies && spec.running() > objects.replicas() && spec.source.is_empty()
}

/// Decides whether the new members must wait for an update of the existing members.
pub(super) async fn deferred(
    apis: &Apis,
    key: &ObjectKey,
    desired: &EffectiveSpec,
    objects: &ClusterObjects,
    revisions: &RevisionHistory,
    template: &TemplateHash,
) -> Result<Option<DeferredScaleOut>, ApiError> {
    let (spec, running) = (&desired.spec, objects.replicas());
    let pods = (0..running).map(|ordinal| {
        let pod = objects.pods.get(&spec.pod(ordinal))?;
        Some(&revisions.0.get(revision(pod)?)?.template)
    });
    let upgrade = desired
        .etcd
        .status
        .as_ref()
        .and_then(|it| it.upgrade.as_ref());
    let record = upgrade.and_then(|it| it.record.as_ref());
    Ok(defer_scale_out(&ScaleOutInputs {
        spec,
        template,
        running,
        pods: pods.collect(),
        is_replacing: record.is_some_and(|it| it.current.is_some()),
        leases: &apis.leases(key).await?,
    }))
}
