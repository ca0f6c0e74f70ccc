//! Replaces pods that serve no client and that the upgrade engine cannot restart. Their deletion disrupts nothing.

use std::collections::BTreeMap;

use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::needs_spec_now;
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::etcds::apis::Apis;
use crate::etcds::observe::objects::revision;
use crate::etcds::observe::view::EtcdView;
use crate::relay::is_serving;
use crate::request::ApiError;

/// Applies a corrected spec to a member that has never run. The engine would wait for that member to be healthy.
pub(crate) async fn replace_restoring_pod(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<(), ApiError> {
    let objects = &view.observed.objects;
    let newest = objects.update_revision();
    if newest.is_none() || view.spec().suspended {
        return Ok(());
    }
    for pod in objects.pods.values() {
        if revision(pod) != newest && pod.metadata.deletion_timestamp.is_none() {
            apis.delete_pod_unchecked(pod).await?;
        }
    }
    Ok(())
}

/// Deletes the pods that [`stranded_pods`](crate::etcds::plan::update::stranded_pods) has selected.
pub(crate) async fn replace_stranded(apis: &Apis, pods: &[Pod], _: &Grant) -> Result<(), ApiError> {
    for pod in pods {
        tracing::info!(
            namespace = pod.namespace(),
            pod = pod.name_any(),
            "replacing a pod that cannot pull an outdated image"
        );
        apis.delete_pod_unchecked(pod).await?;
    }
    Ok(())
}

/// Applies a corrected spec to the `processes` that are down, while a task or their own failure blocks the update.
pub(crate) async fn replace_broken_pods(
    apis: &Apis,
    view: &EtcdView<'_>,
    processes: BTreeMap<MemberName, Process>,
) -> Result<(), ApiError> {
    let etcd = &view.observed.survey.etcd;
    for (member, process) in processes {
        if needs_spec_now(&process, view.template, view.spec(), etcd)
            && etcd.answers().all(|it| *it.0 != member)
            && let Some(pod) = view.pod_of(&member)
            && !is_serving(pod)
            && pod.metadata.deletion_timestamp.is_none()
            && apis.delete_pod_unchecked(pod).await?
        {
            let note = format!("{member} is down, and restarts with the current spec");
            apis.notify(view.etcd, "Update", "PodReplaced", &note).await;
        }
    }
    Ok(())
}
