//! Decides whether the pods of new members stay out of the StatefulSet.

use druid_api as api;
use druid_api::conditions::{Kind, find};
use druid_operator_core::etcds::{
    DeferredScaleOut, EffectiveSpec, RevisionHistory, ScaleOutInputs, defer_scale_out,
};
use druid_upgrade::etcd::member_template::TemplateHash;
use k8s_openapi::api::coordination::v1::Lease;

use crate::etcds::observe::objects::{ClusterObjects, revision};
use crate::etcds::observe::versions::stored_record;

/// Returns the reason of `ScaleOperationComplete` while that condition is false.
pub(crate) fn scaling_reason(etcd: &api::Etcd) -> Option<&str> {
    let condition = find(etcd.status.as_ref()?, Kind::ScaleOperationComplete)?;
    condition.is_false().then_some(condition.reason.as_str())
}

/// Returns whether the spec adds members to an existing cluster that has no source cluster, or has added members that
/// are not ready yet.
pub(crate) fn adds_members(desired: &EffectiveSpec, objects: &ClusterObjects) -> bool {
    // Until its controller has seen the StatefulSet, no member exists.
    let set = objects.set.as_ref().and_then(|it| it.status.as_ref());
    let exists = set.is_some_and(|it| it.update_revision.is_some());
    let spec = &desired.spec;
    let is_unfinished =
        spec.running() == objects.replicas() && scaling_reason(&desired.etcd).is_some();
    let adds = spec.running() > objects.replicas() || is_unfinished && spec.running() > 0;
    exists && desired.applies && adds && spec.source.is_empty()
}

/// Decides whether the new members must wait until the existing members are updated to `template`.
pub(crate) fn deferred_for_update(
    desired: &EffectiveSpec,
    objects: &ClusterObjects,
    revisions: &RevisionHistory,
    template: &TemplateHash,
    leases: &[Lease],
) -> Option<DeferredScaleOut> {
    let spec = &desired.spec;
    let pods = (0..objects.replicas()).map(|ordinal| {
        let pod = objects.pods.get(&spec.pod(ordinal))?;
        Some(&revisions.0.get(revision(pod)?)?.template)
    });
    let status = desired.etcd.status.as_ref();
    let applied_replicas =
        status.and_then(|status| status.observed_spec.as_ref()?["replicas"].as_u64());

    defer_scale_out(&ScaleOutInputs {
        spec,
        template,
        running: objects.replicas(),
        pods: pods.collect(),
        is_replacing: stored_record(&desired.etcd).is_some_and(|record| record.current.is_some()),
        has_started: applied_replicas >= Some(spec.replicas.into()),
        leases,
    })
}
