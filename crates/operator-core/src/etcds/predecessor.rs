//! What a recreated Etcd knows about the cluster that it continues.
//!
//! The members start on the predecessor's version, and the upgrade engine then moves them to the requested version.

use druid_etcd_format::data_dir::summary::DataSummary;
use druid_upgrade::etcd::version::{Minor, Version};
use serde::{Deserialize, Serialize};

use super::{BASE, Catalog};
use crate::render::{Spec, SpecError, peer_urls};

/// Part of the stored state until a member is ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Predecessor {
    /// The version in the state ConfigMap of an earlier Etcd, which a backup tool has restored.
    pub recorded_version: Option<Version>,
    /// The UIDs of the PVCs that existed during the volume check.
    #[serde(rename = "claims")]
    pub pvcs: Vec<String>,
    /// The custom image without a version in its tag that the volume check has compared with the data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub untagged_image: Option<String>,
    pub data: DataSummary,
    /// Whether the PVCs were not read. A version must then be recorded, or stated in the spec.
    pub is_unchecked: bool,
}

fn untagged_image(catalog: Catalog<'_>) -> Option<&str> {
    if catalog.is_untagged() {
        catalog.custom
    } else {
        None
    }
}

impl Predecessor {
    /// Returns whether the volume check has covered the PVCs with these UIDs, and the image that will start on them.
    pub fn covers(&self, pvcs: &[String], catalog: Catalog<'_>) -> bool {
        let has_same_image = self.untagged_image.as_deref() == untagged_image(catalog);
        self.pvcs == pvcs && (pvcs.is_empty() || has_same_image)
    }

    pub fn record_check(&mut self, pvcs: Vec<String>, catalog: Catalog<'_>) {
        self.pvcs = pvcs;
        self.untagged_image = untagged_image(catalog).map(str::to_owned);
    }

    /// Returns the version to start on, or `None` if any version will do. The data records no patch version, so
    /// without a restored state or a setting it is the latest patch.
    ///
    /// # Errors
    /// Fails if the version is unknown or has no image.
    pub fn version(
        &self,
        spec: &Spec,
        catalog: Catalog<'_>,
        requested: Option<Version>,
    ) -> Result<Option<Version>, SpecError> {
        // The volume check has compared such an image with the data.
        if catalog.is_untagged() {
            return Ok(None);
        }
        // The operator's feature gate is no statement about this Etcd's data.
        let is_stated = spec.upgrade.version.is_some()
            || spec.upgrade.enabled.is_some()
            || catalog.custom.is_some();
        let stated = requested.filter(|_| self.is_unchecked && is_stated);
        let Some(minor) = self
            .data_version()
            .or(stated.or(self.recorded_version).map(|it| it.minor))
        else {
            return if self.is_unchecked {
                Err(SpecError::DataVersionUnknown)
            } else {
                Ok(None)
            };
        };
        let latest_first = catalog.releases.versions().into_iter().rev();
        let mut candidates = self
            .recorded_version
            .into_iter()
            .chain(requested)
            .chain(latest_first);
        let found = candidates.find(|it| it.minor == minor && catalog.image(*it).is_ok());
        found.map(Some).ok_or(SpecError::NoImageForData { minor })
    }

    /// No image exists for a version before the base. That includes a cluster version that is not [decided](Minor::is_decided).
    fn data_version(&self) -> Option<Minor> {
        self.data.version.filter(|it| *it >= BASE.minor)
    }

    /// Refuses a custom image that would change the version of all members at once, because its tag has no version.
    pub fn check_image(&self, catalog: Catalog<'_>) -> Option<SpecError> {
        let (data, image) = (self.data_version()?, self.data.binary_version?);
        (catalog.is_untagged() && data != image)
            .then_some(SpecError::ImageDiffersFromData { data, image })
    }

    /// Returns why the spec does not describe the members in the data. Additional replicas join as in a scale-out.
    pub fn check_members(&self, spec: &Spec) -> Option<SpecError> {
        let names = &self.data.members;
        let Some(last) = names.iter().filter_map(|it| spec.ordinal_of(it)).max() else {
            let renamed = names.iter().find(|it| it.ends_with(&spec.pod(0)))?;
            return Some(SpecError::MemberRenamed {
                found: renamed.clone(),
                wanted: spec.member(0),
            });
        };
        if spec.replicas <= last {
            return Some(SpecError::FewerThanMembers {
                replicas: spec.replicas,
                members: last.saturating_add(1),
            });
        }
        // The members dial the stored URLs, and need a quorum to change them.
        let stored = &self.data.peer_urls;
        let is_reachable = peer_urls(spec)
            .iter()
            .flat_map(|it| &it.1)
            .any(|it| stored.contains(it));
        let found = stored
            .first()
            .filter(|_| last > 0 && !is_reachable)?
            .clone();
        Some(SpecError::PeerUrlsChanged { found })
    }
}
