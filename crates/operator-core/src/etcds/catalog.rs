//! Maps between exact etcd versions and images for one Etcd.

use druid_upgrade::etcd::version::Version;
use thiserror::Error;

use super::pinned_images::PinnedImages;
use super::releases::Releases;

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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImageVector;

    const PATCH: Version = Version::new(3, 5, 30);
    const SIX: Version = Version::new(3, 6, 15);

    #[test]
    fn a_pin_outlasts_its_offer() {
        let mut pinned = PinnedImages::default();
        pinned.pin(PATCH, "origin/old:1".to_owned());
        let catalog = Catalog {
            releases: &Releases::new(&ImageVector::default()).unwrap(),
            custom: Some("mine:v3.6.15"),
            pinned: &pinned,
        };
        assert_eq!(catalog.image(PATCH), Ok("origin/old:1"));
        assert_eq!(catalog.candidate(PATCH), Ok("origin/old:1"));
        assert_eq!(catalog.candidate(SIX), Ok("mine:v3.6.15"));
        let unknown = Version::new(3, 5, 31);
        assert_eq!(catalog.image(unknown), Err(NoImage(unknown)));
    }
}
