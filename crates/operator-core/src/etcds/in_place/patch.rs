//! Builds the patch of a pod's images, and tracks kubelet's progress with it.

use std::collections::BTreeMap;

use druid_api::{annotation, names};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fallback::Fallback;
use crate::etcds::current_revision::is_on_delete;

/// kubelet gives each of two containers 30 s to stop, one after the other.
const RESTART_TIMEOUT: SignedDuration = SignedDuration::from_secs(90);

/// The state of a pod at its last patch. The same patch stores this value in an annotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patched {
    /// How many times the pod has been patched.
    pub count: u32,
    at: Timestamp,
    /// The containers whose image changed, by name.
    containers: BTreeMap<String, OldContainer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OldContainer {
    id: Option<String>,
    restarts: i32,
}

impl Patched {
    /// Reads the pod's annotation.
    pub fn of(pod: &Pod) -> Self {
        let annotations = pod.metadata.annotations.as_ref();
        let text = annotations.and_then(|it| it.get(names::PATCHED));
        text.and_then(|it| serde_json::from_str(it).ok())
            .unwrap_or_default()
    }

    /// Returns whether this is still the container from before the patch. The image in a container status is no
    /// evidence: it can be any name with the same digest.
    pub fn is_old(&self, status: &ContainerStatus) -> bool {
        self.containers
            .get(&status.name)
            .is_some_and(|old| match &status.container_id {
                Some(_) => status.container_id == old.id,
                None => status.restart_count == old.restarts,
            })
    }

    /// Returns whether kubelet has yet to start a container with its new image. The old etcd may still respond.
    pub fn is_pending(&self, pod: &Pod) -> bool {
        statuses(pod).any(|it| self.is_old(it))
    }

    /// Returns whether the restart has timed out, so that the pod should be replaced.
    pub fn is_overdue(&self, pod: &Pod, now: Timestamp) -> bool {
        let stays = pod.metadata.deletion_timestamp.is_none();
        stays && self.is_pending(pod) && now.duration_since(self.at) > RESTART_TIMEOUT
    }

    /// Returns how often a container has restarted with its current image.
    pub fn restarts(&self, status: &ContainerStatus) -> u32 {
        let before = self
            .containers
            .get(&status.name)
            .map_or(0, |it| i64::from(it.restarts) + 1);
        u32::try_from(i64::from(status.restart_count) - before).unwrap_or_default()
    }
}

/// Returns whether kubelet is restarting the pod's containers. The pod stays Ready for some seconds of that time.
pub fn is_restarting(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && Patched::of(pod).is_pending(pod)
}

pub(in super::super) fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|it| it.container_statuses.iter().flatten())
}

fn containers(spec: Option<&PodSpec>) -> impl Iterator<Item = &Container> {
    spec.into_iter().flat_map(|it| {
        it.containers
            .iter()
            .chain(it.init_containers.iter().flatten())
    })
}

pub(super) fn image<'a>(spec: Option<&'a PodSpec>, container: &str) -> Option<&'a str> {
    containers(spec)
        .find(|it| it.name == container)?
        .image
        .as_deref()
}

pub fn template_of(set: &StatefulSet) -> Option<&PodTemplateSpec> {
    set.spec.as_ref().map(|it| &it.template)
}

/// Returns whether a pod has the images of a template, ignoring containers that webhooks have added.
pub fn has_images(pod: &Pod, template: &PodTemplateSpec) -> bool {
    containers(template.spec.as_ref())
        .all(|it| image(pod.spec.as_ref(), &it.name) == it.image.as_deref())
}

