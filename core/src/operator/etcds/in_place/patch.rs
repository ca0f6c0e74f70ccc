//! The patch of a pod's images, and how far kubelet is with it.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fallback::Fallback;
use crate::api::names;
use crate::operator::render::deviations::UPDATE_STRATEGY;

/// kubelet gives each of two containers 30 s to stop, one after the other.
const RESTART: SignedDuration = SignedDuration::from_secs(90);

/// What a pod was like when it was last patched. It is written into the pod by that very patch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patched {
    /// How often it was; 0 for never.
    pub count: u32,
    at: Timestamp,
    /// Those that got another image, by name.
    containers: BTreeMap<String, OldContainer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OldContainer {
    id: Option<String>,
    restarts: i32,
}

impl Patched {
    /// That of a pod.
    pub fn of(pod: &Pod) -> Self {
        let annotations = pod.metadata.annotations.as_ref();
        let text = annotations.and_then(|it| it.get(names::PATCHED));
        text.and_then(|it| serde_json::from_str(it).ok())
            .unwrap_or_default()
    }

    /// Whether this is still the container of before the patch. The image in a status proves nothing: it may be any
    /// name of the same digest.
    pub fn is_old(&self, status: &ContainerStatus) -> bool {
        self.containers
            .get(&status.name)
            .is_some_and(|old| match &status.container_id {
                Some(_) => status.container_id == old.id,
                None => status.restart_count == old.restarts,
            })
    }

    /// Whether kubelet has yet to start a container with its new image. The old etcd may still answer.
    pub fn is_pending(&self, pod: &Pod) -> bool {
        statuses(pod).any(|it| self.is_old(it))
    }

    /// Whether that has taken so long that another pod is the better hope.
    pub fn is_overdue(&self, pod: &Pod, now: Timestamp) -> bool {
        let stays = pod.metadata.deletion_timestamp.is_none();
        stays && self.is_pending(pod) && now.duration_since(self.at) > RESTART
    }

    /// How often a container was started again with the image that it has now.
    pub fn restarts(&self, status: &ContainerStatus) -> u32 {
        let before = self
            .containers
            .get(&status.name)
            .map_or(0, |it| i64::from(it.restarts) + 1);
        u32::try_from(i64::from(status.restart_count) - before).unwrap_or_default()
    }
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

/// The template of a StatefulSet's pods.
pub fn template_of(set: &StatefulSet) -> Option<&PodTemplateSpec> {
    set.spec.as_ref().map(|it| &it.template)
}

/// Whether a pod has the images of a template. It may have more containers: webhooks add some.
pub fn has_images(pod: &Pod, template: &PodTemplateSpec) -> bool {
    containers(template.spec.as_ref())
        .all(|it| image(pod.spec.as_ref(), &it.name) == it.image.as_deref())
}

/// Whether a patch makes of a pod all that the StatefulSet's template asks for. Template is compared with template:
/// what admission has added to the pod stays in it.
pub fn check(pod: &Pod, revision: &ControllerRevision, set: &StatefulSet) -> Result<(), Fallback> {
    let strategy = set
        .spec
        .as_ref()
        .and_then(|it| it.update_strategy.as_ref()?.type_.as_deref());
    if strategy != Some(UPDATE_STRATEGY) {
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

/// A template without what [`patch`] writes.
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
    metadata.annotations.as_ref()?.get(names::EVICTABLE_VOLUMES)
}

/// The strategic merge patch that makes a pod one of `revision`, if it still is as it was seen. Images and label
/// change in one write, so no crash leaves a pod whose label names other images than it has.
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
    // They run again when the node is restarted.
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
