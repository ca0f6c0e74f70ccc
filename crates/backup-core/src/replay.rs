//! Builds the database of a new cluster from a full snapshot and its deltas.
//!
//! Each event corresponds to exactly one row of bucket `key`, so nothing has to be executed: the base's rows are copied
//! and the events appended in one streaming pass. The old cluster's members, version, alarms and raft position are
//! dropped. Users, roles, leases and compaction markers are kept.
//!
//! A replay can end at a chosen revision. If the base is newer than that, its later rows are omitted, and the leases
//! that were revoked since then need new records too.

mod leases;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader, Row, Sink};
use druid_etcd_format::mvcc::{Alarm, AlarmKind, KeyValue, RowKey, bucket, meta};
use druid_upgrade::etcd::version::{MINORS, Minor};
use jiff::Timestamp;
use thiserror::Error;

use self::leases::Leases;
use super::database::{self, CopyError, Rows};
use super::delta::{Change, Event};
use super::origin::{self, Origin};
pub use selection::{LiveRowScan, Retained, RowSelection, SelectingSink};

/// Settings of the restored cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The rows of bucket `members`: ids in hexadecimal without leading zeros, and JSON.
    pub members: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The index in the new WAL up to which the database is applied.
    pub consistent_index: u64,
    /// If set, the caller replaces `consistent_index` with a [start index](super::raft_index) once it has read the base.
    /// The value is the highest start index that is known from outside the source store, or 0.
    pub raise_index_above: Option<u64>,
    /// TTL in seconds for leases whose TTL the deltas do not record.
    pub unknown_ttl: NonZeroU32,
    pub bump: Option<Bump>,
    /// The caller applies this with a [`SelectingSink`].
    pub retained: Retained,
    /// Replaces the origin of the base.
    pub origin: Option<Origin>,
    /// Disables authentication, and omits the users and roles.
    pub omits_users: bool,
}

/// Increases the revision and marks all earlier revisions as compacted, so that no client resumes from a lost revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bump {
    By(NonZeroU64),
    To(Revision),
}