/// Checks that patching the images is enough to update the pod. The old and new templates are compared, so anything
/// that admission added to the pod is ignored and kept.
pub fn check(pod: &Pod, revision: &ControllerRevision, set: &StatefulSet) -> Result<(), Fallback> {
    if !is_on_delete(set) {
        return Err(Fallback::UpdateStrategy);
    }
    let old = revision
        .data
        .as_ref()
        .and_then(|it| PodTemplateSpec::deserialize(&it.0["spec"]["template"]).ok());
    let (old, new) = old.zip(template_of(set)).ok_or(Fallback::TemplateDiffers)?;
    let restarts_etcd = image(old.spec.as_ref(), "etcd") != image(new.spec.as_ref(), "etcd");
    if !restarts_etcd || unpatchable(&old, pod) != unpatchable(new, pod) {
        return Err(Fallback::TemplateDiffers);
    }
    if !has_images(pod, &old) {
        return Err(Fallback::ImagesRewritten);
    }
    let mut ours =
        containers(pod.spec.as_ref()).filter(|it| image(new.spec.as_ref(), &it.name).is_some());
    if ours.any(|it| it.image_pull_policy.as_deref() == Some("Always")) {
        return Err(Fallback::PullsAlways);
    }
    Ok(())
}

/// Returns the template without the fields that [`patch`] writes.
fn unpatchable(template: &PodTemplateSpec, pod: &Pod) -> PodTemplateSpec {
    let mut rest = template.clone();
    let annotations = &mut rest.metadata.get_or_insert_default().annotations;
    let annotations = annotations.get_or_insert_default();
    annotations.remove(names::CONFIG_CHECKSUM);
    if evictable_volumes(&pod.metadata).is_none() {
        annotations.remove(names::EVICTABLE_VOLUMES);
    }
    let spec = rest.spec.get_or_insert_default();
    for container in spec
        .containers
        .iter_mut()
        .chain(spec.init_containers.iter_mut().flatten())
    {
        container.image = None;
    }
    rest
}

pub(super) fn config_checksum(template: &PodTemplateSpec) -> Option<&String> {
    template
        .metadata
        .as_ref()?
        .annotations
        .as_ref()?
        .get(names::CONFIG_CHECKSUM)
}

fn evictable_volumes(metadata: &ObjectMeta) -> Option<&String> {
    annotation(metadata, names::EVICTABLE_VOLUMES)
}

/// Returns the strategic merge patch that moves a pod to `revision`, provided that the pod is unchanged. Images and
/// revision label change in one write, so a crash cannot leave them inconsistent.
pub fn patch(pod: &Pod, template: &PodTemplateSpec, revision: &str, now: Timestamp) -> Value {
    let wanted = template.spec.clone().unwrap_or_default();
    let changes = |name: &str| {
        image(Some(&wanted), name).is_some_and(|it| image(pod.spec.as_ref(), name) != Some(it))
    };
    let old = |it: &ContainerStatus| OldContainer {
        id: it.container_id.clone(),
        restarts: it.restart_count,
    };
    let patched = Patched {
        count: Patched::of(pod).count.wrapping_add(1),
        at: now,
        containers: statuses(pod)
            .filter(|it| changes(&it.name))
            .map(|it| (it.name.clone(), old(it)))
            .collect(),
    };
    let images = |all: &[Container]| -> Value {
        all.iter()
            .map(|it| json!({ "name": it.name, "image": it.image }))
            .collect()
    };
    let mut spec = json!({ "containers": images(&wanted.containers) });
    // Init containers run again after a node restart.
    if let Some(init) = &wanted.init_containers {
        spec["initContainers"] = images(init);
    }
    // Pods of earlier druid versions lack the annotation. An existing value stays: admission may have extended it.
    let evictable =
        evictable_volumes(&pod.metadata).or_else(|| evictable_volumes(template.metadata.as_ref()?));
    json!({
        "metadata": {
            "resourceVersion": pod.metadata.resource_version,
            "labels": { names::REVISION: revision },
            "annotations": {
                names::CONFIG_CHECKSUM: config_checksum(template),
                names::CONFIG_REFRESH: null,
                names::EVICTABLE_VOLUMES: evictable,
                names::PATCHED: json!(patched).to_string(),
            },
        },
        "spec": spec,
    })
}
