//! Maps between exact etcd versions and images for one Etcd.

use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::apps::v1::StatefulSet;
use thiserror::Error;

use super::pinned_images::{PinnedImages, only};
use super::releases::{Releases, template_image};
use super::revisions::RevisionHistory;
use super::selected_version::{agreed_version, selected_image, selected_version};
use crate::render::Images;

/// All sources of etcd images for one Etcd.
#[derive(Clone, Copy, Debug)]
pub struct Catalog<'a> {
    /// The operator's image vector.
    pub releases: &'a Releases,
    /// `spec.etcd.image`, which takes the place of the image vector.
    pub custom: Option<&'a str>,
    /// The images in use.
    pub pinned: &'a PinnedImages,
}

/// The pod template needs a version for which no image is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the members need etcd {0}, and no image of that version is known; add one to the image vector, or set \
     spec.etcd.image to an image with that version in its tag"
)]
pub struct NoImage(pub Version);

impl<'a> Catalog<'a> {
    /// Returns the version that the name of the custom image declares.
    pub fn custom_version(self) -> Option<Version> {
        self.releases.version_in(self.custom?)
    }

    /// Returns whether there is a custom image that declares no version.
    pub fn is_untagged(self) -> bool {
        self.custom.is_some() && self.custom_version().is_none()
    }

