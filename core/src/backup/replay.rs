//! Builds the database of a new cluster from a full snapshot and its deltas.
//!
//! Each event corresponds to exactly one row of bucket `key`, so nothing has to be executed: the base's rows are copied
//! and the events appended in one streaming pass. The old cluster's members, version, alarms and raft position are
//! dropped. Users, roles, leases and compaction markers are kept.
//!
//! Events reference leases by ID. A lease granted after the base needs a new record, or its keys would never expire.
//! etcd removes leases without keys by itself.
//!
//! A replay can end at a chosen revision. If the base is newer than that, its later rows are omitted, and the leases
//! that were revoked since then need new records too.

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};

use jiff::Timestamp;
use thiserror::Error;

use super::database::{self, CopyError};
use super::delta::{Change, Event};
use crate::etcd::Revision;
use crate::etcd::bolt::{ReadAt, Reader, Row, Sink};
use crate::etcd::mvcc::{Alarm, AlarmKind, KeyValue, Lease, RowKey, bucket, meta};
use crate::etcd::version::MINORS;

/// Settings of the restored cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The rows of bucket `members`: ids in hexadecimal without leading zeros, and JSON.
    pub members: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The index in the new WAL up to which the database is applied.
    pub consistent_index: u64,
    /// TTL in seconds for leases whose TTL the deltas do not record.
    pub unknown_ttl: NonZeroU32,
    pub bump: Option<Bump>,
}

/// Increases the revision and marks all earlier revisions as compacted, so that no client resumes from a lost revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bump {
    By(NonZeroU64),
    To(Revision),
}

impl fmt::Display for Bump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::By(amount) => write!(f, "by {amount}"),
            Self::To(revision) => write!(f, "to {revision}"),
        }
    }
}

impl Plan {
    /// Returns a plan without members, for a database that is stored as a snapshot. A later restore adds members.
    pub fn nobody() -> Self {
        Self {
            members: BTreeMap::new(),
            consistent_index: 1,
            unknown_ttl: Self::UNKNOWN_TTL,
            bump: None,
        }
    }

    /// The TTL in seconds (one hour) for leases whose TTL is unknown.
    pub const UNKNOWN_TTL: NonZeroU32 = NonZeroU32::MIN.saturating_add(3599);
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The revision of the base.
    pub base: Revision,
    /// The revision of the new database.
    pub revision: Revision,
    /// Number of rows in bucket `key`.
    pub rows: u64,
    /// Number of replayed events.
    pub events: u64,
    /// Number of events that the database already contained.
    pub skipped: u64,
    /// Number of lease records created.
    pub leases_added: u64,
    /// Alarms dropped from the base. NoSpace alarms are not reported, because the rewritten database has space.
    pub alarms: Vec<Alarm>,
}

/// `R` is the error type of the base's source, `W` the error type of the sink.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReplayError<R, W> {
    /// A row of the base could not be read or written.
    #[error(transparent)]
    Copy(#[from] CopyError<R, W>),
    /// There is a gap between two deltas, or between the base and the first delta.
    #[error("revision {found} comes after {after}: the events between them are missing")]
    Hole { after: Revision, found: Revision },
    /// The bumped revision overflows, or is not higher.
    #[error("revision {revision} cannot be increased {bump}")]
    Bump { revision: Revision, bump: Bump },
    /// The base lacks a revision above its compaction revision, or the deltas end early.
    #[error("the replay ended at revision {reached} instead of {target}")]
    Missed { reached: Revision, target: Revision },
}

/// A replay in progress. Nothing else may write to the sink between [`Self::begin`] and [`Self::finish`].
#[derive(Debug)]
pub struct Replay<S> {
    base: Reader<S>,
    plan: Plan,
    /// The last revision to restore.
    until: Option<Revision>,
    /// The timestamps of that revision and of the next.
    times: [Option<Timestamp>; 2],
    /// IDs of the base's leases, ascending.
    base_leases: Vec<u64>,
    /// IDs and known TTLs of the leases that have no record in the base.
    new_leases: BTreeMap<u64, Option<i64>>,
    /// Events of the current delta up to this revision are skipped.
    skip_through: Revision,
    /// Number of changes in the current revision, which is the next sub-revision.
    changes: u32,
    report: Report,
    record: Vec<u8>,
}

impl<S: ReadAt> Replay<S> {
    /// Copies the key history from `base`, a database without the snapshot checksum.
    pub fn begin<K: Sink>(
        base: S,
        plan: Plan,
        sink: &mut K,
    ) -> Result<Self, CopyError<S::Error, K::Error>> {
        Self::begin_until(base, plan, None, sink)
    }

