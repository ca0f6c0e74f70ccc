//! The findings of a scan: what is corrupt, what that means for a restore, and which etcd versions fail on it.
//!
//! No message contains a key, a value or the name of a user, because findings appear in Events and HTTP responses.

use std::{fmt, mem};

use druid_upgrade::etcd::version::{MINORS, Minor};
use thiserror::Error;

use crate::Revision;
use crate::bolt::BoltDamage;
use crate::mvcc::{RowKey, WireError, bucket};

/// A scan keeps this many findings, and after that only those of a new kind.
const MAX_SIMILAR_FINDINGS: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{defect}")]
pub struct Finding {
    pub defect: Defect,
    pub restore: RestoreImpact,
    pub(super) fails: Versions,
    /// For these versions, only a start shows whether etcd fails. That can depend on the patch version, or on the bytes that etcd
    /// happens to read instead.
    pub(super) may_fail: Versions,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Defect {
    #[error(transparent)]
    Pages(BoltDamage),
    #[error("bucket `key` does not exist, so this is not an etcd database")]
    NotEtcd,
    #[error("{row} {defect}")]
    Row { row: RowName, defect: RowDefect },
    /// No compaction has removed these revisions.
    #[error("{}", describe_missing(*first, *last))]
    MissingRevisions { first: Revision, last: Revision },
}

fn describe_missing(first: Revision, last: Revision) -> String {
    if first == last {
        format!("revision {first} is missing")
    } else {
        format!("revisions {first} to {last} are missing")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RowName {
    #[error("the record of revision {}", .0.main())]
    Change(RowKey),
    #[error("row `{0}`")]
    Named(&'static str),
    /// The position starts at 1.
    #[error("row {position} of bucket `{bucket}`")]
    Numbered { bucket: String, position: u64 },
}

impl RowName {
    pub(super) fn numbered(bucket: &[u8], position: u64) -> Self {
        Self::Numbered {
            bucket: bucket.escape_ascii().to_string(),
            position,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RowDefect {
    #[error("cannot be decoded: {0}")]
    Undecodable(WireError),
    #[error("is malformed")]
    Malformed,
    #[error("has a key that is not a revision")]
    NotARevision,
    /// The record's copy of its revision or ID differs from the row's key.
    #[error("does not match the key of its row")]
    Misplaced,
}

/// What a finding means for a restore from the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreImpact {
    /// A restore does not copy the corrupt part.
    Unaffected,
    /// A restore succeeds, but the corrupt part is missing or wrong in its result.
    Incomplete,
    Impossible,
}

/// A range of etcd's minor versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Versions {
    None,
    Before(Minor),
    Since(Minor),
    All,
}

pub(super) const V3_5: Minor = Minor::new(3, 5);
pub(super) const V3_6: Minor = Minor::new(3, 6);
pub(super) const V3_7: Minor = Minor::new(3, 7);

impl Versions {
    /// An unknown version can be any supported one.
    fn covers(self, version: Option<Minor>) -> bool {
        match version {
            Some(version) => self.contains(version),
            None => MINORS.iter().all(|version| self.contains(*version)),
        }
    }

    fn contains(self, version: Minor) -> bool {
        match self {
            Self::None => false,
            Self::Before(end) => version < end,
            Self::Since(start) => version >= start,
            Self::All => true,
        }
    }
}

impl Finding {
    pub(super) fn in_row(
        row: RowName,
        defect: RowDefect,
        restore: RestoreImpact,
        fails: Versions,
    ) -> Self {
        Self {
            defect: Defect::Row { row, defect },
            restore,
            fails,
            may_fail: Versions::None,
        }
    }

    /// Corruption that has ended the walk of `bucket`, or of the bucket names.
    ///
    /// bbolt checks the pages and the order of every tree when it opens a database. A leaf element that lies outside of its page
    /// counts as a failure too, although bbolt does not check that: etcd would serve other data, or reuse pages that are in use.
    pub(super) fn in_pages(bucket: Option<&[u8]>, damage: BoltDamage) -> Self {
        // A restored cluster has its own members.
        let restore = if matches!(bucket, Some(bucket::MEMBERS | bucket::MEMBERS_REMOVED)) {
            RestoreImpact::Unaffected
        } else {
            RestoreImpact::Impossible
        };
        let is_checked = !matches!(damage, BoltDamage::InlineBucket { .. });
        Self::in_tree(damage, restore, is_checked)
    }

    /// Corruption that hides no row. A restore builds new trees.
    pub(super) fn tolerated_by_walk(damage: BoltDamage) -> Self {
        let is_checked = matches!(damage, BoltDamage::BranchKey { .. });
        Self::in_tree(damage, RestoreImpact::Unaffected, is_checked)
    }

    fn in_tree(damage: BoltDamage, restore: RestoreImpact, is_checked_by_bbolt: bool) -> Self {
        Self {
            defect: Defect::Pages(damage),
            restore,
            fails: if is_checked_by_bbolt {
                Versions::All
            } else {
                Versions::None
            },
            may_fail: Versions::All,
        }
    }

    /// etcd creates a missing bucket. That counts as a failure if the member has applied entries: it would serve none of its keys.
    pub(super) fn not_etcd(has_applied_entries: bool) -> Self {
        Self {
            defect: Defect::NotEtcd,
            restore: RestoreImpact::Impossible,
            fails: if has_applied_entries {
                Versions::All
            } else {
                Versions::None
            },
            may_fail: Versions::None,
        }
    }

    pub(super) fn missing_revisions(first: Revision, last: Revision) -> Self {
        Self {
            defect: Defect::MissingRevisions { first, last },
            restore: RestoreImpact::Incomplete,
            fails: Versions::None,
            may_fail: Versions::None,
        }
    }

    /// Returns whether etcd fails on the database. Without a version, every supported version must fail.
    pub fn prevents_start(&self, version: Option<Minor>) -> bool {
        self.fails.covers(version)
    }

    fn has_same_consequences(&self, other: &Self) -> bool {
        mem::discriminant(&self.defect) == mem::discriminant(&other.defect)
            && self.restore == other.restore
            && self.fails == other.fails
            && self.may_fail == other.may_fail
    }
}

/// The findings of one scan. Their number is bounded, but the queries answer as if all were kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    kept: Vec<Finding>,
    total: u64,
    /// Whether revisions are missing from a database that was never compacted.
    has_uncompacted_gap: bool,
}

impl Findings {
    pub(super) fn add(&mut self, finding: Finding) {
        self.total += 1;

        let is_new_kind = !self.iter().any(|kept| kept.has_same_consequences(&finding));
        if is_new_kind || self.kept.len() < MAX_SIMILAR_FINDINGS {
            self.kept.push(finding);
        }
    }

    /// `compacted` is the compaction revision of the database.
    pub(super) fn add_gap(&mut self, first: Revision, last: Revision, compacted: Revision) {
        self.has_uncompacted_gap = compacted == Revision::FIRST;
        self.add(Finding::missing_revisions(first, last));
    }

    pub(super) fn extend(&mut self, finding: Option<Finding>) {
        if let Some(finding) = finding {
            self.add(finding);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.kept.iter()
    }

    /// Returns a finding because of which a restore cannot use the database.
    pub fn preventing_restore(&self) -> Option<&Finding> {
        self.iter()
            .find(|finding| finding.restore == RestoreImpact::Impossible)
    }

    /// Returns a finding on which etcd fails. See [`Finding::prevents_start`].
    pub fn preventing_start(&self, version: Option<Minor>) -> Option<&Finding> {
        self.iter().find(|finding| finding.prevents_start(version))
    }

    /// Returns a finding on which etcd fails or may fail. It explains a start that has failed.
    pub fn possibly_preventing_start(&self, version: Option<Minor>) -> Option<&Finding> {
        let uncertain = || self.iter().find(|finding| finding.may_fail.covers(version));
        self.preventing_start(version).or_else(uncertain)
    }

    /// Returns whether a restore from the database would lack data.
    pub fn make_restore_incomplete(&self) -> bool {
        self.iter()
            .any(|finding| finding.restore == RestoreImpact::Incomplete)
    }

    /// Returns whether `etcdctl migrate` of etcd 3.4 explains all findings. It stores each key at its index in the v2 store,
    /// which leaves gaps that look like lost rows until the first compaction.
    pub fn may_be_migration(&self) -> bool {
        let is_gap = |finding: &Finding| matches!(finding.defect, Defect::MissingRevisions { .. });
        self.has_uncompacted_gap && self.iter().all(is_gap)
    }

    /// Returns a missing revision. A later scan finds a gap until etcd has compacted at least this revision.
    pub fn missing_revision(&self) -> Option<Revision> {
        let gap_ends = self.iter().filter_map(|finding| match finding.defect {
            Defect::MissingRevisions { last, .. } => Some(last),
            Defect::Pages(_) | Defect::NotEtcd | Defect::Row { .. } => None,
        });
        gap_ends.max()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_SHOWN: usize = 3;

        let shown: Vec<String> = self
            .iter()
            .take(MAX_SHOWN)
            .map(Finding::to_string)
            .collect();
        f.write_str(&shown.join("; "))?;

        let more = self.total - shown.len() as u64;
        if more > 0 {
            write!(f, "; and {more} more")?;
        }
        if self.may_be_migration() {
            f.write_str(
                "; only if `etcdctl migrate` created this database, nothing is lost, and `etcdctl compact` removes the gaps",
            )?;
        }
        Ok(())
    }
}
