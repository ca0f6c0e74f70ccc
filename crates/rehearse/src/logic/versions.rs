//! Decides between which etcd versions a rehearsal runs. A flag always takes precedence over a default.

use druid_upgrade::etcd::version::{MINORS, Minor, Version};
use druid_upgrade::etcd::version_selector::VersionSelector;
use thiserror::Error;

/// The versions that `druid-etcd` bundles, so that a rehearsal without flags runs on any machine.
const DEFAULT_FROM: Version = Version::new(3, 4, 34);
const DEFAULT_TO: Version = Version::new(3, 5, 27);

/// What selects the first version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// `--from`.
    Flag(VersionSelector),
    /// The cluster version in the restored full snapshot. No etcd version stores its patch version.
    Backup(Option<Minor>),
    Default,
}

/// The first or the last version of a rehearsal, before a binary is chosen for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WantedVersion {
    pub(crate) selector: VersionSelector,
    pub(crate) reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    FlagOrDefault,
    Backup,
    NextMinor,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum VersionError {
    #[error(
        "cannot determine the etcd version of the backup: its full snapshot has none, as after a snapshot compaction; \
         specify the cluster's version with --from"
    )]
    UnknownBackupVersion,
    #[error(
        "druid supports no minor version after etcd {0}; specify the target with --to, or an earlier version with --from"
    )]
    NoNextMinor(Minor),
    #[error("{}", describe_missing_binary(*.0))]
    NoBinary(WantedVersion),
    #[error(
        "the rehearsal would start on etcd {0}, which is also its target; specify an earlier --from or a later --to"
    )]
    SameVersion(Version),
}

fn describe_missing_binary(WantedVersion { selector, reason }: WantedVersion) -> String {
    let missing = format!(
        "no etcd {selector} was found; specify --etcd {selector}=PATH, or --etcd-dir DIR with etcd-{selector}.PATCH in it"
    );
    match reason {
        Reason::FlagOrDefault => missing,
        Reason::Backup => format!(
            "the backup is from etcd {selector}, but {missing}, or another version with --from"
        ),
        Reason::NextMinor => format!(
            "the next minor version is {selector}, but {missing}, or another version with --to"
        ),
    }
}

impl WantedVersion {
    pub(crate) fn as_given(selector: VersionSelector) -> Self {
        Self {
            selector,
            reason: Reason::FlagOrDefault,
        }
    }
}

/// Returns the first and the last version. `to` is the value of `--to`.
pub(crate) fn wanted_versions(
    start: Start,
    to: Option<VersionSelector>,
) -> Result<[WantedVersion; 2], VersionError> {
    let first = match start {
        Start::Flag(selector) => WantedVersion::as_given(selector),
        Start::Backup(cluster_version) => version_of_backup(cluster_version)?,
        Start::Default => WantedVersion::as_given(VersionSelector::Patch(DEFAULT_FROM)),
    };
    let last = match (to, start) {
        (Some(selector), _) => WantedVersion::as_given(selector),
        (None, Start::Default) => WantedVersion::as_given(VersionSelector::Patch(DEFAULT_TO)),
        (None, Start::Flag(_) | Start::Backup(_)) => next_minor(first.selector.minor())?,
    };
    Ok([first, last])
}

fn version_of_backup(cluster_version: Option<Minor>) -> Result<WantedVersion, VersionError> {
    match cluster_version {
        Some(minor) if minor.is_decided() => Ok(WantedVersion {
            selector: VersionSelector::Minor(minor),
            reason: Reason::Backup,
        }),
        Some(_) | None => Err(VersionError::UnknownBackupVersion),
    }
}

fn next_minor(current: Minor) -> Result<WantedVersion, VersionError> {
    let next = MINORS.iter().find(|it| **it > current);
    let next = next.ok_or(VersionError::NoNextMinor(current))?;
    Ok(WantedVersion {
        selector: VersionSelector::Minor(*next),
        reason: Reason::NextMinor,
    })
}

/// Refuses a rehearsal that would pass without a version change, unless the flags name that patch version twice.
pub(crate) fn require_version_change(
    wanted: [WantedVersion; 2],
    from: Version,
    to: Version,
) -> Result<(), VersionError> {
    let is_explicit = wanted
        .iter()
        .all(|it| matches!(it.selector, VersionSelector::Patch(_)));
    if from == to && !is_explicit {
        return Err(VersionError::SameVersion(from));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flag(text: &str) -> Start {
        Start::Flag(text.parse().unwrap())
    }

    fn backup(text: &str) -> Start {
        Start::Backup(text.parse().ok())
    }

    #[test]
    fn flags_take_precedence_over_the_backup_and_the_next_minor_version() {
        for (start, to, expected) in [
            (Start::Default, "", ["3.4.34", "3.5.27"]),
            (Start::Default, "3.7", ["3.4.34", "3.7"]),
            (flag("3.5.34"), "", ["3.5.34", "3.6"]),
            (flag("3.5"), "3.7.2", ["3.5", "3.7.2"]),
            (backup("3.4"), "", ["3.4", "3.5"]),
            (backup("3.6"), "", ["3.6", "3.7"]),
            (backup("3.5"), "3.7", ["3.5", "3.7"]),
        ] {
            let wanted = wanted_versions(start, to.parse().ok()).unwrap();
            assert_eq!(wanted.map(|it| it.selector.to_string()), expected);
        }
    }

    #[test]
    fn error_names_the_flag_that_is_missing() {
        for (start, remedy) in [
            (backup(""), "version with --from"),
            (backup("3.0"), "version with --from"),
            (backup("3.7"), "target with --to"),
            (flag("3.7.2"), "target with --to"),
        ] {
            let error = wanted_versions(start, None).unwrap_err().to_string();
            assert!(error.contains(remedy), "{start:?}: {error}");
        }
    }

    #[test]
    fn minor_version_must_not_select_the_other_end() {
        let version = Version::new(3, 5, 27);
        let check = |start| {
            let wanted = wanted_versions(start, Some(VersionSelector::Patch(version)));
            require_version_change(wanted.unwrap(), version, version)
        };

        let same = Err(VersionError::SameVersion(version));
        assert_eq!(check(backup("3.5")), same);
        assert_eq!(check(flag("3.5.27")), Ok(()));
    }
}