impl Bump {
    /// Returns the bumped revision, or `None` if it overflows or is not higher.
    pub fn applied_to(self, revision: Revision) -> Option<Revision> {
        match self {
            Self::By(by) => Revision::new(revision.get().checked_add_unsigned(by.get())?),
            Self::To(to) => (to > revision).then_some(to),
        }
    }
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
            raise_index_above: None,
            unknown_ttl: Self::UNKNOWN_TTL,
            bump: None,
            retained: Retained::Everything,
            origin: None,
            omits_users: false,
        }
    }

    /// Omits the key history, and optionally bumps the revision.
    #[must_use]
    pub fn compacted(self, bump: Option<Bump>) -> Self {
        Self {
            bump,
            retained: Retained::LiveKeys,
            ..self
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
    /// Number of rows in bucket `key`, including those that a [`SelectingSink`] omits.
    pub rows: u64,
    /// Number of replayed events.
    pub events: u64,
    /// Number of events that the database already contained.
    pub skipped: u64,
    /// Number of lease records created.
    pub leases_added: u64,
    /// Number of those records that have [`Plan::unknown_ttl`].
    pub leases_guessed: u64,
    /// Alarms dropped from the base. NoSpace alarms are not reported, because the rewritten database has space.
    pub alarms: Vec<Alarm>,
    /// The cluster version in the base.
    pub version: Option<Minor>,
}

/// `W` is the error type of the sink.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReplayError<W> {
    #[error("{0}")]
    Write(W),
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
pub struct Replay {
    plan: Plan,
    /// The last revision to restore.
    until: Option<Revision>,
    /// The timestamps of that revision and of the next.
    times: [Option<Timestamp>; 2],
    /// The base's rows of bucket `meta`.
    meta: Rows,
    leases: Leases,
    /// Events of the current delta up to this revision are skipped.
    skip_through: Revision,
    /// Number of changes in the current revision, which is the next sub-revision.
    changes: u32,
    report: Report,
    record: Vec<u8>,
}

impl Replay {
    /// Copies `base`, a database without the snapshot checksum, and omits all rows and events after revision `until`.
    /// Each bucket is read only once, so the caller may free the pages that were read.
    pub fn begin<S: ReadAt, K: Sink>(
        base: S,
        plan: Plan,
        until: Option<Revision>,
        sink: &mut K,
    ) -> Result<Self, CopyError<S::Error, K::Error>> {
        let mut base = database::open(base)?;
        let mut leases = Leases::of(&mut base)?;
        let alarms = alarms(&mut base)?;
        let version = database::cluster_version(&mut base)?;
        let (marks, mut revision) = database::meta(&mut base)?;
        // The known minor versions can read each other's rows, so the storage version is dropped. etcd can then no
        // longer reject an unknown version, so that check happens here.
        let layout = marks
            .get(meta::STORAGE_VERSION)
            .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        if let Some(minor) = layout.filter(|it| !MINORS.contains(it)) {
            return Err(CopyError::UnknownMinorVersion(minor));
        }
        write_fixed_buckets(&mut base, &plan, sink)?;
        let (mut rows, mut is_rewound) = (0, false);
        sink.bucket(bucket::KEY).map_err(CopyError::Write)?;
        database::history(&mut base, |key, record, row| {
            if until.is_some_and(|until| key.main() > until) {
                is_rewound = true;
                return Ok(());
            }
            leases.attach(record.key, record.lease, None);
            revision = revision.max(key.main());
            rows += 1;
            sink.row(row.key, row.value).map_err(CopyError::Write)
        })?;
        if !is_rewound {
            // A key whose lease was missing in the cluster did not expire there either.
            leases.forget_attachments();
        }
        Ok(Self {
            plan,
            until,
            times: [None; 2],
            meta: marks,
            leases,
            skip_through: revision,
            changes: 0,
            report: Report {
                base: revision,
                revision,
                rows,
                events: 0,
                skipped: 0,
                leases_added: 0,
                leases_guessed: 0,
                alarms,
                version,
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
    ) -> Result<(), ReplayError<K::Error>> {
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
                self.leases.attach(event.key, lease, lease_ttl);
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
                self.leases.attach(event.key, 0, None);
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
    pub fn finish<K: Sink>(mut self, sink: &mut K) -> Result<Report, ReplayError<K::Error>> {
        let reached = self.report.revision;
        if let Some(target) = self.until.filter(|it| *it != reached) {
            return Err(ReplayError::Missed { reached, target });
        }
        if let Some(bump) = self.plan.bump {
            let revision = reached;
            let bumped = bump.applied_to(revision);
            self.report.revision = bumped.ok_or(ReplayError::Bump { revision, bump })?;
            self.changes = 0;
            self.record.clear();
            self.append(false, sink)?;
        }
        self.write_meta(sink).map_err(ReplayError::Write)?;
        let added = self.leases.write(self.plan.unknown_ttl.get().into(), sink);
        (self.report.leases_added, self.report.leases_guessed) =
            added.map_err(ReplayError::Write)?;
        Ok(self.report)
    }

    /// Appends the record as the next change of the last revision.
    fn append<K: Sink>(
        &mut self,
        tombstone: bool,
        sink: &mut K,
    ) -> Result<(), ReplayError<K::Error>> {
        let key = RowKey::new(self.report.revision, self.changes, tombstone);
        let row = sink.row(key.bytes().as_ref(), &self.record);
        row.map_err(ReplayError::Write)?;
        // No request is large enough to overflow the counter.
        self.changes = self.changes.saturating_add(1);
        self.report.rows += 1;
        Ok(())
    }

    fn write_meta<K: Sink>(&mut self, sink: &mut K) -> Result<(), K::Error> {
        for stale_key in [meta::CONF_STATE, meta::STORAGE_VERSION] {
            self.meta.remove(stale_key);
        }
        let mut set = |key: &[u8], value: &[u8]| self.meta.insert(key.to_vec(), value.to_vec());
        let index = self.plan.consistent_index.to_be_bytes();
        set(meta::CONSISTENT_INDEX, &index);
        set(meta::TERM, &1_u64.to_be_bytes());
        if self.plan.retained == Retained::LiveKeys {
            let mark = RowKey::new(self.report.revision, 0, false).bytes();
            set(meta::SCHEDULED_COMPACTION, mark.as_ref());
            set(meta::FINISHED_COMPACTION, mark.as_ref());
        }
        database::write(bucket::META, &self.meta, sink)
    }
}

/// Writes the buckets that no event changes.
fn write_fixed_buckets<S: ReadAt, K: Sink>(
    base: &mut Reader<S>,
    plan: &Plan,
    sink: &mut K,
) -> Result<(), CopyError<S::Error, K::Error>> {
    let mut replaced = BTreeMap::from([(bucket::MEMBERS, plan.members.clone())]);
    replaced.extend(
        [bucket::MEMBERS_REMOVED, bucket::CLUSTER, bucket::ALARM].map(|it| (it, Rows::new())),
    );
    if plan.omits_users {
        replaced.extend(
            [bucket::AUTH, bucket::AUTH_USERS, bucket::AUTH_ROLES].map(|it| (it, Rows::new())),
        );
    }
    replaced.extend(plan.origin.map(|it| (origin::BUCKET, it.rows())));
    let mut names = BTreeSet::from(bucket::ALL.map(<[u8]>::to_vec));
    names.extend(base.names());
    for (name, rows) in &replaced {
        database::write(name, rows, sink).map_err(CopyError::Write)?;
    }
    for name in replaced
        .into_keys()
        .chain([bucket::KEY, bucket::LEASE, bucket::META])
    {
        names.remove(name);
    }
    names
        .iter()
        .try_for_each(|name| database::copy(base, name, sink))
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
