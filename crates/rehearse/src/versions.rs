//! Chooses a binary for each version that [`crate::logic::versions`] selects, and finds the path between them.

use druid_upgrade::etcd::version::{Version, upgrade_path};
use druid_upgrade::etcd::version_selector::VersionSelector;

use crate::error::RehearseError;
use crate::lab::binaries::Binaries;
use crate::logic::versions::{
    Start, VersionError, WantedVersion, require_version_change, wanted_versions,
};

/// The etcd versions of a rehearsal.
#[derive(Clone, Debug)]
pub(crate) struct UpgradePath {
    pub(crate) from: Version,
    pub(crate) to: Version,
    /// The versions after `from`, ending with `to`.
    pub(crate) steps: Vec<Version>,
}

impl UpgradePath {
    /// `to` is the value of `--to`.
    pub(crate) async fn select(
        start: Start,
        to: Option<VersionSelector>,
        binaries: &Binaries,
    ) -> Result<Self, RehearseError> {
        let wanted = wanted_versions(start, to)?;
        let from = choose_patch(wanted[0], binaries).await?;
        let to = choose_patch(wanted[1], binaries).await?;
        require_version_change(wanted, from, to)?;

        let steps = upgrade_path(from, to, &binaries.versions_in_flags().await?);
        Ok(Self { from, to, steps })
    }

    /// Returns every version, starting with `from`.
    pub(crate) fn versions(&self) -> Vec<Version> {
        [&[self.from], self.steps.as_slice()].concat()
    }
}

/// Fails unless a working binary matches the selector.
pub(crate) async fn require_binary(
    selector: VersionSelector,
    binaries: &Binaries,
) -> Result<(), RehearseError> {
    let version = choose_patch(WantedVersion::as_given(selector), binaries).await?;
    binaries.resolve(version).await?;
    Ok(())
}

async fn choose_patch(
    wanted: WantedVersion,
    binaries: &Binaries,
) -> Result<Version, RehearseError> {
    match wanted.selector {
        VersionSelector::Patch(version) => Ok(version),
        VersionSelector::Minor(minor) => {
            let latest = binaries.latest_patch(minor).await?;
            Ok(latest.ok_or(VersionError::NoBinary(wanted))?)
        }
    }
}
