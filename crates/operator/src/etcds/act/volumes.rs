//! Changes the PVCs of an Etcd.

use druid_core::operator::etcds::{Growth, growth};
use druid_core::operator::render::SpecError;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::ApiResource;

use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;

/// Expands the PVCs directly, because a StatefulSet's volume claim template is immutable. Returns an error for each
/// PVC that cannot be resized.
pub(crate) async fn expand_volumes(
    view: &mut EtcdView<'_>,
) -> Result<Vec<SpecError>, ReconcileError> {
    let Ok(pods) = &view.spec().pods else {
        return Ok(Vec::new());
    };
    let wanted = pods.volume.capacity;
    if view.observed.objects.capacity() == Some(wanted.value()) {
        return Ok(Vec::new());
    }
    let set = view.stateful_set().and_then(ResourceExt::uid);
    let key = format!("{wanted} {} {set:?}", view.spec().replicas);
    if view.cache.volumes.as_ref() == Some(&key) {
        return Ok(Vec::new());
    }
    let (apis, namespace) = (view.apis, &view.key.namespace);
    let kind = ApiResource::erase::<PersistentVolumeClaim>(&());
    let (mut complete, mut problems) = (true, Vec::new());
    for ordinal in 0..view.spec().replicas {
        let name = view.observed.objects.claim_of(&view.spec().pod(ordinal));
        let Some(name) = name else {
            return Ok(Vec::new());
        };
        let Some(claim) = apis.claim(namespace, &name).await? else {
            complete = false;
            continue;
        };
        let problem = match growth(&claim, wanted) {
            Growth::Unchanged => continue,
            Growth::CannotShrink(problem) => problem,
            Growth::Expand(patch) => match apis.change(namespace, &kind, &name, &patch).await {
                Ok(()) => continue,
                Err(error) if error.status().is_some_and(|it| it != 409 && it < 500) => {
                    SpecError::VolumeStays {
                        claim: name,
                        wanted: wanted.to_string(),
                        why: error.to_string(),
                    }
                }
                Err(error) => return Err(error.into()),
            },
        };
        complete = false;
        problems.push(problem);
    }
    view.cache.volumes = complete.then_some(key);
    Ok(problems)
}
