//! The etcd images that an Etcd's pod template is rendered with.
//!
//! The image vector and `spec.etcd.image` only offer images. An offer is pinned when the upgrade engine selects its
//! version, or when the image check has accepted it as a replacement for the same version. A pin also keeps the old
//! image available for a revert after the offer is gone.
//!
//! Pins are required because Kubernetes can recreate a pod from the template at any time.

use std::collections::BTreeMap;

use druid_upgrade::Record;
use druid_upgrade::etcd::version::Version;
use serde::{Deserialize, Serialize};

use super::revisions::RevisionHistory;

/// The etcd image of each version in use. No image stands for two versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PinnedImages(BTreeMap<Version, String>);

impl PinnedImages {
    /// Returns whether the Etcd is new, or has not been reconciled by an operator that pins images.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the image that is pinned for a version.
    pub fn get(&self, version: Version) -> Option<&str> {
        self.0.get(&version).map(String::as_str)
    }

    /// Returns the version that an image is pinned for. A webhook may have moved the image to another registry.
    pub(super) fn version_of(&self, image: &str) -> Option<Version> {
        let exact = self.0.iter().find(|(_, it)| *it == image);
        let mirrored = || only(self.0.iter().filter(|(_, it)| is_same_name(it, image)));
        exact.or_else(mirrored).map(|(version, _)| *version)
    }

    /// Pins an image, replacing the previous image of this version.
    pub fn pin(&mut self, version: Version, image: String) {
        self.0.retain(|_, it| *it != image);
        self.0.insert(version, image);
    }

    /// Drops the pins that no pod, template or revert needs.
    pub fn retain_used(&mut self, revisions: &RevisionHistory, record: &Record) {
        let (from, to) = (record.from.version, record.to.version);
        self.0.retain(|version, _| {
            [from, from.min(to)].contains(version)
                || revisions.0.values().any(|it| it.version == *version)
        });
    }
}

/// Returns whether two image references differ at most in their registry and path.
pub(super) fn is_same_name(one: &str, other: &str) -> bool {
    one.rsplit('/').next() == other.rsplit('/').next()
}

/// Returns the item, if there is exactly one.
pub(super) fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