    /// Returns the image that the spec or the image vector offers for a version. A custom image that declares no
    /// version is offered for the running one, so it can never change the version.
    pub fn offered(self, version: Version) -> Option<&'a str> {
        match self.custom {
            Some(image) => self
                .custom_version()
                .is_none_or(|it| it == version)
                .then_some(image),
            None => self.releases.etcd_image(version),
        }
    }

    /// Returns the image that the pod template has for a version.
    pub fn image(self, version: Version) -> Result<&'a str, NoImage> {
        self.pinned
            .get(version)
            .or_else(|| self.offered(version))
            .or_else(|| self.releases.etcd_image(version))
            .ok_or(NoImage(version))
    }

    /// Returns the image to check for a version, which is pinned if the check accepts it.
    pub fn candidate(self, version: Version) -> Result<&'a str, NoImage> {
        self.offered(version)
            .map_or_else(|| self.image(version), Ok)
    }

    /// Returns the exact version in the pod template, or the last one if the StatefulSet is gone. `running` has the
    /// version of each member that answers. `None` if the Etcd is new, or if nothing shows its version.
    pub fn template_version(
        self,
        set: Option<&StatefulSet>,
        revisions: &RevisionHistory,
        running: &[Version],
    ) -> Option<Version> {
        let Some(set) = set else {
            return revisions.last_known_version();
        };
        let image = selected_image(set)?;

        // Only the members know the version of an image that declares none.
        let is_undeclared = self.custom == Some(image) && self.custom_version().is_none();
        if is_undeclared && let Some(agreed) = agreed_version(running) {
            return Some(agreed);
        }

        let latest = running.iter().max().copied();
        selected_version(set).or_else(|| self.inferred_version(set, revisions, latest))
    }

    /// Infers the version of a template that etcd-druid or an earlier druid has written. `latest` is the latest version
    /// that a member reports.
    fn inferred_version(
        self,
        set: &StatefulSet,
        revisions: &RevisionHistory,
        latest: Option<Version>,
    ) -> Option<Version> {
        let image = template_image(set, "etcd")?;
        let revision = set
            .status
            .as_ref()
            .and_then(|it| it.update_revision.as_ref());
        let recorded = revision.and_then(|it| revisions.0.get(it));
        let declared = || {
            let custom = self.custom_version().filter(|_| self.custom == Some(image));
            custom.or_else(|| self.vector_version(|it| it.etcd == image))
        };
        let sidecar = template_image(set, "backup-restore");
        self.pinned
            .version_of(image)
            // Once images are pinned, any other image is a manual edit of the StatefulSet, which selects no version.
            .or_else(|| declared().filter(|_| self.pinned.is_empty()))
            .or(recorded.map(|it| it.version))
            .or(latest)
            .or_else(|| self.releases.version_in(image))
            .or_else(|| self.vector_version(|it| Some(it.backup_restore.as_str()) == sidecar))
    }

    /// Returns the version of the only entry of the image vector that matches.
    fn vector_version(self, matches: impl Fn(&Images) -> bool) -> Option<Version> {
        let entries = self.releases.all().map(|it| self.releases.of(it));
        only(entries.filter(|it| matches(&it.1))).map(|it| it.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::etcds::{BASE, MemberTemplate, NEXT};
    use crate::images::ImageVector;

    const PATCH: Version = Version::new(3, 5, 30);
    const SIX: Version = Version::new(3, 6, 15);

    fn set(etcd: &str, sidecar: &str) -> StatefulSet {
        let containers = json!([
            { "name": "etcd", "image": etcd }, { "name": "backup-restore", "image": sidecar },
        ]);
        serde_json::from_value(json!({
            "spec": { "selector": {}, "template": { "spec": { "containers": containers } } },
            "status": { "replicas": 1, "updateRevision": "r1" },
        }))
        .unwrap()
    }

    fn releases() -> Releases {
        Releases::new(&ImageVector::default()).unwrap()
    }

    #[test]
    fn without_pins_the_version_follows_from_the_vector_the_history_or_the_members() {
        let (releases, pinned) = (&releases(), &PinnedImages::default());
        let catalog = Catalog {
            releases,
            custom: None,
            pinned,
        };
        let (base, next) = (&releases.base.1, &releases.next.1);
        let mut revisions = RevisionHistory::default();
        for (etcd, sidecar, running, expected) in [
            (&*next.etcd, "x", Some(BASE), Some(NEXT)),
            (&*base.etcd, &*next.backup_restore, None, Some(BASE)),
            ("mine", &*next.backup_restore, None, Some(NEXT)),
            ("mine", &*next.backup_restore, Some(SIX), Some(SIX)),
            ("mine", "x", None, None),
            ("mine:v3.5.30", "x", None, Some(PATCH)),
            ("mine", "x", Some(PATCH), Some(PATCH)),
        ] {
            let set = set(etcd, sidecar);
            let found = catalog.template_version(Some(&set), &revisions, running.as_slice());
            assert_eq!(found, expected, "{etcd} {sidecar} {running:?}");
        }
        revisions.note("r1", MemberTemplate::plain(PATCH), std::iter::empty());
        for set in [Some(&set("mine", "x")), None] {
            assert_eq!(
                catalog.template_version(set, &revisions, &[BASE]),
                Some(PATCH)
            );
        }
    }

    #[test]
    fn a_pin_outlasts_its_offer_and_a_manual_edit() {
        let (releases, mut pinned) = (&releases(), PinnedImages::default());
        pinned.pin(PATCH, "origin/old:1".to_owned());
        let catalog = Catalog {
            releases,
            custom: Some("mine:v3.6.15"),
            pinned: &pinned,
        };
        assert_eq!(catalog.image(PATCH), Ok("origin/old:1"));
        assert_eq!(catalog.candidate(PATCH), Ok("origin/old:1"));
        assert_eq!(catalog.candidate(SIX), Ok("mine:v3.6.15"));
        let unknown = Version::new(3, 5, 31);
        assert_eq!(catalog.image(unknown), Err(NoImage(unknown)));
        let version = |image, running| {
            catalog.template_version(Some(&set(image, "x")), &RevisionHistory::default(), running)
        };
        assert_eq!(version("mirror/old:1", &[]), Some(PATCH));
        assert_eq!(version(&releases.base.1.etcd, &[PATCH]), Some(PATCH));
    }

    #[test]
    fn members_correct_the_guessed_version_of_a_custom_image() {
        let (releases, mut pinned) = (&releases(), PinnedImages::default());
        pinned.pin(BASE, "mine".to_owned());
        let catalog = Catalog {
            releases,
            custom: Some("mine"),
            pinned: &pinned,
        };
        let (set, revisions) = (set("mine", "x"), RevisionHistory::default());
        let version = |running| catalog.template_version(Some(&set), &revisions, running);
        assert_eq!(version(&[PATCH, PATCH]), Some(PATCH));
        assert_eq!(version(&[BASE, PATCH]), Some(BASE));
    }
}
