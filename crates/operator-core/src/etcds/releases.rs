//! The etcd versions in the operator's image vector.

use druid_api::names;
use druid_upgrade::etcd::version::{Minor, Version};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use thiserror::Error;

use super::pinned_images::is_same_name;
use crate::images::{BASE, ImageVector, ImageVectorError, NEXT};
use crate::render::deviations::without_added_defaults;
use crate::render::{Images, Release, checksum};

/// The available etcd versions, with their images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Releases {
    /// The version that the feature gate `UpgradeEtcdVersion` selects if it is `false`.
    pub base: (Version, Images),
    /// The version that the feature gate `UpgradeEtcdVersion` selects if it is `true`.
    pub next: (Version, Images),
    /// The versions after `next`, in ascending order.
    later: Vec<(Version, Images)>,
}

impl Releases {
    pub fn new(vector: &ImageVector) -> Result<Self, ImageVectorError> {
        let of = |release, otherwise| {
            let images = vector.images(release)?;
            let declared = vector.etcd_version(release);
            let version = declared.or_else(|| tagged_version(&images.etcd));
            Ok((version.unwrap_or(otherwise), images))
        };
        let next = of(Release::Next, NEXT)?;
        let later = vector.later().into_iter().filter(|it| *it > next.0);
        Ok(Self {
            base: of(Release::Base, BASE)?,
            later: later
                .map(|it| of(Release::Later(it), it))
                .collect::<Result<_, _>>()?,
            next,
        })
    }

    /// Returns all entries in ascending order.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = Release> {
        let later = self.later.iter().map(|it| Release::Later(it.0));
        [Release::Base, Release::Next].into_iter().chain(later)
    }

    /// Returns the versions of all entries in ascending order.
    pub fn versions(&self) -> Vec<Version> {
        self.all().map(|release| self.of(release).0).collect()
    }

    /// Returns the version and images of an entry.
    pub fn of(&self, release: Release) -> &(Version, Images) {
        match release {
            Release::Base => &self.base,
            Release::Next => &self.next,
            Release::Later(version) => self
                .later
                .iter()
                .find(|it| it.0 == version)
                .unwrap_or(&self.next),
        }
    }

    /// Returns the entry with this version, or with the closest patch of its minor version, preferring a later patch.
    pub fn with(&self, version: Version) -> Option<Release> {
        let mut patches = self
            .all()
            .filter(|it| self.of(*it).0.minor == version.minor);
        let later = patches.find(|it| self.of(*it).0 >= version);
        later.or_else(|| self.latest(version.minor))
    }

    /// Returns the entry whose sidecar image and etcd configuration go with this version.
    pub fn release_for(&self, version: Version) -> Release {
        self.with(version).unwrap_or(if version > self.next.0 {
            Release::Later(version)
        } else {
            Release::Base
        })
    }

    /// Returns the etcd image of exactly this version.
    pub fn etcd_image(&self, version: Version) -> Option<&str> {
        let (found, images) = self.of(self.with(version)?);
        (*found == version).then_some(images.etcd.as_str())
    }

    /// Returns the latest patch of a minor version.
    pub fn latest(&self, minor: Minor) -> Option<Release> {
        self.all().rfind(|it| self.of(*it).0.minor == minor)
    }

    /// Infers the etcd version from an image reference: a mirror of an image in the vector, or a tag such as `v3.5.27`,
    /// `3.5.27-r1` or `etcd-3.5.27`.
    pub fn version_in(&self, image: &str) -> Option<Version> {
        let mut entries = self.all().map(|it| self.of(it));
        let entry = entries.find(|it| is_same_name(&it.1.etcd, image));
        entry.map(|it| it.0).or_else(|| tagged_version(image))
    }

    /// The etcd version in a StatefulSet that etcd-druid wrote, for a takeover of members that are unreachable.
    /// `None` unless the pod template was rendered with this ConfigMap.
    ///
    /// etcd-druid sets `backend-bbolt-freelist-type` only while its feature gate is on, and etcd-wrapper has
    /// etcd 3.5 from v0.7.0 on. The patch version in a wrapper after v0.8 is unknown, so the latest patch in the image
    /// vector stands in for it.
    pub fn rendered_by_etcd_druid(&self, set: &StatefulSet, config: &ConfigMap) -> Option<Version> {
        let annotations = set
            .spec
            .as_ref()?
            .template
            .metadata
            .as_ref()?
            .annotations
            .as_ref()?;
        // An interrupted takeover may have updated the ConfigMap, but not yet the StatefulSet.
        let before_takeover = without_added_defaults(config.clone());
        let checksums = [config, &before_takeover].map(checksum);
        if !checksums.contains(annotations.get(names::CONFIG_CHECKSUM)?) {
            return None;
        }
        let mut lines = config.data.as_ref()?.values().flat_map(|it| it.lines());
        let has_key = lines.any(|it| it.starts_with("backend-bbolt-freelist-type:"));
        let wrapper = template_image(set, "etcd")?.rsplit_once("etcd-wrapper:v0.");
        let wrapper = wrapper.and_then(|(_, tag)| tag.split('.').next()?.parse::<u32>().ok());
        Some(if wrapper > Some(8) {
            self.of(self.latest(self.next.0.minor)?).0
        } else if has_key || wrapper >= Some(7) {
            self.next.0
        } else {
            self.base.0
        })
    }
}

