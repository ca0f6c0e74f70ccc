//! The simulated image registry. The tag of a simulated image is the version that it declares, optionally followed by a
//! defect: `-missing`, `-crashes`, or `-contains-VERSION`.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use druid_operator_core::etcds::{BASE, NEXT};
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::Release;
use druid_upgrade::etcd::version::Version;
use serde_json::{Value, json};

use super::FakeCluster;
use crate::etcds::simulation::server::without_digest;

/// The registry, and admission on the way to it.
#[derive(Debug, Default)]
pub(in super::super) struct Registry {
    /// Whether admission rewrites the images of new pods to a mirror.
    pub(in super::super) has_mirror: bool,
    /// Whether the missing images have been pushed, and the cause of the crashes is gone.
    pub(in super::super) is_repaired: bool,
    /// An etcd image that a controller sets in each new member pod, in place of any image of the next version.
    pub(in super::super) enforced_image: Option<&'static str>,
    /// The etcd image in the first template of each Etcd.
    first_images: BTreeMap<String, Value>,
}

impl Registry {
    pub(super) fn admit(&self, pod_spec: &mut Value) {
        let containers = pod_spec["containers"].as_array_mut().unwrap();
        for it in containers.iter_mut().filter(|_| self.has_mirror) {
            it["image"] = json!(format!("mirror/{}", it["image"].as_str().unwrap()));
        }
    }

    /// Why a container with this image keeps waiting.
    pub(super) fn waiting_reason(&self, image: &Value) -> Option<&'static str> {
        let defect = image.as_str()?.rsplit('-').next();
        match defect.filter(|_| !self.is_repaired)? {
            "missing" => Some("ErrImagePull"),
            "crashes" => Some("CrashLoopBackOff"),
            _ => None,
        }
    }

    pub(super) fn lacks(&self, image: &Value) -> bool {
        self.waiting_reason(image) == Some("ErrImagePull")
    }
}

impl FakeCluster {
    /// Starts the members whose image works by now.
    pub(super) fn retry_images(&mut self) {
        let failing = self.members.iter_mut().filter(|it| it.1.failure.is_some());
        let repaired = failing
            .filter(|_| self.registry.is_repaired)
            .map(|(pod, it)| {
                (it.failure, it.shown) = (None, None);
                (pod.clone(), it.version)
            });
        for (pod, version) in repaired.collect::<Vec<_>>() {
            self.starts(&pod, version);
        }
    }

    /// Any pod can be evicted at any time, so the template must never get an image that a check could have rejected.
    pub(super) fn check_template(&mut self, etcd: &str) {
        let set = self.server.get("statefulsets", etcd).unwrap();
        let image = &set["spec"]["template"]["spec"]["containers"][0]["image"];
        let is_unusable = self.registry.lacks(image) || image.to_string().contains("-contains-");

        // The image with which an Etcd was created has had no check.
        let first_images = &mut self.registry.first_images;
        let is_first = first_images
            .entry(etcd.to_owned())
            .or_insert_with(|| image.clone())
            == image;
        let could_be_checked = self.node != super::Node::RunsNoJob && !self.listed(etcd).is_empty();

        if is_unusable && !is_first && could_be_checked {
            self.breaks(format!(
                "the template of {etcd} has the unusable image {image}"
            ));
        }
    }
}

/// The etcd version that an image really contains.
pub(super) fn version(image: &Value) -> Version {
    static NEXT_IMAGE: OnceLock<String> = OnceLock::new();
    let next =
        NEXT_IMAGE.get_or_init(|| ImageVector::default().images(Release::Next).unwrap().etcd);
    let image = without_digest(image.as_str().unwrap_or_default());
    let words = image.rsplit(['/', ':', '-', 'v']);
    let mut versions = words.filter_map(|it| it.parse::<Version>().ok());
    let tagged = versions.find(|it| it.minor.major == 3);
    tagged.unwrap_or(if image.ends_with(next.as_str()) {
        NEXT
    } else {
        BASE
    })
}