    /// Like [`Self::begin`], but omits all rows and events after revision `until`.
    pub fn begin_until<K: Sink>(
        base: S,
        plan: Plan,
        until: Option<Revision>,
        sink: &mut K,
    ) -> Result<Self, CopyError<S::Error, K::Error>> {
        let mut base = database::open(base)?;
        let base_leases = leases(&mut base)?;
        let alarms = alarms(&mut base)?;
        let (marks, mut revision) = database::meta(&mut base)?;
        // The known minor versions can read each other's rows, so the storage version is dropped. etcd can then no
        // longer reject an unknown version, so that check happens here.
        let layout = marks
            .get(meta::STORAGE_VERSION)
            .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        if let Some(minor) = layout.filter(|it| !MINORS.contains(it)) {
            return Err(CopyError::UnknownMinorVersion(minor));
        }
        let (mut rows, mut revoked, mut is_rewound) = (0, BTreeMap::new(), false);
        sink.bucket(bucket::KEY).map_err(CopyError::Write)?;
        database::history(&mut base, |key, record, row| {
            if until.is_some_and(|until| key.main() > until) {
                is_rewound = true;
                return Ok(());
            }
            let lease = record.lease.cast_unsigned();
            if lease != 0 && base_leases.binary_search(&lease).is_err() {
                revoked.insert(lease, None);
            }
            revision = revision.max(key.main());
            rows += 1;
            sink.row(row.key, row.value).map_err(CopyError::Write)
        })?;
        Ok(Self {
            base,
            plan,
            until,
            times: [None; 2],
            base_leases,
            new_leases: if is_rewound { revoked } else { BTreeMap::new() },
            skip_through: revision,
            changes: 0,
            report: Report {
                base: revision,
                revision,
                rows,
                events: 0,
                skipped: 0,
                leases_added: 0,
                alarms,
            },
            record: Vec::new(),
        })
    }

    /// Returns the latest revision in the database.
    pub fn revision(&self) -> Revision {
        self.report.revision
    }

    /// Returns the timestamps of the revision `until` and of the next revision, if their events were seen.
    pub fn times(&self) -> [Option<Timestamp>; 2] {
        self.times
    }

    /// Starts the next delta. Events that are already applied are skipped: deltas from two writers overlap, and a base
    /// may contain more than its name indicates.
    pub fn delta(&mut self) {
        self.skip_through = self.report.revision;
    }

    /// Applies the next event. A revision never spans two deltas.
    pub fn event<K: Sink>(
        &mut self,
        event: &Event<'_>,
        sink: &mut K,
    ) -> Result<(), ReplayError<S::Error, K::Error>> {
        if let Some(until) = self.until.filter(|it| event.revision >= *it) {
            let [last, omitted] = &mut self.times;
            if event.revision > until {
                omitted.get_or_insert(event.time);
                return Ok(());
            }
            last.get_or_insert(event.time);
        }
        let after = self.report.revision;
        if event.revision <= self.skip_through {
            self.report.skipped += 1;
            return Ok(());
        }
        if event.revision == after.next() {
            self.report.revision = event.revision;
            self.changes = 0;
        } else if event.revision != after {
            let found = event.revision;
            return Err(ReplayError::Hole { after, found });
        }
        let (record, tombstone) = match event.change {
            Change::Put {
                created,
                version,
                value,
                lease,
                lease_ttl,
            } => {
                self.lease(lease, lease_ttl);
                let record = KeyValue {
                    key: event.key,
                    create_revision: created.get(),
                    mod_revision: event.revision.get(),
                    version,
                    value,
                    lease,
                };
                (record, false)
            }
            Change::Delete => {
                let record = KeyValue {
                    key: event.key,
                    ..KeyValue::default()
                };
                (record, true)
            }
        };
        self.record.clear();
        record.encode(&mut self.record);
        self.append(tombstone, sink)?;
        self.report.events += 1;
        Ok(())
    }

    /// Writes all remaining buckets.
    pub fn finish<K: Sink>(
        mut self,
        sink: &mut K,
    ) -> Result<Report, ReplayError<S::Error, K::Error>> {
        let reached = self.report.revision;
        if let Some(target) = self.until.filter(|it| *it != reached) {
            return Err(ReplayError::Missed { reached, target });
        }
        if let Some(bump) = self.plan.bump {
            self.bump(bump, sink)?;
        }
        self.write_leases(sink)?;
        self.write_meta(sink)?;
        database::write(bucket::MEMBERS, &self.plan.members, sink)?;
        let empty = [bucket::MEMBERS_REMOVED, bucket::CLUSTER, bucket::ALARM];
        for name in empty {
            sink.bucket(name).map_err(CopyError::Write)?;
        }
        let written = [bucket::KEY, bucket::LEASE, bucket::META, bucket::MEMBERS];
        let mut others = self.base.names();
        let is_other = |it: &[u8]| !written.contains(&it) && !empty.contains(&it);
        others.retain(|it| is_other(it));
        for name in &others {
            database::copy(&mut self.base, name, sink)?;
        }
        let is_missing = |it: &&[u8]| is_other(it) && !self.base.has(it);
        for name in bucket::ALL.into_iter().filter(is_missing) {
            sink.bucket(name).map_err(CopyError::Write)?;
        }
        Ok(self.report)
    }