pub fn tagged_version(image: &str) -> Option<Version> {
    let name = image.split('@').next()?;
    let (_, tag) = name
        .rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))?;
    let digits = tag.strip_prefix("etcd-").unwrap_or(tag);
    let digits = digits.strip_prefix('v').unwrap_or(digits);
    let end = digits.find(|it: char| !it.is_ascii_digit() && it != '.');
    let version: Version = digits[..end.unwrap_or(digits.len())].parse().ok()?;
    // Other tags are not etcd versions: etcd-wrapper v0.8.0 contains etcd 3.5.27.
    (version.minor.major == 3).then_some(version)
}

/// Returns the image of a container in the pod template.
pub fn template_image<'a>(set: &'a StatefulSet, container: &str) -> Option<&'a str> {
    let pod = set.spec.as_ref()?.template.spec.as_ref()?;
    let container = pod.containers.iter().find(|it| it.name == container)?;
    container.image.as_deref()
}

/// No version is requested, and the running version cannot be determined. With a wrong guess, the members could not
/// read their data, or would be upgraded without a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the etcd version of image {image} is unknown, and no member responds; set \
     spec.upgrade.enabled to true if it is {next}, and to false if it is {base}"
)]
pub struct UnknownRelease {
    pub image: String,
    pub base: Version,
    pub next: Version,
}

impl Releases {
    /// Returns the error for a StatefulSet of an unknown version.
    pub fn unknown(&self, set: &StatefulSet) -> UnknownRelease {
        UnknownRelease {
            image: template_image(set, "etcd").unwrap_or_default().to_owned(),
            base: self.base.0,
            next: self.next.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn images(number: u8) -> Images {
        Images {
            etcd: format!("registry:5000/etcd-wrapper:v0.{number}.0"),
            backup_restore: format!("registry:5000/etcdbrctl:v0.{number}.0"),
            init: "alpine:3".to_owned(),
        }
    }

    fn releases() -> Releases {
        Releases {
            base: (Version::new(3, 4, 34), images(1)),
            next: (Version::new(3, 5, 27), images(2)),
            later: Vec::new(),
        }
    }

    fn set(etcd: &str, sidecar: &str, revision: &str) -> StatefulSet {
        serde_json::from_value(serde_json::json!({
            "spec": { "selector": {}, "serviceName": "s", "template": { "spec": { "containers": [
                { "name": "etcd", "image": etcd }, { "name": "backup-restore", "image": sidecar },
            ] } } },
            "status": { "replicas": 1, "updateRevision": revision },
        }))
        .unwrap()
    }

    #[test]
    fn the_version_at_a_takeover_is_read_from_matching_objects_only() {
        let config = |file: &str| ConfigMap {
            data: Some([("etcd.conf.yaml".to_owned(), file.to_owned())].into()),
            ..ConfigMap::default()
        };
        let gate_off = config("name: a\n");
        let gate_on = config("name: a\nbackend-bbolt-freelist-type: map\n");
        let taken_over = config("name: a\npre-vote: true\n");
        let latest = Version::new(3, 5, 34);
        let mut releases = releases();
        releases.later.push((latest, images(3)));
        for (tag, rendered_with, found, expected) in [
            ("v0.8.0", &gate_on, &gate_on, Some(NEXT)),
            ("v0.9.0", &gate_on, &gate_on, Some(latest)),
            ("v0.6.2", &gate_off, &gate_off, Some(BASE)),
            ("v0.6.2", &gate_off, &taken_over, Some(BASE)),
            ("v0.7.0", &gate_off, &gate_off, Some(NEXT)),
            ("latest", &gate_on, &gate_on, Some(NEXT)),
            ("v0.6.2", &gate_off, &gate_on, None),
        ] {
            let mut set = set(&format!("mirror/etcd-wrapper:{tag}"), "sidecar", "a");
            let annotations = [(names::CONFIG_CHECKSUM.to_owned(), checksum(rendered_with))];
            let template = &mut set.spec.as_mut().unwrap().template;
            template.metadata.get_or_insert_default().annotations = Some(annotations.into());
            let version = releases.rendered_by_etcd_druid(&set, found);
            assert_eq!(version, expected, "{tag}");
        }
    }

    #[test]
    fn version_comes_from_known_image_or_tag() {
        let of = |image: &str| releases().version_in(image).map(|it| it.to_string());
        let next = images(2).etcd;
        assert_eq!(of(&next).as_deref(), Some("3.5.27"));
        for (image, version) in [
            ("quay.io/coreos/etcd:v3.5.27", Some("3.5.27")),
            ("localhost:5000/etcd:3.4.34-r1", Some("3.4.34")),
            ("etcd:v3.4.34@sha256:00", Some("3.4.34")),
            ("localhost:5000/etcd", None),
            ("druid.local/druid:etcd-3.5.27", Some("3.5.27")),
            ("mirror/etcd-wrapper:v0.1.0", Some("3.4.34")),
            ("mirror/etcd-wrapper:v0.8.1", None),
            ("etcd:latest", None),
            ("etcd", None),
        ] {
            assert_eq!(of(image).as_deref(), version, "{image}");
        }
    }

    #[test]
    fn a_vector_entry_without_etcd_version_has_the_version_of_its_tag() {
        let entry = serde_json::json!({ "name": "etcd-wrapper-next", "ref": "druid:etcd-3.5.34" });
        let overrides = ImageVector::parse(&serde_json::json!({ "images": [entry] })).unwrap();
        let releases = Releases::new(&ImageVector::default().overridden_by(overrides)).unwrap();
        assert_eq!(releases.next.0, Version::new(3, 5, 34));
        assert_eq!(releases.etcd_image(NEXT), None);
        assert_eq!(releases.with(NEXT), Some(Release::Next));
    }
}
