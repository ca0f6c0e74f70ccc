//! The releases of etcd that the operator has images of, and which of them a StatefulSet has.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use thiserror::Error;

use super::revisions::RevisionHistory;
use crate::api::names;
use crate::etcd::version::{Minor, Version};
use crate::operator::images::{ImageVector, ImageVectorError};
use crate::operator::render::{Images, Release, checksum};

/// The release in the image `etcd-wrapper` if the image vector does not say it: that of etcd-druid v0.37.1.
pub const BASE: Version = Version::new(3, 4, 34);
/// The same for `etcd-wrapper-next`.
pub const NEXT: Version = Version::new(3, 5, 27);

/// The releases that the operator knows, with their images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Releases {
    /// That of today.
    pub base: (Version, Images),
    /// The next one.
    pub next: (Version, Images),
    /// Those after it, in order.
    later: Vec<(Version, Images)>,
}

impl Releases {
    /// Those of an image vector.
    pub fn new(vector: &ImageVector) -> Result<Self, ImageVectorError> {
        let of = |release, otherwise| {
            Ok((
                vector.etcd_version(release).unwrap_or(otherwise),
                vector.images(release)?,
            ))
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

    /// All of them, in order.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = Release> {
        let later = self.later.iter().map(|it| Release::Later(it.0));
        [Release::Base, Release::Next].into_iter().chain(later)
    }

    /// One of [`Self::all`].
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

    /// The one with this version of etcd, or with another patch of it.
    pub fn with(&self, version: Version) -> Option<Release> {
        let same = self.all().find(|it| self.of(*it).0 == version);
        same.or_else(|| self.all().find(|it| self.of(*it).0.minor == version.minor))
    }

    /// The latest of a series.
    pub fn latest(&self, series: Minor) -> Option<Release> {
        self.all().rfind(|it| self.of(*it).0.minor == series)
    }

    /// The version of etcd in an image that is not from the image vector: one of ours from another
    /// registry, or one whose tag says it, as `v3.5.27`, `3.5.27-r1` or `etcd-3.5.27`.
    pub fn version_in(&self, image: &str) -> Option<Version> {
        let name = |image: &str| image.rsplit('/').next().map(str::to_owned);
        let mut ours = self.all().map(|it| self.of(it));
        if let Some((version, _)) = ours.find(|it| name(&it.1.etcd) == name(image)) {
            return Some(*version);
        }
        let name = image.split('@').next()?;
        let (_, tag) = name
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'))?;
        let digits = tag.strip_prefix("etcd-").unwrap_or(tag);
        let digits = digits.strip_prefix('v').unwrap_or(digits);
        let end = digits.find(|it: char| !it.is_ascii_digit() && it != '.');
        let version: Version = digits[..end.unwrap_or(digits.len())].parse().ok()?;
        // The tags of etcd-wrapper are its own: v0.8.0 has etcd 3.5.27 in it.
        (version.minor.major >= 3).then_some(version)
    }
}

/// A template cannot be made one of a release: pods run an image that somebody has chosen himself, and
/// none of that release is known.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "a member is to be put back to etcd {wanted}, and spec.etcd.image is {image} with etcd {has}; set \
     spec.etcd.image to the one of {wanted} that it ran"
)]
pub struct OwnImage {
    /// What is to run.
    pub wanted: Version,
    /// The image that is there.
    pub image: String,
    /// What is in it.
    pub has: Version,
}

impl Releases {
    /// Whether a template can be made one of this release. `own`: the image that somebody has chosen
    /// himself; pods get that one and no other.
    ///
    /// # Errors
    /// If another release is known to be in it.
    pub fn can_run(&self, wanted: Version, own: Option<&str>) -> Result<(), OwnImage> {
        let Some(image) = own else { return Ok(()) };
        match self.version_in(image).filter(|has| *has != wanted) {
            None => Ok(()),
            Some(has) => Err(OwnImage {
                wanted,
                image: image.to_owned(),
                has,
            }),
        }
    }
}