    /// Appends the record as the next change of the last revision.
    fn append<K: Sink>(
        &mut self,
        tombstone: bool,
        sink: &mut K,
    ) -> Result<(), CopyError<S::Error, K::Error>> {
        let key = RowKey::new(self.report.revision, self.changes, tombstone);
        let row = sink.row(key.bytes().as_ref(), &self.record);
        row.map_err(CopyError::Write)?;
        // No request is large enough to overflow the counter.
        self.changes = self.changes.saturating_add(1);
        self.report.rows += 1;
        Ok(())
    }

    fn lease(&mut self, id: i64, ttl: Option<i64>) {
        let bits = id.cast_unsigned();
        if id != 0 && self.base_leases.binary_search(&bits).is_err() {
            let new_leases = self.new_leases.entry(bits).or_default();
            *new_leases = ttl.or(*new_leases);
        }
    }

    fn bump<K: Sink>(
        &mut self,
        bump: Bump,
        sink: &mut K,
    ) -> Result<(), ReplayError<S::Error, K::Error>> {
        let revision = self.report.revision;
        let raised = match bump {
            Bump::By(by) => revision
                .get()
                .checked_add_unsigned(by.get())
                .and_then(Revision::new),
            Bump::To(to) => (to > revision).then_some(to),
        };
        self.report.revision = raised.ok_or(ReplayError::Bump { revision, bump })?;
        self.changes = 0;
        self.record.clear();
        Ok(self.append(false, sink)?)
    }

    fn write_leases<K: Sink>(&mut self, sink: &mut K) -> Result<(), CopyError<S::Error, K::Error>> {
        sink.bucket(bucket::LEASE).map_err(CopyError::Write)?;
        let mut new_leases = std::mem::take(&mut self.new_leases);
        self.report.leases_added = new_leases.len() as u64;
        let unknown_ttl = i64::from(self.plan.unknown_ttl.get());
        let mut record = Vec::new();
        let mut write = |id: u64, ttl: Option<i64>, sink: &mut K| {
            record.clear();
            let lease = Lease {
                id: id.cast_signed(),
                ttl: ttl.unwrap_or(unknown_ttl),
                remaining_ttl: 0,
            };
            lease.encode(&mut record);
            let row = sink.row(&id.to_be_bytes(), &record);
            row.map_err(CopyError::Write)
        };
        self.base.rows(bucket::LEASE, |row: Row<'_>| {
            while let Some(first) = new_leases.first_entry()
                && first.key().to_be_bytes().as_slice() < row.key
            {
                let (id, ttl) = first.remove_entry();
                write(id, ttl, sink)?;
            }
            sink.row(row.key, row.value).map_err(CopyError::Write)
        })?;
        new_leases
            .into_iter()
            .try_for_each(|(id, ttl)| write(id, ttl, sink))
    }

    fn write_meta<K: Sink>(&mut self, sink: &mut K) -> Result<(), CopyError<S::Error, K::Error>> {
        let (mut rows, _) = database::meta(&mut self.base)?;
        for stale_key in [meta::CONF_STATE, meta::STORAGE_VERSION] {
            rows.remove(stale_key);
        }
        let mut set = |key: &[u8], value: &[u8]| rows.insert(key.to_vec(), value.to_vec());
        let index = self.plan.consistent_index.to_be_bytes();
        set(meta::CONSISTENT_INDEX, &index);
        set(meta::TERM, &1_u64.to_be_bytes());
        if self.plan.bump.is_some() {
            // etcd resumes the compaction when it starts.
            let mark = RowKey::new(self.report.revision, 0, false).bytes();
            set(meta::SCHEDULED_COMPACTION, mark.as_ref());
        }
        database::write(bucket::META, &rows, sink)
    }
}

/// Returns the lease IDs in ascending order.
fn leases<S: ReadAt, W>(base: &mut Reader<S>) -> Result<Vec<u64>, CopyError<S::Error, W>> {
    let mut ids = Vec::new();
    base.rows(bucket::LEASE, |row: Row<'_>| {
        let lease = Lease::decode(row.value).map_err(|why| CopyError::record(&row, why))?;
        ids.push(lease.id.cast_unsigned());
        Ok(())
    })?;
    ids.sort_unstable();
    Ok(ids)
}

fn alarms<S: ReadAt, W>(base: &mut Reader<S>) -> Result<Vec<Alarm>, CopyError<S::Error, W>> {
    let mut alarms = Vec::new();
    base.rows(bucket::ALARM, |row: Row<'_>| {
        let alarm = Alarm::decode(row.key).map_err(|why| CopyError::record(&row, why))?;
        match alarm.kind {
            AlarmKind::NoSpace => {}
            AlarmKind::Corrupt | AlarmKind::Other(_) => alarms.push(alarm),
        }
        Ok(())
    })?;
    Ok(alarms)
}

#[cfg(test)]
mod tests;
