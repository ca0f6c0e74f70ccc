//! Finds the corruption in an etcd database. Every verdict on a database comes from here: that of `druid verify`, the snapshot
//! before an upgrade, garbage collection, a restore, and the validation before a member starts.
//!
//! # Invariant
//!
//! A database without findings can be restored, and etcd starts on the result. A finding names the etcd versions that fail on
//! the database as it is, and no others. Where that is unpredictable, the finding says that etcd may fail.
//!
//! The invariant holds because the scan reads what etcd reads when it starts: every page, as bbolt does to find the free pages,
//! and every record of the buckets that etcd knows. The tests in `restore::tests::corruption` of `druid-backup` compare the findings with etcd 3.4 to 3.7.
//!
//! | Checked | Module |
//! |---|---|
//! | Pages, the order of keys, and branch keys as bounds | [`crate::bolt`] |
//! | The records of keys, and that no revision is missing above the compaction revision | `history` |
//! | Leases, alarms, users, roles, members, and the member's metadata | `records` |
//!
//! A scan reports what it finds, and each caller decides what a [`Finding`] means.
//!
//! # What a scan cannot find
//!
//! The database has no checksums, so a changed key, value or name that still decodes is not found. Neither is a lost row at or
//! below the compaction revision, or a lost row of a revision that has other rows. Only a comparison with another copy of the
//! data shows such changes.

mod finding;
mod history;
mod protobuf;
mod records;
#[cfg(test)]
mod tests;

use std::convert::Infallible;

use self::history::History;
use self::records::Records;
use crate::Revision;
use crate::bolt::{ReadAt, Reader, Row, WalkError};
use crate::data_dir::database::Database;
use crate::mvcc::bucket;
pub use finding::{Defect, Finding, Findings, RestoreImpact, RowDefect, RowName};
pub use records::is_restorable_row;

/// The result of a scan. The other fields are incomplete if a finding prevents a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub findings: Findings,
    pub database: Database,
    /// The number of rows in bucket `key`. This counts retained changes and tombstones, not live keys.
    pub rows: u64,
    /// The size of the pages in use. Defragmentation frees the rest.
    pub bytes_in_use: u64,
}

/// The buckets that other checks depend on, in the order in which they are read: the compaction revision precedes the history,
/// the cluster version precedes the users, and the users precede their roles.
const READ_FIRST: [&[u8]; 3] = [bucket::META, bucket::CLUSTER, bucket::AUTH_USERS];

/// Reads every page and every record. Fails only if `database` cannot be read.
pub fn scan<S: ReadAt>(database: S) -> Result<Scan, S::Error> {
    run(database, |scanner| {
        let mut others = scanner.reader.names();
        others.retain(|name| !READ_FIRST.contains(&name.as_slice()));

        for name in READ_FIRST {
            scanner.read_bucket(name)?;
        }
        others.iter().try_for_each(|name| scanner.read_bucket(name))
    })
}

/// Reads only the few pages from which [`Scan::database`] is derived. The findings are a subset of those of [`scan`].
pub fn scan_summary<S: ReadAt>(database: S) -> Result<Scan, S::Error> {
    run(database, |scanner| {
        scanner.read_bucket(bucket::META)?;
        scanner.read_bucket(bucket::CLUSTER)?;
        scanner.read_last_revision()
    })
}

fn run<S: ReadAt>(
    database: S,
    read: impl FnOnce(&mut Scanner<S>) -> Result<(), S::Error>,
) -> Result<Scan, S::Error> {
    let mut findings = Findings::default();
    let Some(reader) = record_damage(Reader::open(database), None, &mut findings)? else {
        return Ok(Scan {
            findings,
            database: Database::none(),
            rows: 0,
            bytes_in_use: 0,
        });
    };

    let mut scanner = Scanner {
        reader,
        findings,
        history: History::default(),
        records: Records::default(),
    };
    read(&mut scanner)?;
    Ok(scanner.finish())
}

struct Scanner<S> {
    reader: Reader<S>,
    findings: Findings,
    history: History,
    records: Records,
}

impl<S: ReadAt> Scanner<S> {
    /// A corrupt page ends the bucket, and the scan continues with the next bucket.
    fn read_bucket(&mut self, name: &[u8]) -> Result<(), S::Error> {
        let compacted = self.records.compaction_revision();
        let mut position = 0;

        let read = self.reader.rows(name, |row: Row<'_>| {
            position += 1;
            if name == bucket::KEY {
                self.history.check(&row, compacted, &mut self.findings);
            } else {
                self.findings.extend(self.records.check(&row, position));
            }
            Ok(())
        });
        record_damage(read, Some(name), &mut self.findings).map(drop)
    }

    fn read_last_revision(&mut self) -> Result<(), S::Error> {
        let read = self.reader.last_key(bucket::KEY);
        if let Some(key) = record_damage(read, Some(bucket::KEY), &mut self.findings)?.flatten() {
            self.history.check_key(&key, &mut self.findings);
        }
        Ok(())
    }

    fn finish(mut self) -> Scan {
        if !self.reader.has(bucket::KEY) {
            let has_applied_entries = self.records.applied_index() > 0;
            self.findings.add(Finding::not_etcd(has_applied_entries));
        }
        self.findings.extend(self.records.check_versions());
        self.findings.extend(self.records.check_member_records());
        if let Some(damage) = self.reader.tolerated_damage() {
            self.findings
                .add(Finding::tolerated_by_walk(damage.clone()));
        }

        // A compaction can remove the last row if it is a deletion, but the revision does not decrease.
        let revision: Revision = self
            .history
            .last_revision()
            .max(self.records.compaction_revision());
        Scan {
            findings: self.findings,
            database: self.records.summary(revision),
            rows: self.history.rows(),
            bytes_in_use: self.reader.bytes_in_use(),
        }
    }
}

/// Turns corrupt pages into a finding, and then returns `None`.
fn record_damage<T, E>(
    read: Result<T, WalkError<E, Infallible>>,
    bucket: Option<&[u8]>,
    findings: &mut Findings,
) -> Result<Option<T>, E> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(WalkError::Damage(damage)) => {
            findings.add(Finding::in_pages(bucket, damage));
            Ok(None)
        }
        Err(WalkError::Read(error)) => Err(error),
    }
}
