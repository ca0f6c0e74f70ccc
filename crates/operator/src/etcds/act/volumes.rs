//! Changes the PVCs of an Etcd.

use druid_api::conditions::{Kind, find};
use druid_common::clock::now;
use druid_operator_core::etcds::{Growth, LeftoverPvc, Placement, growth, is_scheduled};
use druid_operator_core::render::SpecError;
use druid_operator_core::spec_approval::is_reconcile_requested;
use druid_operator_core::status::is_scale_out_reason;
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::problem::Diagnostic as _;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::ApiResource;
use serde_json::json;

use crate::etcds::apis::Apis;
use crate::etcds::cache::PvcCache;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// Expands the PVCs directly, because a StatefulSet's volume claim template is immutable. Returns an error for each
/// PVC that cannot be resized. The template says nothing about a PVC: a new one gets its size, but a kept one does not.
pub(crate) async fn expand_volumes(
    apis: &Apis,
    view: &EtcdView<'_>,
    cache: &mut PvcCache,
) -> Result<Vec<SpecError>, ReconcileError> {
    let Ok(pods) = &view.spec().pods else {
        return Ok(Vec::new());
    };
    if cache.are_in_sync || !view.spec().has_pods() || view.stateful_set().is_none() {
        return Ok(Vec::new());
    }

    let wanted = pods.volume.capacity;
    let is_template_current = view.observed.objects.capacity() == Some(wanted.value());
    if !is_template_current || is_reconcile_requested(view.etcd) {
        cache.unexpandable.clear();
    }

    let namespace = &view.key.namespace;
    let kind = ApiResource::erase::<PersistentVolumeClaim>(&());
    let (mut complete, mut problems) = (true, Vec::new());
    let pvcs = member_pvcs(apis, view).await?;
    for pvc in &pvcs {
        let name = pvc.name_any();
        let uid = pvc.uid().unwrap_or_default();
        if cache.unexpandable.contains(&uid) {
            continue;
        }

        let problem = match growth(pvc, &pvcs, wanted, view.observed.objects.capacity()) {
            Growth::Unchanged => continue,
            Growth::AwaitsBinding => {
                complete = false;
                continue;
            }
            Growth::CannotShrink(problem) => problem,
            Growth::Expand(patch) => match apis.change(namespace, &kind, &name, &patch).await {
                Ok(()) => continue,
                Err(error) if error.status().is_some_and(|it| it != 409 && it < 500) => {
                    SpecError::VolumeStays {
                        pvc: name,
                        wanted: wanted.to_string(),
                        why: error.to_string(),
                    }
                }
                Err(error) => return Err(error.into()),
            },
        };

        // Such a PVC predates the StatefulSet, so no change of the spec has failed. An error would fail every reconcile of
        // a Gardener shoot, whose operator may not patch PVCs.
        if is_template_current {
            apis.warn(
                view.etcd,
                "Reconcile",
                "VolumeNotExpanded",
                &problem.with_remedy(),
            )
            .await;
            cache.unexpandable.push(uid);
            continue;
        }
        complete = false;
        problems.push(problem);
    }
    cache.are_in_sync = complete;
    Ok(problems)
}

/// Returns the PVCs that exist. The watch reports when a missing PVC is created.
async fn member_pvcs(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Vec<PersistentVolumeClaim>, ApiError> {
    let mut pvcs = Vec::new();
    for ordinal in 0..view.spec().replicas {
        if let Some(name) = view.observed.objects.pvc_of(&view.spec().pod(ordinal)) {
            pvcs.extend(apis.pvc(&view.key.namespace, &name).await?);
        }
    }
    Ok(pvcs)
}

/// Deletes the unused PVCs that keep the pods of a scale-out pending. Returns the remedy if the user has to do that.
pub(crate) async fn delete_leftover_pvcs(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Option<String>, ApiError> {
    let spec = view.spec();
    let objects = &view.observed.objects;
    let scaling = view
        .status()
        .and_then(|it| find(it, Kind::ScaleOperationComplete));
    let scaling = scaling.filter(|it| is_scale_out_reason(&it.reason));
    let started = scaling.and_then(|it| it.last_transition_time.at());
    let (Some(started), Answered::Known(listed)) = (started, &view.observed.survey.etcd.membership)
    else {
        return Ok(None);
    };
    if view.pods().all(is_scheduled) {
        return Ok(None);
    }

    // A member can join after the observation. Only Leases that are newer than the member list show that.
    let leases = &apis.leases(view.key).await?;
    let pods = &objects.pods;
    let placement = Placement { spec, pods, leases };
    for ordinal in 0..spec.replicas {
        let pod = placement.pending_new_pod(ordinal, listed, now());
        let Some((pod, name)) = pod.zip(objects.pvc_of(&spec.pod(ordinal))) else {
            continue;
        };
        let Some(pvc) = apis.pvc(&view.key.namespace, &name).await? else {
            continue;
        };
        let lease = placement.lease(ordinal);
        let deleted = match LeftoverPvc::classify(&pvc, pod, started).zip(lease) {
            None => continue,
            Some((LeftoverPvc::Retained, _)) => false,
            Some((LeftoverPvc::Unused, lease)) => {
                match delete_pvc(apis, &view.key.namespace, &pvc, lease).await {
                    Ok(()) => true,
                    Err(error) if error.status() == Some(403) => false,
                    Err(error) => return Err(error),
                }
            }
        };
        if !deleted {
            let pod = spec.pod(ordinal);
            return Ok(Some(format!(
                "pod {pod} is pending, and PVC {name} may tie it to an occupied node; if so, delete the PVC and the pod"
            )));
        }
        apis.delete(pod).await?;
        let note = format!("Deleted the unused PVC {name} of a pending new member");
        apis.notify(view.etcd, "Scale", "UnusedClaimDeleted", &note)
            .await;
    }
    Ok(None)
}

/// Fails with a conflict if the member's Lease has changed, because the PVC may then belong to a member that has started.
pub(super) async fn delete_pvc(
    apis: &Apis,
    namespace: &str,
    pvc: &PersistentVolumeClaim,
    lease: &Lease,
) -> Result<(), ApiError> {
    let unchanged = json!({ "metadata": { "resourceVersion": lease.resource_version() } });
    let kind = ApiResource::erase::<Lease>(&());
    apis.change(namespace, &kind, &lease.name_any(), &unchanged)
        .await?;
    tracing::info!(
        namespace,
        name = pvc.name_any(),
        "deleting a PVC that no member uses"
    );
    apis.delete(pvc).await
}
