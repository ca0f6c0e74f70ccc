//! Checks the rows of bucket `key`.
//!
//! Every revision has at least one row until a compaction removes it, so the revisions above the compaction revision are
//! consecutive. A compaction counts from the moment it is scheduled, because etcd deletes rows before it marks the compaction
//! as finished. Only main revisions are compared, because nothing records how many rows a revision has.

use super::finding::{Finding, Findings, RestoreImpact, RowDefect, RowName, V3_6, Versions};
use super::protobuf;
use crate::Revision;
use crate::bolt::Row;
use crate::mvcc::{KeyValue, RowKey, bucket};

/// The length of an encoded revision without the mark of a tombstone.
const REVISION_BYTES: usize = 17;

#[derive(Debug)]
pub(super) struct History {
    rows: u64,
    last_revision: Revision,
}

impl Default for History {
    fn default() -> Self {
        Self {
            rows: 0,
            last_revision: Revision::FIRST,
        }
    }
}

impl History {
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    pub(super) fn last_revision(&self) -> Revision {
        self.last_revision
    }

    /// Checks the next row. `compacted` is the later of the scheduled and the finished compaction.
    pub(super) fn check(&mut self, row: &Row<'_>, compacted: Revision, findings: &mut Findings) {
        let expected = self.last_revision.max(compacted).next();
        let Some(key) = self.check_key(row.key, findings) else {
            let name = RowName::numbered(bucket::KEY, self.rows);
            findings.extend(check_encoding(name, row.value));
            return;
        };

        let follows_gap = key.main() > expected;
        let may_be_bump = follows_gap || key.main() <= compacted;
        if row.value.is_empty() && may_be_bump {
            // A restore by druid or etcdutl raises the revision with an empty row.
            return;
        }

        if follows_gap && let Some(last) = Revision::new(key.main().get() - 1) {
            findings.add_gap(expected, last, compacted);
        }
        findings.extend(check_record(key, row.value));
    }

    /// Counts a row, and returns its key if that is valid.
    pub(super) fn check_key(&mut self, key: &[u8], findings: &mut Findings) -> Option<RowKey> {
        self.rows += 1;
        if let Some(revision) = revision_as_read_by_etcd(key) {
            self.last_revision = self.last_revision.max(revision);
        }

        let parsed = RowKey::parse(key);
        if parsed.is_none() {
            findings.add(Finding::in_row(
                RowName::numbered(bucket::KEY, self.rows),
                RowDefect::NotARevision,
                RestoreImpact::Impossible,
                versions_failing_on_key(key),
            ));
        }
        parsed
    }
}

fn check_record(key: RowKey, value: &[u8]) -> Option<Finding> {
    let name = RowName::Change(key);
    let Ok(record) = KeyValue::decode(value) else {
        return check_encoding(name, value);
    };

    // A tombstone has no revision in its record.
    let is_misplaced = !key.is_tombstone() && record.mod_revision != key.main().get();
    is_misplaced.then(|| {
        Finding::in_row(
            name,
            RowDefect::Misplaced,
            RestoreImpact::Incomplete,
            Versions::None,
        )
    })
}

/// A restore cannot omit the record, because the record's key is unknown, and would silently get an older value.
fn check_encoding(name: RowName, value: &[u8]) -> Option<Finding> {
    let undecodable = protobuf::check(value, protobuf::KEY_VALUE).err()?;
    Some(undecodable.finding(name, RestoreImpact::Impossible))
}

/// etcd reads only the rows from revision 1 to the highest revision.
fn versions_failing_on_key(key: &[u8]) -> Versions {
    let lowest = RowKey::new(Revision::FIRST, 0, false).bytes();
    let is_negative = key.first().is_some_and(|byte| byte & 0x80 != 0);

    if key < lowest.as_ref() || is_negative {
        Versions::None
    } else {
        versions_failing_on_revision(key)
    }
}

/// Returns the versions that cannot decode a revision. Before 3.6, etcd ignores the separator and any trailing bytes.
pub(super) fn versions_failing_on_revision(bytes: &[u8]) -> Versions {
    let Some((revision, mark)) = bytes.split_first_chunk::<REVISION_BYTES>() else {
        return Versions::All;
    };

    let has_negative_number = (revision[0] | revision[9]) & 0x80 != 0;
    if revision[8] != b'_' || has_negative_number || mark.len() > 1 {
        Versions::Since(V3_6)
    } else {
        Versions::None
    }
}

/// Returns the main revision, even if the rest of the encoding is corrupt.
pub(super) fn revision_as_read_by_etcd(bytes: &[u8]) -> Option<Revision> {
    Revision::new(i64::from_be_bytes(*bytes.first_chunk()?))
}
