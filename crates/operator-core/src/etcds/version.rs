//! Resolves the etcd versions of one Etcd: the version in its pod template, its target, and the path between them.
//!
//! **The pod template of an Etcd with data keeps the version that the evidence shows, whatever is requested.** Only the
//! upgrade engine changes that version, one step of the path at a time.
//!
//! # Why the invariant holds
//!
//! - [`template`] lists the evidence for the template's version. The target takes its place only if there is none.
//! - If there is none although the Etcd may have data, [`Versions::check`] refuses to render pods, unless a setting states
//!   the version.
//! - [`target`] and [`path`] depend on the template's version, and never change it.
//!
//! Externally managed members are the exception, because the engine cannot restart them.
//!
//! # Races
//!
//! *The engine changes the version within a reconcile.* No result is stored. Each observation resolves the versions again,
//! and evidence from the start of the reconcile counts only while the observation confirms it.
//!
//! *The request changes during an attempt.* The path first finishes or reverses that attempt, so that no cluster runs three
//! versions.

mod inputs;
mod path;
mod target;
mod template;
#[cfg(test)]
mod tests;

use druid_upgrade::etcd::version::Version;

pub use self::inputs::{Approval, VersionEvidence, VersionInputs};
pub use self::path::is_reversed;
pub use self::target::has_approval_expired;
use self::target::{VersionTarget, select_target};
pub use self::template::VersionSource;
use self::template::{KnownVersion, known_version, reported_version};
use super::releases::UnknownRelease;
use crate::render::SpecError;

/// The versions of an Etcd in one observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The version in the pod template.
    pub template: Version,
    /// What shows that version.
    pub source: VersionSource,
    /// The version that the members report for the template's image, if they all run it.
    pub reported: Option<Version>,
    /// The approved final target, which can be several attempts away.
    pub target: Version,
    /// The target that the settings select, approved or not.
    pub configured: Version,
    /// The version of each outstanding attempt, including one in progress. Empty if the members have reached the target.
    pub path: Vec<Version>,
    /// Whether pods may be rendered on the template's version.
    pub check: VersionCheck,
}

/// Whether pods may be rendered on the template's version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionCheck {
    Passed,
    /// The requested version is unavailable, so the members keep their version.
    RequestIgnored(SpecError),
    /// The Etcd has no version yet, and cannot get the one that its settings or its data need.
    Refused(SpecError),
    /// The Etcd has a StatefulSet, and its version would be a guess.
    Unknown(UnknownRelease),
}

impl Versions {
    /// Resolves the versions.
    pub fn resolve(inputs: &VersionInputs<'_>) -> Self {
        let known = known_version(inputs);
        let target = select_target(inputs, known.map(|it| it.version));

        let kept = known.filter(|it| !follows_target(inputs, it.version, target.approved));
        let template = kept.unwrap_or(KnownVersion {
            version: target.approved,
            source: VersionSource::Target,
        });
        Self {
            template: template.version,
            source: template.source,
            reported: reported_version(inputs),
            target: target.approved,
            configured: target.configured,
            path: path::outstanding_steps(inputs, template.version, target.approved),
            check: check(inputs, known.is_some(), target),
        }
    }

    /// Returns the version of the next rolling update.
    pub fn next(&self) -> Version {
        self.path.first().copied().unwrap_or(self.template)
    }

    /// Returns whether the template's version and the target are more than a guess.
    pub fn is_decided(&self) -> bool {
        matches!(
            self.check,
            VersionCheck::Passed | VersionCheck::RequestIgnored(_)
        )
    }

    /// Returns the error for a requested minor version that the image vector lacks.
    pub fn missing_image(&self) -> Option<&SpecError> {
        let (VersionCheck::RequestIgnored(problem) | VersionCheck::Refused(problem)) = &self.check
        else {
            return None;
        };
        matches!(problem, SpecError::NoImage { .. }).then_some(problem)
    }

    /// Returns the version that waits for the reconcile annotation.
    pub fn unapproved(&self) -> Option<Version> {
        (self.configured != self.target).then_some(self.configured)
    }
}

/// Returns whether only etcd-druid's objects can show the version, so that [`VersionEvidence::inherited_version`] is needed.
pub fn needs_inherited_version(inputs: &VersionInputs<'_>) -> bool {
    inputs.revisions.is_empty()
        && inputs.catalog.custom.is_none()
        && known_version(inputs).is_none()
}

/// The engine cannot restart externally managed members, so their template follows the feature gate or a custom image at once.
fn follows_target(inputs: &VersionInputs<'_>, known: Version, target: Version) -> bool {
    let is_external = !inputs.spec.addresses.is_empty();
    let is_within_gate = known.max(target).minor <= inputs.catalog.releases.next.0.minor;
    is_external && (is_within_gate || inputs.catalog.custom.is_some())
}

/// Refuses to create pods of a guessed version.
fn check(inputs: &VersionInputs<'_>, is_known: bool, target: VersionTarget) -> VersionCheck {
    let requested = match target.requested {
        Ok(_) if is_known => return VersionCheck::Passed,
        Ok(requested) => requested,
        Err(problem) if is_known => return VersionCheck::RequestIgnored(problem),
        Err(problem) => return VersionCheck::Refused(problem),
    };

    let Some(set) = inputs.set else {
        return match template::predecessor_version(inputs) {
            Ok(_) => VersionCheck::Passed,
            Err(problem) => VersionCheck::Refused(problem),
        };
    };

    // etcd-druid runs only the feature gate's two versions, so a request for one of them states what the members run.
    let releases = inputs.catalog.releases;
    let is_stated = inputs.catalog.custom.is_some()
        || requested.is_some_and(|version| version <= releases.next.0);
    if is_stated || inputs.evidence.is_bootstrapping_again {
        VersionCheck::Passed
    } else {
        VersionCheck::Unknown(releases.unknown(set))
    }
}
