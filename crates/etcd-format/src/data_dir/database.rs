//! Extracts the revision, the applied raft index and the versions from a database.

use druid_upgrade::etcd::version::Minor;
use thiserror::Error;

use crate::Revision;
use crate::mvcc::{RowKey, bucket, meta};

/// A summary of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// The latest revision. Unapplied WAL entries may take the member higher.
    pub revision: Revision,
    /// The index of the last applied raft entry, or 0.
    pub applied: u64,
    /// The term of the last applied entry, written by etcd 3.5 and later.
    pub term: u64,
    /// The storage version, which 3.6 and later write.
    pub storage_version: Option<Minor>,
    /// The cluster version, as 3.6 reads it.
    pub cluster_version: Option<Minor>,
}

impl Database {
    /// Returns the summary of a missing or empty file. etcd then creates a database and replays the WAL.
    pub fn none() -> Self {
        Self {
            revision: Revision::FIRST,
            applied: 0,
            term: 0,
            storage_version: None,
            cluster_version: None,
        }
    }

    /// Returns whether no client has ever written to the database.
    pub fn is_fresh(&self) -> bool {
        self.revision == Revision::FIRST
    }
}

/// A row that no etcd version writes.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RowDamage {
    /// In bucket `key`.
    #[error("bucket `key` has a row whose key is not a revision")]
    NotARevision,
    /// In bucket `meta` or `cluster`.
    #[error("row `{0}` is malformed")]
    Malformed(&'static str),
}

/// Accumulates rows into a [`Database`]. Only the last row of the bucket `key` and all rows of `meta` and `cluster` are
/// required.
#[derive(Clone, Debug)]
pub struct Rows(Database);

impl Default for Rows {
    fn default() -> Self {
        Self(Database::none())
    }
}

impl Rows {
    /// Adds a row. The order does not matter.
    pub fn row(&mut self, bucket: &[u8], key: &[u8], value: &[u8]) -> Result<(), RowDamage> {
        let it = &mut self.0;
        let bad = |name| move || RowDamage::Malformed(name);
        match (bucket, key) {
            (bucket::KEY, key) => {
                let revision = revision(key).ok_or(RowDamage::NotARevision)?;
                it.revision = it.revision.max(revision);
            }
            // Compaction can remove the last row if it is a deletion, but the revision does not decrease.
            (bucket::META, meta::FINISHED_COMPACTION) => {
                let mark = revision(value).ok_or_else(bad("finishedCompactRev"))?;
                it.revision = it.revision.max(mark);
            }
            (bucket::META, meta::SCHEDULED_COMPACTION) => {
                let mark = revision(value).ok_or_else(bad("scheduledCompactRev"))?;
                it.revision = it.revision.max(mark);
            }
            (bucket::META, meta::CONSISTENT_INDEX) => {
                let index = value.try_into().ok().map(u64::from_be_bytes);
                it.applied = index.ok_or_else(bad("consistent_index"))?;
            }
            (bucket::META, meta::TERM) => {
                let term = value.try_into().ok().map(u64::from_be_bytes);
                it.term = term.ok_or_else(bad("term"))?;
            }
            (bucket::META, meta::STORAGE_VERSION) => {
                it.storage_version = Some(minor(value).ok_or_else(bad("storageVersion"))?);
            }
            (bucket::CLUSTER, b"clusterVersion") => {
                it.cluster_version = Some(minor(value).ok_or_else(bad("clusterVersion"))?);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the summary.
    pub fn done(self) -> Database {
        self.0
    }
}

/// Parses a revision. Compacting a store that was never written leaves a marker with revision 0 or 1.
fn revision(row: &[u8]) -> Option<Revision> {
    match RowKey::parse(row) {
        Some(key) => Some(key.main()),
        None => (row == [&[0; 8][..], b"_", &[0; 8]].concat()).then_some(Revision::FIRST),
    }
}

fn minor(text: &[u8]) -> Option<Minor> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt;

    fn facts(file: &[u8]) -> Database {
        let mut rows = Rows::default();
        bolt::walk(file, |row| rows.row(row.bucket, row.key, row.value)).unwrap();
        rows.done()
    }

    #[test]
    fn reads_databases_written_by_etcd() {
        let old = facts(include_bytes!("../../tests/data/etcd-3.4.34.db"));
        let new = facts(include_bytes!("../../tests/data/etcd-3.5.27.db"));
        for database in [old, new] {
            assert!(database.revision.get() > 1 && database.applied > 1);
            assert!(!database.is_fresh());
            assert_eq!(database.storage_version, None);
        }
    }

    #[test]
    fn revision_is_maximum_of_rows_and_compaction_markers() {
        let row = |main: u64| [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
        let mut rows = Rows::default();
        assert!(rows.clone().done().is_fresh());
        rows.row(b"key", &row(7), b"").unwrap();
        rows.row(b"key", &row(5), b"").unwrap();
        assert_eq!(rows.clone().done().revision.get(), 7);
        let mark = (b"finishedCompactRev", b"scheduledCompactRev");
        rows.row(b"meta", mark.0, &row(0)).unwrap();
        rows.row(b"meta", mark.0, &row(6)).unwrap();
        assert_eq!(rows.clone().done().revision.get(), 7);
        rows.row(b"meta", mark.1, &row(9)).unwrap();
        rows.row(b"meta", b"storageVersion", b"3.6.0").unwrap();
        rows.row(b"meta", b"consistent_index", &[0, 0, 0, 0, 0, 0, 1, 2])
            .unwrap();
        rows.row(b"meta", b"term", &[0, 0, 0, 0, 0, 0, 0, 3])
            .unwrap();
        rows.row(b"cluster", b"clusterVersion", b"3.5.0").unwrap();
        let expected = Database {
            revision: Revision::new(9).unwrap(),
            applied: 258,
            term: 3,
            storage_version: Some(Minor::new(3, 6)),
            cluster_version: Some(Minor::new(3, 5)),
        };
        assert_eq!(rows.done(), expected);
    }

    #[test]
    fn malformed_row_is_reported() {
        for (bucket, key, message) in [
            (
                &b"key"[..],
                &b"abc"[..],
                "bucket `key` has a row whose key is not a revision",
            ),
            (
                b"meta",
                b"consistent_index",
                "row `consistent_index` is malformed",
            ),
            (
                b"meta",
                b"finishedCompactRev",
                "row `finishedCompactRev` is malformed",
            ),
            (
                b"meta",
                b"scheduledCompactRev",
                "row `scheduledCompactRev` is malformed",
            ),
            (
                b"meta",
                b"storageVersion",
                "row `storageVersion` is malformed",
            ),
            (
                b"cluster",
                b"clusterVersion",
                "row `clusterVersion` is malformed",
            ),
        ] {
            let damage = Rows::default().row(bucket, key, b"x").unwrap_err();
            assert_eq!(damage.to_string(), message);
        }
        Rows::default().row(b"meta", b"confState", b"x").unwrap();
    }
}
