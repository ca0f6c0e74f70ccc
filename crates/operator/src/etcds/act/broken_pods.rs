//! Replaces pods that serve no client and that the upgrade engine cannot restart. Their deletion disrupts nothing.

use std::collections::BTreeMap;

use druid_operator_core::etcds::{needs_spec_now, stranded};
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member::MemberName;
use kube::ResourceExt as _;

use crate::etcds::error::ReconcileError;
use crate::etcds::observe::objects::revision;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::grants::request_update;
use crate::etcds::plan::progress::Progress;
use crate::relay::is_serving;

/// Applies a corrected spec to a member that has never run. The engine would wait for that member to be healthy.
pub(crate) async fn replace_restoring_pod(
    view: &EtcdView<'_>,
    progress: &Progress,
) -> Result<(), ReconcileError> {
    let objects = &view.observed.objects;
    let newest = objects.update_revision();
    if newest.is_none() || !progress.failures.is_empty() || view.spec().suspended {
        return Ok(());
    }
    for pod in objects.pods.values() {
        if revision(pod) != newest && pod.metadata.deletion_timestamp.is_none() {
            view.apis.delete_pod_unchecked(pod).await?;
        }
    }
    Ok(())
}

/// Deletes pods that cannot pull an image which the template no longer uses. A change of images alone starts no
/// rolling update, so nothing else would replace these pods.
pub(crate) async fn replace_stranded(
    view: &EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let objects = &view.observed.objects;
    let old = objects
        .pods
        .values()
        .filter(|it| revision(it) != objects.update_revision());
    let all: Vec<_> = old.filter(|it| stranded(it)).cloned().collect();
    if all.is_empty() || request_update(view, progress).await?.is_none() {
        return Ok(());
    }
    for pod in &all {
        tracing::info!(
            namespace = view.key.namespace,
            pod = pod.name_any(),
            "replacing a pod that cannot pull an outdated image"
        );
        view.apis.delete_pod_unchecked(pod).await?;
    }
    Ok(())
}

/// Applies a corrected spec to the `processes` that are down, while a task or their own failure blocks the update.
pub(crate) async fn replace_broken_pods(
    view: &EtcdView<'_>,
    processes: BTreeMap<MemberName, Process>,
) -> Result<(), ReconcileError> {
    let etcd = &view.observed.survey.etcd;
    for (member, process) in processes {
        if needs_spec_now(&process, &view.template, view.spec(), etcd)
            && etcd.answers().all(|it| *it.0 != member)
            && let Some(pod) = view.pod_of(&member)
            && !is_serving(pod)
            && pod.metadata.deletion_timestamp.is_none()
            && view.apis.delete_pod_unchecked(pod).await?
        {
            let note = format!("{member} is down, and restarts with the current spec");
            view.notify("Update", "PodReplaced", &note).await;
        }
    }
    Ok(())
}
