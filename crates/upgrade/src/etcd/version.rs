//! etcd versions and the supported steps between them. The rules are the tables [`MINORS`], [`HOPS`] and [`KNOWN_BAD`].

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// An etcd version, such as `3.5.27`. Pre-releases are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version {
    pub minor: Minor,
    pub patch: u16,
}

/// A minor version, such as `3.5`. etcd's *cluster version* is the lowest minor version among the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Minor {
    /// `3` in `3.5`.
    pub major: u16,
    /// `5` in `3.5`.
    pub minor: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{text}` is not an etcd version; use MAJOR.MINOR.PATCH, for example 3.5.27")]
pub struct ParseVersionError {
    pub text: String,
}

impl Version {
    /// Parses the output of `etcd --version`.
    pub fn from_output(output: &str) -> Option<Self> {
        Self::text_in_output(output)?.parse().ok()
    }

    /// Finds the version in the output of `etcd --version`. On arm64, etcd 3.4 prints a warning before it.
    pub fn text_in_output(output: &str) -> Option<&str> {
        output
            .lines()
            .find_map(|it| Some(it.strip_prefix("etcd Version: ")?.trim()))
    }

    pub const fn new(major: u16, minor: u16, patch: u16) -> Self {
        Self {
            minor: Minor::new(major, minor),
            patch,
        }
    }
}

impl Minor {
    pub const fn new(major: u16, minor: u16) -> Self {
        Self { major, minor }
    }

    /// Returns whether a cluster version shows what the members run. A new cluster has the cluster version 3.0 until all
    /// members have reported their versions.
    pub fn is_decided(self) -> bool {
        self != Self::new(3, 0)
    }

    /// Returns the previous minor version, for example 3.4 for 3.5.
    #[must_use]
    pub const fn before(self) -> Self {
        Self::new(self.major, self.minor.saturating_sub(1))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.minor, self.patch)
    }
}

impl fmt::Display for Minor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

fn parse_numbers<const N: usize>(text: &str) -> Result<[u16; N], ParseVersionError> {
    let bad = || ParseVersionError {
        text: text.to_owned(),
    };
    let mut parts = text.strip_prefix('v').unwrap_or(text).split('.');
    let mut found = [0; N];
    for slot in &mut found {
        let part = parts.next().ok_or_else(bad)?;
        if part.is_empty() || !part.bytes().all(|b| b.is_ascii_digit()) {
            return Err(bad());
        }
        *slot = part.parse().map_err(|_| bad())?;
    }
    if parts.next().is_some() {
        Err(bad())
    } else {
        Ok(found)
    }
}

impl FromStr for Version {
    type Err = ParseVersionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let [major, minor, patch] = parse_numbers(text)?;
        Ok(Self::new(major, minor, patch))
    }
}

/// Parses `3.5`, and also `3.5.0`, the form in which etcd's `/version` reports the cluster version.
impl FromStr for Minor {
    type Err = ParseVersionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok([major, minor]) = parse_numbers(text) {
            return Ok(Self::new(major, minor));
        }
        Ok(text.parse::<Version>()?.minor)
    }
}

impl TryFrom<String> for Version {
    type Error = ParseVersionError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.to_string()
    }
}

impl TryFrom<String> for Minor {
    type Error = ParseVersionError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Minor> for String {
    fn from(minor: Minor) -> Self {
        minor.to_string()
    }
}

/// The direction of an attempt. Only an upgrade takes a snapshot first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    Upgrade,
    Downgrade,
    /// A rolling update that keeps the version.
    Same,
}

impl Direction {
    pub fn between(from: Version, to: Version) -> Self {
        match to.cmp(&from) {
            Ordering::Less => Self::Downgrade,
            Ordering::Equal => Self::Same,
            Ordering::Greater => Self::Upgrade,
        }
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Same => "restart",
        })
    }
}

/// The minor versions that druid is tested with.
pub const MINORS: &[Minor] = &[
    Minor::new(3, 4),
    Minor::new(3, 5),
    Minor::new(3, 6),
    Minor::new(3, 7),
];

/// A supported step between adjacent minor versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hop {
    pub from: Minor,
    /// The minimum patch version of `from`.
    pub from_patch: u16,
    pub to: Minor,
    /// The minimum patch version of `to`.
    pub to_patch: u16,
    /// Whether etcd's downgrade job must first migrate the data to the storage version of `to`.
    pub downgrade_job: bool,
}

/// All supported steps between minor versions.
///
/// Sources: 3.4.32 is the first 3.4 that lowers the cluster version again (etcd #17818), 3.5.26 the first 3.5 that
/// cleans up zombie members (etcd #20967), and 3.6.12 the first 3.6 that keeps a learner's flag. etcd's
/// `upgrade_3_6.md` requires 3.5.32, and its `upgrade_3_7.md` requires 3.6.11.
pub const HOPS: &[Hop] = &[
    hop((3, 4, 32), (3, 5, 26), false),
    hop((3, 5, 26), (3, 4, 32), false),
    hop((3, 5, 32), (3, 6, 12), false),
    hop((3, 6, 0), (3, 5, 32), true),
    hop((3, 6, 11), (3, 7, 0), false),
    hop((3, 7, 0), (3, 6, 12), true),
];

const fn hop(from: (u16, u16, u16), to: (u16, u16, u16), downgrade_job: bool) -> Hop {
    Hop {
        from: Minor::new(from.0, from.1),
        from_patch: from.2,
        to: Minor::new(to.0, to.1),
        to_patch: to.2,
        downgrade_job,
    }
}

/// Whether the step from `from` to `to` requires etcd's downgrade job.
pub fn requires_downgrade_job(from: Minor, to: Minor) -> bool {
    let mut hops = HOPS.iter();
    hops.any(|hop| hop.from == from && hop.to == to && hop.downgrade_job)
}

/// Returns whether a member on `version` can start in a cluster whose cluster version follows from `others`.
pub fn can_join(version: Version, others: Version) -> bool {
    version.minor >= others.minor
        || step(others, version).is_ok() && !requires_downgrade_job(others.minor, version.minor)
}

/// A range of patch versions with a critical bug, such as data loss or corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KnownBad {
    pub minor: Minor,
    /// The first affected patch version.
    pub first: u16,
    /// The last affected patch version.
    pub last: u16,
    /// A one-clause description of the defect.
    pub what: &'static str,
    /// The number of the etcd issue.
    pub issue: u32,
}

/// Versions that are refused as a target. Leaving such a version is restricted only by [`HOPS`].
pub const KNOWN_BAD: &[KnownBad] = &[
    bad(
        (3, 4),
        0,
        20,
        "a single member can lose acknowledged writes on a crash",
        14370,
    ),
    bad((3, 4), 21, 24, "a watch can go back in time", 15271),
    bad(
        (3, 4),
        25,
        30,
        "an AuthStatus request from a 3.5 member crashes it, and watch events are lost",
        17529,
    ),
    bad(
        (3, 4),
        31,
        31,
        "the cluster version stays at 3.5 permanently after a downgrade",
        17818,
    ),
    bad(
        (3, 5),
        0,
        2,
        "a crash under load loses applied transactions on one member",
        13766,
    ),
    bad(
        (3, 5),
        3,
        4,
        "a single member can lose acknowledged writes on a crash",
        14370,
    ),
    bad(
        (3, 5),
        5,
        5,
        "revisions diverge after a crash during defragmentation",
        14685,
    ),
    bad(
        (3, 5),
        6,
        12,
        "watch events are lost after a compaction",
        17529,
    ),
    bad(
        (3, 5),
        13,
        16,
        "a write transaction can be applied partially",
        18799,
    ),
    bad(
        (3, 5),
        17,
        19,
        "a learner's promotion is not persisted",
        19557,
    ),
];

/// A bug that does not block a version, with the first fixed patch of each minor version.
struct Fault {
    what: &'static str,
    fixed: &'static [Version],
}

/// Source: the changelogs of etcd 3.4.45, 3.5.37, 3.6.18 and 3.7.5.
const FAULTS: &[Fault] = &[
    Fault {
        what: "receiving a snapshot during defragmentation can corrupt a member's database",
        fixed: &[
            Version::new(3, 4, 38),
            Version::new(3, 5, 23),
            Version::new(3, 6, 5),
        ],
    },
    Fault {
        what: "a read can miss the latest writes during a leader change",
        fixed: &[
            Version::new(3, 4, 42),
            Version::new(3, 5, 28),
            Version::new(3, 6, 9),
        ],
    },
    Fault {
        what: "a learner whose peer URLs are changed can never be promoted",
        fixed: &[Version::new(3, 5, 31), Version::new(3, 6, 12)],
    },
    Fault {
        what: "a power loss right after receiving a snapshot can prevent a member from starting",
        fixed: &[Version::new(3, 5, 35), Version::new(3, 6, 15)],
    },
    Fault {
        what: "several APIs and nested transactions bypass authorization (CVE-2026-33413, CVE-2026-33343)",
        fixed: &[
            Version::new(3, 4, 42),
            Version::new(3, 5, 28),
            Version::new(3, 6, 9),
        ],
    },
    Fault {
        what: "a put in a transaction bypasses RBAC through PrevKv or a lease",
        fixed: &[
            Version::new(3, 4, 44),
            Version::new(3, 5, 30),
            Version::new(3, 6, 11),
        ],
    },
    Fault {
        what: "a watch returns keys that the user may not read",
        fixed: &[
            Version::new(3, 5, 33),
            Version::new(3, 6, 14),
            Version::new(3, 7, 1),
        ],
    },
    Fault {
        what: "TLS handshakes have no timeout (GHSA-6vch-q96h-7gc3)",
        fixed: &[
            Version::new(3, 5, 33),
            Version::new(3, 6, 14),
            Version::new(3, 7, 1),
        ],
    },
    Fault {
        what: "the order in which the leader sends new entries to its followers lowers the performance",
        fixed: &[Version::new(3, 7, 3)],
    },
    Fault {
        what: "authorization is not checked during a NOSPACE or CORRUPT alarm",
        fixed: &[Version::new(3, 5, 36)],
    },
    Fault {
        what: "a leader that has removed itself can serve a stale read",
        fixed: &[Version::new(3, 5, 36)],
    },
    Fault {
        what: "--force-new-cluster can permanently break a member whose database is ahead of its WAL",
        fixed: &[
            Version::new(3, 5, 36),
            Version::new(3, 6, 17),
            Version::new(3, 7, 4),
        ],
    },
    Fault {
        what: "a member panics at its start on v2 entries with member attributes in its WAL",
        fixed: &[Version::new(3, 7, 4)],
    },
    Fault {
        what: "an empty range_end bypasses RBAC",
        fixed: &[
            Version::new(3, 5, 37),
            Version::new(3, 6, 18),
            Version::new(3, 7, 5),
        ],
    },
    Fault {
        what: "the data directory is not synced after a defragmentation has replaced the database",
        fixed: &[
            Version::new(3, 5, 37),
            Version::new(3, 6, 18),
            Version::new(3, 7, 5),
        ],
    },
    Fault {
        what: "peer connections have no read and write timeouts",
        fixed: &[
            Version::new(3, 5, 37),
            Version::new(3, 6, 18),
            Version::new(3, 7, 5),
        ],
    },
];

/// A bug or vulnerability that a later patch version fixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KnownIssue {
    /// The first patch version with the fix.
    pub fixed_in: Version,
    /// A description of the defect.
    pub what: &'static str,
}

/// Returns the issues of a version that later patches of its minor version fix.
pub fn known_issues(version: Version) -> impl Iterator<Item = KnownIssue> {
    FAULTS.iter().filter_map(move |&Fault { what, fixed }| {
        let fixed_in = *fixed.iter().find(|it| it.minor == version.minor)?;
        (version < fixed_in).then_some(KnownIssue { fixed_in, what })
    })
}

/// Returns the known issues of a version in one sentence, with the first patch version that fixes all of them.
pub fn advice(version: Version) -> Option<String> {
    let fixed_in = known_issues(version).map(|it| it.fixed_in).max()?;
    let what: Vec<_> = known_issues(version)
        .map(|it| format!("{}, fixed in {}", it.what, it.fixed_in))
        .collect();
    Some(format!(
        "etcd {version} has known issues: {}; prefer {fixed_in} or later",
        what.join("; ")
    ))
}

const fn bad(minor: (u16, u16), first: u16, last: u16, what: &'static str, issue: u32) -> KnownBad {
    KnownBad {
        minor: Minor::new(minor.0, minor.1),
        first,
        last,
        what,
        issue,
    }
}

/// The first patch of each minor version with a reliable `RequestProgress`: a notification never overtakes an event
/// (etcd #15220; 3.4.25, 3.5.8), and is also sent on an idle watch (etcd #17507; 3.4.31, 3.5.13).
const RELIABLE_PROGRESS_SINCE: &[Version] = &[Version::new(3, 4, 31), Version::new(3, 5, 13)];

/// Why a version step is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
pub enum StepRefusal {
    #[error("druid does not support etcd {0}")]
    UnknownMinor(Minor),
    /// For example, a 3.6 member makes every 3.4 member panic.
    #[error("{from} -> {to} skips a minor version, which etcd does not support")]
    SkipsMinor { from: Version, to: Version },
    /// The target is in [`KNOWN_BAD`].
    #[error("etcd {to} has a critical bug: {} (etcd issue {})", why.what, why.issue)]
    KnownBad {
        from: Version,
        to: Version,
        why: KnownBad,
    },
    /// The running patch version is too old for this step.
    #[error("{from} -> {to} requires the cluster to run at least {floor}")]
    SourceTooOld {
        from: Version,
        to: Version,
        /// The minimum source version.
        floor: Version,
    },
    /// The target patch version is too old for this step.
    #[error("{from} -> {to} requires a target version of at least {floor}")]
    TargetTooOld {
        from: Version,
        to: Version,
        /// The minimum target version.
        floor: Version,
    },
}

impl StepRefusal {
    pub fn remedy(&self) -> String {
        match self {
            Self::UnknownMinor(_) => {
                let known: Vec<_> = MINORS.iter().map(Minor::to_string).collect();
                format!("choose a supported minor version: {}", known.join(", "))
            }
            Self::SkipsMinor { from, to } => match intermediate_version(*from, *to) {
                Some(next) => format!("move to {next} or a later patch version first"),
                None => "change one minor version at a time".to_owned(),
            },
            Self::KnownBad { from, to, .. } => {
                let floor = next_accepted_patch(*from, *to);
                format!("choose {floor} or a later patch version")
            }
            Self::SourceTooOld { floor, .. } => {
                format!("move to {floor} or a later patch version first")
            }
            Self::TargetTooOld { floor, .. } => format!("choose {floor} or a later patch version"),
        }
    }
}

/// Returns the patch version of `to` from which on neither [`KNOWN_BAD`] nor [`HOPS`] refuses the target.
fn next_accepted_patch(from: Version, to: Version) -> Version {
    let bugs = KNOWN_BAD.iter().filter(|it| it.minor == to.minor);
    let hops = HOPS
        .iter()
        .filter(|it| it.from == from.minor && it.to == to.minor);
    let floors = bugs.map(|it| it.last + 1).chain(hops.map(|it| it.to_patch));
    Version {
        minor: to.minor,
        patch: floors.fold(to.patch, u16::max),
    }
}

/// Returns the lowest supported version of the next minor version between `from` and `to`.
fn intermediate_version(from: Version, to: Version) -> Option<Version> {
    let next = if to < from {
        from.minor.minor.checked_sub(1)?
    } else {
        from.minor.minor + 1
    };
    let next = Minor::new(from.minor.major, next);
    let hop = HOPS
        .iter()
        .find(|hop| hop.from == from.minor && hop.to == next)?;
    Some(Version {
        minor: next,
        patch: hop.to_patch,
    })
}

/// Returns the entry of [`KNOWN_BAD`] that covers this version.
pub fn known_bad(version: Version) -> Option<KnownBad> {
    let covers = |bad: &&KnownBad| {
        bad.minor == version.minor && (bad.first..=bad.last).contains(&version.patch)
    };
    KNOWN_BAD.iter().find(covers).copied()
}

/// Whether kube-apiserver serves consistent lists from its cache with this etcd version (`ConsistentListFromCache`,
/// KEP-2340). It checks each endpoint once, and keeps a negative result until it restarts. See
/// `staging/src/k8s.io/apiserver/pkg/storage/feature/feature_support_checker.go` in kubernetes/kubernetes.
pub fn lists_from_cache(version: Version) -> bool {
    let first = RELIABLE_PROGRESS_SINCE
        .iter()
        .find(|it| it.minor == version.minor);
    let last = RELIABLE_PROGRESS_SINCE.iter().map(|it| it.minor).max();
    match first {
        Some(first) => version >= *first,
        None => last.is_some_and(|last| version.minor > last),
    }
}

/// Checks that a cluster can move from `from` to `to` in one step.
pub fn step(from: Version, to: Version) -> Result<Direction, StepRefusal> {
    let direction = Direction::between(from, to);
    if let Some(unknown) = [from.minor, to.minor]
        .into_iter()
        .find(|m| !MINORS.contains(m))
    {
        return Err(StepRefusal::UnknownMinor(unknown));
    }
    if let Some(why) = known_bad(to).filter(|_| from != to) {
        return Err(StepRefusal::KnownBad { from, to, why });
    }
    if from.minor == to.minor {
        return Ok(direction);
    }
    let Some(hop) = HOPS
        .iter()
        .find(|hop| hop.from == from.minor && hop.to == to.minor)
    else {
        return Err(StepRefusal::SkipsMinor { from, to });
    };
    if from.patch < hop.from_patch {
        let floor = Version {
            minor: from.minor,
            patch: hop.from_patch,
        };
        return Err(StepRefusal::SourceTooOld { from, to, floor });
    }
    if to.patch < hop.to_patch {
        let floor = Version {
            minor: to.minor,
            patch: hop.to_patch,
        };
        return Err(StepRefusal::TargetTooOld { from, to, floor });
    }
    Ok(direction)
}

/// Returns the shortest path of reversible steps through the offered versions, including `to`, and prefers later
/// versions. If there is no path, returns only `to`, for which [`step`] reports the reason.
pub fn upgrade_path(from: Version, to: Version, offered: &[Version]) -> Vec<Version> {
    let mut unvisited: BTreeSet<Version> = offered.iter().copied().chain([to]).collect();
    unvisited.remove(&from);
    let mut paths = VecDeque::from([Vec::new()]);
    while let Some(path) = paths.pop_front() {
        let last = path.last().copied().unwrap_or(from);
        let is_reversible =
            |next: &&Version| step(last, **next).is_ok() && step(**next, last).is_ok();
        let next: Vec<_> = unvisited
            .iter()
            .rev()
            .filter(is_reversible)
            .copied()
            .collect();
        for next in next {
            unvisited.remove(&next);
            let path = [path.as_slice(), &[next]].concat();
            if next == to {
                return path;
            }
            paths.push_back(path);
        }
    }
    vec![to]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(text: &str) -> Version {
        text.parse().unwrap()
    }

    /// Extends the cases in `feature_support_checker_test.go` of kubernetes/kubernetes.
    #[test]
    fn consistent_lists_from_cache_require_a_minimum_patch() {
        for (version, works) in [
            ("3.3.27", false),
            ("3.4.25", false),
            ("3.4.30", false),
            ("3.4.31", true),
            ("3.4.34", true),
            ("3.5.0", false),
            ("3.5.8", false),
            ("3.5.12", false),
            ("3.5.13", true),
            ("3.5.27", true),
            ("3.6.0", true),
            ("4.0.0", true),
        ] {
            assert_eq!(lists_from_cache(v(version)), works, "{version}");
        }
    }

    #[test]
    fn versions_round_trip_through_text() {
        for text in ["3.4.34", "3.5.27", "3.6.0", "10.20.30"] {
            assert_eq!(v(text).to_string(), text);
        }
        assert_eq!(v("v3.5.27"), Version::new(3, 5, 27));
        assert_eq!("3.5".parse(), Ok(Minor::new(3, 5)));
        assert_eq!("3.5.0".parse(), Ok(Minor::new(3, 5)));
        assert_eq!(serde_json::to_string(&Minor::new(3, 5)).unwrap(), "\"3.5\"");
        assert_eq!(serde_json::to_string(&v("3.4.34")).unwrap(), "\"3.4.34\"");
        assert_eq!(
            serde_json::from_str::<Version>("\"3.4.34\"").unwrap(),
            v("3.4.34")
        );
    }

    #[test]
    fn parse_error_contains_the_input() {
        for text in [
            "",
            "3",
            "3.5",
            "3.5.",
            "3.5.x",
            "3.5.27-rc.1",
            "3.5.27.1",
            "3.5.+1",
            "3.5.99999",
        ] {
            let error = text.parse::<Version>().unwrap_err();
            assert_eq!(error.text, text);
        }
        assert!("3".parse::<Minor>().is_err());
    }

    type Expected = Result<Direction, &'static str>;

    #[track_caller]
    fn steps(table: &[(&str, &str, Expected)]) {
        for (from, to, expected) in table {
            let found = step(v(from), v(to)).map_err(|refusal| refusal.remedy());
            assert_eq!(found, expected.map_err(str::to_owned), "{from} -> {to}");
        }
    }

    #[test]
    fn version_steps_between_3_4_and_3_5() {
        use Direction::{Downgrade, Same, Upgrade};
        steps(&[
            ("3.4.34", "3.5.27", Ok(Upgrade)),
            ("3.5.27", "3.4.34", Ok(Downgrade)),
            ("3.4.32", "3.5.26", Ok(Upgrade)),
            ("3.5.26", "3.4.32", Ok(Downgrade)),
            ("3.4.34", "3.4.45", Ok(Upgrade)),
            ("3.5.34", "3.5.27", Ok(Downgrade)),
            ("3.5.27", "3.5.27", Ok(Same)),
            ("3.5.2", "3.5.2", Ok(Same)),
            (
                "3.4.31",
                "3.5.27",
                Err("move to 3.4.32 or a later patch version first"),
            ),
            (
                "3.5.25",
                "3.4.34",
                Err("move to 3.5.26 or a later patch version first"),
            ),
            (
                "3.4.34",
                "3.5.25",
                Err("choose 3.5.26 or a later patch version"),
            ),
            (
                "3.4.34",
                "3.5.16",
                Err("choose 3.5.26 or a later patch version"),
            ),
            (
                "3.5.27",
                "3.5.0",
                Err("choose 3.5.20 or a later patch version"),
            ),
            (
                "3.5.27",
                "3.4.31",
                Err("choose 3.4.32 or a later patch version"),
            ),
            (
                "3.5.27",
                "3.4.20",
                Err("choose 3.4.32 or a later patch version"),
            ),
        ]);
    }

    #[test]
    fn version_steps_from_3_5_onward() {
        use Direction::{Downgrade, Upgrade};
        steps(&[
            (
                "3.4.34",
                "3.6.15",
                Err("move to 3.5.26 or a later patch version first"),
            ),
            (
                "3.6.15",
                "3.4.34",
                Err("move to 3.5.32 or a later patch version first"),
            ),
            (
                "3.5.27",
                "3.6.15",
                Err("move to 3.5.32 or a later patch version first"),
            ),
            ("3.5.34", "3.6.15", Ok(Upgrade)),
            ("3.6.15", "3.5.34", Ok(Downgrade)),
            (
                "3.5.34",
                "3.6.11",
                Err("choose 3.6.12 or a later patch version"),
            ),
            ("3.6.15", "3.7.2", Ok(Upgrade)),
            ("3.7.2", "3.6.15", Ok(Downgrade)),
            (
                "3.6.15",
                "3.5.31",
                Err("choose 3.5.32 or a later patch version"),
            ),
            (
                "3.5.34",
                "3.7.2",
                Err("move to 3.6.12 or a later patch version first"),
            ),
            (
                "3.3.27",
                "3.4.34",
                Err("choose a supported minor version: 3.4, 3.5, 3.6, 3.7"),
            ),
            (
                "3.7.2",
                "3.8.0",
                Err("choose a supported minor version: 3.4, 3.5, 3.6, 3.7"),
            ),
        ]);
    }

    #[test]
    fn path_has_reversible_steps_of_one_minor_version() {
        let offered = ["3.4.34", "3.5.27", "3.5.34", "3.6.5", "3.6.15", "3.7.2"].map(v);
        for (from, to, expected) in [
            ("3.4.34", "3.5.27", "3.5.27"),
            ("3.4.34", "3.6.15", "3.5.34 3.6.15"),
            ("3.4.34", "3.7.2", "3.5.34 3.6.15 3.7.2"),
            ("3.5.27", "3.6.15", "3.5.34 3.6.15"),
            ("3.7.2", "3.4.34", "3.6.15 3.5.34 3.4.34"),
            ("3.5.34", "3.5.34", "3.5.34"),
            ("3.4.34", "3.8.0", "3.8.0"),
        ] {
            let found = upgrade_path(v(from), v(to), &offered).into_iter();
            let found: Vec<_> = found.map(|it| it.to_string()).collect();
            assert_eq!(found.join(" "), expected, "{from} -> {to}");
        }
        assert_eq!(upgrade_path(v("3.4.34"), v("3.6.15"), &[]), [v("3.6.15")]);
    }

    #[test]
    fn no_hop_ends_on_a_known_bad_version() {
        for hop in HOPS {
            let to = Version {
                minor: hop.to,
                patch: hop.to_patch,
            };
            assert!(step(to, to).is_ok());
            assert!(
                KNOWN_BAD
                    .iter()
                    .all(|bad| bad.minor != hop.to || bad.last < hop.to_patch)
            );
        }
    }
}