impl Releases {
    /// The etcd version in a StatefulSet that etcd-druid wrote, for a takeover of members that cannot be asked.
    /// `None` unless the pod template was rendered with this ConfigMap.
    ///
    /// etcd-druid sets `backend-bbolt-freelist-type` only while its feature gate is on, and etcd-wrapper has
    /// etcd 3.5 from v0.7.0 on.
    pub fn rendered_by_etcd_druid(&self, set: &StatefulSet, config: &ConfigMap) -> Option<Version> {
        let annotations = set
            .spec
            .as_ref()?
            .template
            .metadata
            .as_ref()?
            .annotations
            .as_ref()?;
        if *annotations.get(names::CONFIG_CHECKSUM)? != checksum(config) {
            return None;
        }
        let mut lines = config.data.as_ref()?.values().flat_map(|it| it.lines());
        let has_key = lines.any(|it| it.starts_with("backend-bbolt-freelist-type:"));
        let wrapper = image(Some(set), "etcd")?.rsplit_once("etcd-wrapper:v0.");
        let wrapper = wrapper.and_then(|(_, tag)| tag.split('.').next()?.parse::<u32>().ok());
        Some(if has_key || wrapper >= Some(7) {
            self.next.0
        } else {
            self.base.0
        })
    }
}

/// The image of a container of the template.
fn image<'a>(set: Option<&'a StatefulSet>, name: &str) -> Option<&'a str> {
    let pod = set?.spec.as_ref()?.template.spec.as_ref()?;
    let container = pod.containers.iter().find(|it| it.name == name)?;
    container.image.as_deref()
}

/// Members run a series that the operator has no image of. Pods of another could not read their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "its members run etcd {0}, and the image vector has no image of that series; add one as etcd-wrapper-{0}"
)]
pub struct NoImage(pub Version);

/// The release that the template of a StatefulSet is of: its images say so, or, if they are none of
/// ours, what it was last known to be made from, or what its members run. Without a StatefulSet, it is the one that
/// they ran. `None`: nothing says it. `own_image`: whether somebody has chosen the image of etcd himself.
pub fn release_of(
    set: Option<&StatefulSet>,
    releases: &Releases,
    revisions: &RevisionHistory,
    runs: Option<Version>,
    own_image: bool,
) -> Result<Option<Release>, NoImage> {
    if let Some(release) = only(releases.all(), |it| {
        Some(releases.of(it).1.etcd.as_str()) == image(set, "etcd")
    }) {
        return Ok(Some(release));
    }
    let revision = set.and_then(|it| it.status.as_ref()?.update_revision.as_ref());
    let template = revision.and_then(|it| revisions.0.get(it));
    let tagged = || releases.version_in(image(set, "etcd")?);
    let version = match set {
        Some(_) => template.map(|it| it.version).or(runs).or_else(tagged),
        None => revisions.ran(),
    };
    let known = version.and_then(|it| releases.with(it));
    // Later releases have the sidecar of the next one, so its image does not tell them apart.
    if let Some(version) = version.filter(|it| *it > releases.next.0 && !own_image) {
        return known.map(Some).ok_or(NoImage(version));
    }
    let has_sidecar =
        |it| Some(releases.of(it).1.backup_restore.as_str()) == image(set, "backup-restore");
    Ok(only(releases.all().take(2), has_sidecar).or(known))
}

fn only(all: impl Iterator<Item = Release>, fits: impl Fn(Release) -> bool) -> Option<Release> {
    let mut found = all.filter(|it| fits(*it));
    found.next().filter(|_| found.next().is_none())
}

/// Nobody asks for a release of etcd, and nothing tells which one the members run. Pods of the wrong one
/// could not read their data, or would be upgraded without a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "it is not known which release of etcd is in the image {image}, and no member answers; set \
     spec.upgrade.enabled to true if it is {next}, and to false if it is {base}"
)]
pub struct UnknownRelease {
    /// The image that is there.
    pub image: String,
    /// The release before.
    pub base: Version,
    /// The next one.
    pub next: Version,
}

