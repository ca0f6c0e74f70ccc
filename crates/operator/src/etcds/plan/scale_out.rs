//! Gathers the inputs of the decisions that keep the pods of new members out of the StatefulSet.

use druid_api as api;
use druid_api::conditions::{Kind, find};
use druid_common::clock::now;
use druid_operator_core::etcds::{
    DeferredScaleOut, EffectiveSpec, Placement, RevisionHistory, ScaleOutInputs, defer_scale_out,
};
use druid_operator_core::ops_task::replaced_member;
use druid_upgrade::etcd::member_template::TemplateHash;

use crate::etcds::apis::Apis;
use crate::etcds::observe::objects::{ClusterObjects, revision};
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Returns the reason of `ScaleOperationComplete` while that condition is false.
pub(crate) fn scaling_reason(etcd: &api::Etcd) -> Option<&str> {
    let condition = find(etcd.status.as_ref()?, Kind::ScaleOperationComplete)?;
    (condition.status == "False").then_some(condition.reason.as_str())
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

/// Decides whether the new members must wait until the existing members are updated and have nodes.
pub(crate) async fn deferred(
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
    let status = desired.etcd.status.as_ref();
    let record = status.and_then(|it| it.upgrade.as_ref()?.record.as_ref());
    let applied = status.and_then(|it| it.observed_spec.as_ref()?["replicas"].as_u64());
    let leases = &apis.leases(key).await?;
    let deferred = defer_scale_out(&ScaleOutInputs {
        spec,
        template,
        running,
        pods: pods.collect(),
        is_replacing: record.is_some_and(|it| it.current.is_some()),
        has_started: applied >= Some(spec.replicas.into()),
        leases,
    });
    if deferred.is_some() {
        return Ok(deferred);
    }
    let tasks = apis.tasks(&key.namespace).await?;
    let placement = Placement {
        spec,
        pods: &objects.pods,
        leases,
    };
    Ok(placement.withhold_new_pods(running, replaced_member(&key.name, &tasks), now()))
}
