//! Restarts a member: in place by patching its pod's images if that was prepared, and otherwise by deleting the pod.

use std::collections::BTreeMap;

use druid_common::clock::now;
use druid_operator_core::etcds::image_check::Verdict;
use druid_operator_core::etcds::in_place::{self, Fallback, Patchability, config};
use druid_operator_core::etcds::{incarnation, ready};
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::problem::Diagnostic as _;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::PatchParams;

use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::cache::{ImageChecks, Prepared};
use crate::etcds::observe::objects::revision;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::images::node_verdict;
use crate::etcds::state::StoredGrant;
use crate::request::ApiError;

/// How long a checked image is assumed to stay on its node.
const PREPARATION_TTL: SignedDuration = SignedDuration::from_mins(5);

fn patchability_of<'a>(
    view: &EtcdView<'_>,
    prepared: &'a Prepared,
    pod: &Pod,
) -> Option<&'a Patchability> {
    let Prepared {
        generation,
        pods,
        since,
    } = prepared;
    let is_valid = *generation == view.stateful_set()?.metadata.generation
        && now().duration_since(*since) < PREPARATION_TTL;
    pods.get(&incarnation(pod)).filter(|_| is_valid)
}

/// Returns the check that must finish before any member restarts.
pub(crate) fn preparing(view: &EtcdView<'_>, prepared: &Prepared) -> Option<String> {
    view.patchable()
        .find_map(|pod| match patchability_of(view, prepared, pod) {
            None => Some("comparing the pods with the new pod template".to_owned()),
            Some(Patchability::Pending(what)) => Some(what.clone()),
            Some(Patchability::Ready | Patchability::Never(_)) => None,
        })
}

/// Advances each pod's preparation for an in-place restart.
pub(crate) async fn prepare(
    context: &Context,
    view: &EtcdView<'_>,
    prepared: &Prepared,
    checks: &ImageChecks,
) -> Result<Prepared, ApiError> {
    let pods: Vec<_> = view.patchable().collect();
    let names: Vec<_> = pods.iter().map(|it| it.name_any()).collect();
    let files = context
        .network
        .mounted_configs(&view.sidecars(&context.apis.client), &names)
        .await;
    let mut found = BTreeMap::new();
    for (pod, file) in pods.into_iter().zip(files) {
        let patchability = match patchability_of(view, prepared, pod) {
            Some(never @ Patchability::Never(_)) => never.clone(),
            Some(_) | None => prepare_pod(&context.apis, view, checks, pod, &file).await?,
        };
        found.insert(incarnation(pod), patchability);
    }

    Ok(Prepared {
        generation: view.stateful_set().and_then(|it| it.metadata.generation),
        pods: found,
        since: now(),
    })
}

async fn prepare_pod(
    apis: &Apis,
    view: &EtcdView<'_>,
    checks: &ImageChecks,
    pod: &Pod,
    mounted: &Answered<String>,
) -> Result<Patchability, ApiError> {
    let never = |it| fallback_if_rejected(it).map(Patchability::Never);
    let of_pod = check_pod(apis, view, pod, mounted).await.or_else(never)?;
    let of_images = node_verdict(view, checks, pod)
        .unwrap_or(&Verdict::Lost)
        .patchability();
    Ok(of_pod.with_images(of_images))
}

/// Compares the pod with its new template, and makes kubelet mount the new configuration.
async fn check_pod(
    apis: &Apis,
    view: &EtcdView<'_>,
    pod: &Pod,
    mounted: &Answered<String>,
) -> Result<Patchability, ApiError> {
    let Some((set, template)) = view.stateful_set().zip(view.pod_template()) else {
        return Ok(Patchability::Never(Fallback::TemplateDiffers));
    };

    let old = apis
        .revision(&view.key.namespace, revision(pod).unwrap_or_default())
        .await?;
    if let Err(why) = in_place::check(pod, &old, set) {
        return Ok(Patchability::Never(why));
    }
    let (config, refresh) = config::judge(pod, mounted, template, now());
    if let Some(patch) = refresh {
        apis.patch_pod(pod, &patch, PatchParams::default()).await?;
    }
    Ok(config)
}

/// Restarts a member, provided that it still has the observed incarnation.
pub(crate) async fn restart(
    apis: &Apis,
    view: &EtcdView<'_>,
    prepared: &Prepared,
    member: &MemberName,
    seen: u64,
    grant: &StoredGrant,
) -> Result<(), ApiError> {
    let Some(pod) = view.pod_of(member).filter(|it| incarnation(it) == seen) else {
        return Ok(());
    };
    let fallback = match patchability_of(view, prepared, pod)
        .filter(|_| ready(pod) && !view.spec().upgrade.replace_pods)
    {
        Some(Patchability::Ready) => patch_images(apis, view, pod)
            .await
            .or_else(|it| fallback_if_rejected(it).map(Some))?,
        Some(Patchability::Never(why)) => Some(why.clone()),
        Some(Patchability::Pending(_)) | None => {
            return grant.delete_pod(apis, pod).await.map(drop);
        }
    };
    match fallback {
        Some(why) => replace_pod(apis, view, pod, &why, grant).await,
        None => Ok(()),
    }
}

/// Patches the pod's images, or returns why the pod must be replaced instead.
async fn patch_images(
    apis: &Apis,
    view: &EtcdView<'_>,
    pod: &Pod,
) -> Result<Option<Fallback>, ApiError> {
    let Some((template, newest)) = view
        .pod_template()
        .zip(view.observed.objects.update_revision())
    else {
        return Ok(Some(Fallback::TemplateDiffers));
    };
    let patch = in_place::patch(pod, template, newest, now());
    let admitted = apis
        .patch_pod(pod, &patch, PatchParams::default().dry_run())
        .await?;
    if !in_place::has_images(&admitted, template) {
        return Ok(Some(Fallback::ImagesRewritten));
    }
    apis.patch_pod(pod, &patch, PatchParams::default()).await?;
    Ok(None)
}

/// Deletes a pod that could not be restarted in place, and reports why.
pub(crate) async fn replace_pod(
    apis: &Apis,
    view: &EtcdView<'_>,
    pod: &Pod,
    why: &Fallback,
    grant: &StoredGrant,
) -> Result<(), ApiError> {
    if grant.delete_pod(apis, pod).await? {
        let (name, code, remedy) = (pod.name_any(), why.code(), why.remedy());
        let message = format!(
            "{name} is not upgraded in place ({code}): {why}; to upgrade in place, {remedy}"
        );
        tracing::info!(
            namespace = view.key.namespace,
            name = view.key.name,
            "{message}"
        );
        apis.notify(view.etcd, "Upgrade", "PodReplaced", &message)
            .await;
    }
    Ok(())
}

/// Converts a permanent rejection by the API server into a fallback. Transient errors remain errors.
fn fallback_if_rejected(error: ApiError) -> Result<Fallback, ApiError> {
    if error.is_rejection() {
        Ok(Fallback::Refused(error.to_string()))
    } else {
        Err(error)
    }
}