impl Releases {
    /// That the release of this template is not known.
    pub fn unknown(&self, set: &StatefulSet) -> UnknownRelease {
        UnknownRelease {
            image: image(Some(set), "etcd").unwrap_or_default().to_owned(),
            base: self.base.0,
            next: self.next.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::member_template::MemberTemplate;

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
        for (tag, rendered_with, found, expected) in [
            ("v0.6.2", &gate_off, &gate_off, Some(BASE)),
            ("v0.7.0", &gate_off, &gate_off, Some(NEXT)),
            ("latest", &gate_on, &gate_on, Some(NEXT)),
            ("v0.6.2", &gate_off, &gate_on, None),
        ] {
            let mut set = set(&format!("mirror/etcd-wrapper:{tag}"), "sidecar", "a");
            let annotations = [(names::CONFIG_CHECKSUM.to_owned(), checksum(rendered_with))];
            let template = &mut set.spec.as_mut().unwrap().template;
            template.metadata.get_or_insert_default().annotations = Some(annotations.into());
            let version = releases().rendered_by_etcd_druid(&set, found);
            assert_eq!(version, expected, "{tag}");
        }
    }

    #[test]
    fn the_version_in_an_image_is_ours_or_in_its_tag() {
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
    fn a_template_is_of_the_release_whose_images_it_has() {
        let mut revisions = RevisionHistory::default();
        let (one, two) = (images(1), images(2));
        let runs = |etcd: &str, sidecar: &str, revisions: &RevisionHistory, runs| {
            release_of(
                Some(&set(etcd, sidecar, "r1")),
                &releases(),
                revisions,
                runs,
                true,
            )
            .unwrap()
        };
        let of = |etcd: &str, sidecar: &str, revisions: &RevisionHistory| {
            runs(etcd, sidecar, revisions, None)
        };
        let (base, next) = (Some(Release::Base), Some(Release::Next));
        assert_eq!(of(&two.etcd, "x", &revisions), next);
        assert_eq!(of(&one.etcd, &two.backup_restore, &revisions), base);
        assert_eq!(of("mine", &two.backup_restore, &revisions), next);
        assert_eq!(of("mine", "x", &revisions), None);
        assert_eq!(of("mine:v3.5.26", "x", &revisions), next);
        // Taken over from an etcd-druid with other images: the members say it.
        for (version, release) in [
            (Version::new(3, 4, 34), base),
            (Version::new(3, 5, 27), next),
            (Version::new(3, 5, 30), next),
            (Version::new(3, 6, 15), None),
        ] {
            assert_eq!(runs("mine", "x", &revisions, Some(version)), release);
        }
        revisions.note(
            "r1",
            MemberTemplate::plain(Version::new(3, 5, 28)),
            ["r1"].into_iter(),
        );
        assert_eq!(of("mine", "x", &revisions), next);
    }

    #[test]
    fn a_template_with_an_image_of_somebody_s_own_can_be_of_no_other_release() {
        let old = Version::new(3, 4, 34);
        let can = |own| releases().can_run(old, own);
        let why = can(Some("mine/etcd:v3.5.27")).unwrap_err();
        assert_eq!((why.wanted, why.has), (old, Version::new(3, 5, 27)));
        assert!(why.to_string().contains("mine/etcd:v3.5.27"), "{why}");
        // The image of before, one that says nothing, and those of the image vector.
        for own in [Some("mine/etcd:v3.4.34"), Some("mine/etcd@sha256:00"), None] {
            assert_eq!(can(own), Ok(()), "{own:?}");
        }
    }

    #[test]
    fn a_later_series_is_never_taken_for_the_one_whose_sidecar_it_has() {
        let later = Version::new(3, 6, 15);
        let set = set("moved", &images(2).backup_restore, "r1");
        let of = |releases: &Releases| {
            release_of(
                Some(&set),
                releases,
                &RevisionHistory::default(),
                Some(later),
                false,
            )
        };
        let mut releases = releases();
        assert_eq!(of(&releases), Err(NoImage(later)));
        releases.later.push((later, images(3)));
        assert_eq!(of(&releases), Ok(Some(Release::Later(later))));
    }
}
