//! The value of a flag that takes an etcd version: a patch version, or only a minor version.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

use super::version::{Minor, Version};

/// The latest patch of each minor version when this version of druid was released.
const LATEST_PATCHES: &[Version] = &[
    Version::new(3, 4, 45),
    Version::new(3, 5, 37),
    Version::new(3, 6, 18),
    Version::new(3, 7, 5),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VersionSelector {
    /// For example `3.6`. The command chooses the patch version.
    Minor(Minor),
    /// For example `3.6.18`.
    Patch(Version),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "`{text}` is not an etcd version; use a minor version such as 3.6, or a patch version such as 3.6.18"
)]
pub struct ParseSelectorError {
    text: String,
}

impl VersionSelector {
    pub fn minor(self) -> Minor {
        match self {
            Self::Minor(minor) => minor,
            Self::Patch(version) => version.minor,
        }
    }

    pub fn matches(self, version: Version) -> bool {
        match self {
            Self::Minor(minor) => version.minor == minor,
            Self::Patch(patch) => version == patch,
        }
    }

    /// Returns the target for a cluster without an image vector, whose members run the versions `running`.
    pub fn target_for(self, running: &[Version]) -> Version {
        match self {
            Self::Minor(minor) => target_patch(minor, running),
            Self::Patch(version) => version,
        }
    }
}

fn target_patch(minor: Minor, running: &[Version]) -> Version {
    let (arrived, others): (Vec<Version>, Vec<Version>) =
        running.iter().partition(|it| it.minor == minor);

    match arrived.into_iter().max() {
        None => latest_patch(minor),
        // The change of the minor version has started, and another patch would be a third version in the cluster.
        Some(started) if !others.is_empty() => started,
        // The members can be newer than this binary's table, and a minor version never requests a lower patch.
        Some(current) => current.max(latest_patch(minor)),
    }
}

/// An unsupported minor version gets the patch 0, so that the preflight can refuse it with its remedy.
fn latest_patch(minor: Minor) -> Version {
    let known = LATEST_PATCHES.iter().find(|it| it.minor == minor);
    known.copied().unwrap_or(Version { minor, patch: 0 })
}

impl FromStr for VersionSelector {
    type Err = ParseSelectorError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // `Minor` also parses a patch version, so it comes second.
        if let Ok(version) = text.parse() {
            return Ok(Self::Patch(version));
        }
        text.parse()
            .map(Self::Minor)
            .map_err(|error| ParseSelectorError { text: error.text })
    }
}

impl fmt::Display for VersionSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Minor(minor) => minor.fmt(f),
            Self::Patch(version) => version.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::version::{MINORS, known_issues};
    use super::*;

    fn selector(text: &str) -> VersionSelector {
        text.parse().unwrap()
    }

    #[test]
    fn minor_and_patch_versions_are_parsed() {
        let patch = Version::new(3, 6, 0);
        assert_eq!(selector("3.6"), VersionSelector::Minor(patch.minor));
        assert_eq!(selector("v3.6.0"), VersionSelector::Patch(patch));
        for text in ["3.6", "3.6.0"] {
            assert_eq!(selector(text).to_string(), text);
            assert_eq!(selector(text).minor(), patch.minor);
        }
        for text in ["", "3", "3.6.", "3.x", "3.6.0-rc.1"] {
            let error = text.parse::<VersionSelector>().unwrap_err();
            assert_eq!(error.text, text);
        }
    }

    #[test]
    fn minor_version_matches_each_of_its_patches() {
        for (text, expected) in [
            ("3.6", true),
            ("3.6.15", true),
            ("3.6.18", false),
            ("3.5", false),
        ] {
            let matches = selector(text).matches(Version::new(3, 6, 15));
            assert_eq!(matches, expected, "{text}");
        }
    }

    #[test]
    fn minor_version_selects_the_latest_patch_unless_the_members_have_chosen_one() {
        for (text, running, expected) in [
            ("3.6.15", "3.5.34", "3.6.15"),
            ("3.6", "3.5.34", "3.6.18"),
            ("3.6", "", "3.6.18"),
            ("3.6", "3.6.15 3.6.15", "3.6.18"),
            ("3.6", "3.6.15 3.6.99", "3.6.99"),
            ("3.6", "3.5.34 3.6.15", "3.6.15"),
            ("3.5", "3.5.34 3.6.15", "3.5.34"),
            ("3.8", "3.7.5", "3.8.0"),
        ] {
            let members = running.split_whitespace().map(|it| it.parse().unwrap());
            let target = selector(text).target_for(&members.collect::<Vec<_>>());
            assert_eq!(target.to_string(), expected, "{text} on {running}");
        }
    }

    #[test]
    fn each_minor_version_has_a_latest_patch_without_known_issues() {
        for minor in MINORS {
            let latest = latest_patch(*minor);
            assert!(latest.patch > 0, "{minor}");
            assert_eq!(known_issues(latest).count(), 0, "{latest}");
        }
    }
}
