//! Builds the database of a new cluster from a full snapshot and its deltas.
//!
//! # Invariant
//!
//! Given complete snapshots of one history, the new database has the keys and values that etcd had at the last restored
//! revision, each with its original revisions and version. No revision is left out, and none is applied twice.
//!
//! The invariant holds because each event corresponds to exactly one row of bucket `key`, so nothing has to be executed.
//! The rows of the full snapshot (the *base*) are copied and the events appended in one streaming pass. An event is
//! appended only if it continues the current revision or starts the next one. An event that the database had before the
//! current delta is skipped, and any other event fails the replay. [`Replay::finish`] fails unless the target was reached.
//!
//! The caller [scans](druid_etcd_format::scan) the base, which shows whether the base is complete. The replay checks only that the
//! revisions of the events are consecutive. It cannot notice that a revision lacks one of its events, and
//! does not compare a skipped event with the existing row. [`crate::restorable`] ends the chain where overlapping snapshots
//! are known to differ, but an inconclusive comparison passes.
//!
//! # What is omitted or replaced
//!
//! | Data | In the new database |
//! |---|---|
//! | Revisions after the target | Omitted, even if the base contains them. The base is then *rewound*. |
//! | Earlier versions of keys, and deleted keys | Kept, unless [`Plan::retained`] omits them. See `selection`. |
//! | Members and raft position | Replaced by those of the [`Plan`]. See `buckets`. |
//! | Removed members, cluster version, storage version and alarms | Dropped. |
//! | Users and roles | Those of [`Plan::users`], or else those of the base. Deltas do not record them. |
//! | Leases | Those of the base, and those of the keys that come from a delta or a rewound base. See `leases`. |
//! | Compaction markers | Kept. [`Retained::LiveKeys`] raises them to the last revision. |
//! | The origin of an earlier restore | Kept, unless [`Plan::origin`] replaces it. |
//! | Users, roles and compaction markers that etcd cannot decode | Omitted. The caller reports the findings of its scan. |
//! | Unknown buckets | Copied. |

mod buckets;
mod digest;
mod leases;
mod plan;
mod selection;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader, Sink};
use druid_etcd_format::mvcc::{Alarm, KeyValue, RowKey, bucket};
use druid_upgrade::etcd::version::Minor;
use thiserror::Error;

use self::leases::Leases;
use super::database::{self, CopyError, Rows};
use super::delta::{Change, Event, Received};
pub use digest::restored_digest;
pub use plan::{Bump, Plan};
pub use selection::{LiveRowScan, Retained, RowSelection, SelectingSink};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayReport {
    /// The revision of the base, after any rewind.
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

/// When the revisions on both sides of the target were backed up. A time is known only if a replayed delta contains it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BoundaryTimes {
    pub last_restored: Option<Received>,
    pub first_omitted: Option<Received>,
}

/// A replay in progress. Nothing else may write to the sink between [`Self::begin`] and [`Self::finish`].
#[derive(Debug)]
pub struct Replay {
    plan: Plan,
    /// The last revision to restore. Without a target, every event is restored.
    target: Option<Revision>,
    boundary_times: BoundaryTimes,
    /// The base's rows of bucket `meta`.
    base_meta: Rows,
    leases: Leases,
    /// Events of the current delta up to this revision are skipped.
    skip_through: Revision,
    /// etcd numbers the changes within a revision from 0. Deltas record only their order.
    next_sub_revision: u32,
    report: ReplayReport,
    /// The value of the next row. The buffer is reused for all events.
    row_value: Vec<u8>,
}

impl Replay {
    /// Copies `base`, a database without the snapshot checksum, and omits all rows and events after revision `target`.
    /// Each bucket is read only once, so the caller may free the pages that were read.
    pub fn begin<S: ReadAt, K: Sink>(
        base: S,
        plan: Plan,
        target: Option<Revision>,
        sink: &mut K,
    ) -> Result<Self, CopyError<S::Error, K::Error>> {
        let mut base = database::open(base)?;
        let mut leases = Leases::from_base(&mut base)?;
        let alarms = buckets::alarms_to_report(&mut base)?;
        let version = database::cluster_version(&mut base)?;
        let (base_meta, compaction_revision) = database::meta(&mut base)?;
        buckets::require_known_storage_version(&base_meta)?;

        buckets::write_fixed(&mut base, &plan, version, sink)?;
        let copied = copy_history(&mut base, target, &mut leases, sink)?;

        // A compaction can remove every row of the last revision, for example a deletion.
        let revision = copied.last_revision.max(compaction_revision);

        Ok(Self {
            plan,
            target,
            boundary_times: BoundaryTimes::default(),
            base_meta,
            leases,
            skip_through: revision,
            next_sub_revision: 0,
            report: ReplayReport {
                base: revision,
                revision,
                rows: copied.rows,
                events: 0,
                skipped: 0,
                leases_added: 0,
                leases_guessed: 0,
                alarms,
                version,
            },
            row_value: Vec::new(),
        })
    }

    /// Returns the latest revision in the database.
    pub fn revision(&self) -> Revision {
        self.report.revision
    }

    pub fn boundary_times(&self) -> BoundaryTimes {
        self.boundary_times
    }

    /// Starts the next delta. Events that are already applied are skipped: deltas from two writers overlap, and a base
    /// may contain more than its name indicates. A revision never spans two deltas, so the current one is complete.
    pub fn start_delta(&mut self) {
        self.skip_through = self.report.revision;
    }

    /// Applies the next event of the current delta, unless it is after the target or already in the database.
    pub fn apply<K: Sink>(
        &mut self,
        event: &Event<'_>,
        sink: &mut K,
    ) -> Result<(), ReplayError<K::Error>> {
        if self.target.is_some_and(|target| event.revision > target) {
            self.boundary_times
                .first_omitted
                .get_or_insert(event.received());
            return Ok(());
        }
        if self.target == Some(event.revision) {
            self.boundary_times
                .last_restored
                .get_or_insert(event.received());
        }

        if event.revision <= self.skip_through {
            self.report.skipped += 1;
            return Ok(());
        }
        self.advance_without_gap(event.revision)?;

        match event.change {
            Change::Put {
                lease, lease_ttl, ..
            } => self.leases.record_put(event.key, lease, lease_ttl),
            Change::Delete => self.leases.detach(event.key),
        }

        self.row_value.clear();
        stored_record(event).encode(&mut self.row_value);
        let is_tombstone = matches!(event.change, Change::Delete);
        self.append_row(is_tombstone, sink)?;

        self.report.events += 1;
        Ok(())
    }

    /// Checks that the target was reached, and writes the buckets that depend on the events.
    pub fn finish<K: Sink>(mut self, sink: &mut K) -> Result<ReplayReport, ReplayError<K::Error>> {
        let reached = self.report.revision;
        if let Some(target) = self.target
            && target != reached
        {
            return Err(ReplayError::Missed { reached, target });
        }

        if let Some(bump) = self.plan.bump {
            self.bump_revision(bump, sink)?;
        }

        buckets::write_meta(self.base_meta, &self.plan, self.report.revision, sink)
            .map_err(ReplayError::Write)?;

        let added = self
            .leases
            .add_missing_records(self.plan.unknown_ttl.get().into());
        self.leases.write(sink).map_err(ReplayError::Write)?;

        Ok(ReplayReport {
            leases_added: added.total,
            leases_guessed: added.with_unknown_ttl,
            ..self.report
        })
    }

    /// Every revision has at least one event, so a revision that is left out means that a write is missing.
    fn advance_without_gap<W>(&mut self, revision: Revision) -> Result<(), ReplayError<W>> {
        let current = self.report.revision;

        if revision == current.next() {
            self.start_revision(revision);
        } else if revision != current {
            return Err(ReplayError::Hole {
                after: current,
                found: revision,
            });
        }
        Ok(())
    }

    /// etcd continues from the revision of its last row, so an empty row raises the revision without changing a key.
    fn bump_revision<K: Sink>(
        &mut self,
        bump: Bump,
        sink: &mut K,
    ) -> Result<(), ReplayError<K::Error>> {
        let revision = self.report.revision;
        let Some(bumped) = bump.applied_to(revision) else {
            return Err(ReplayError::Bump { revision, bump });
        };

        self.start_revision(bumped);
        self.row_value.clear();
        self.append_row(false, sink)
    }

    fn start_revision(&mut self, revision: Revision) {
        self.report.revision = revision;
        self.next_sub_revision = 0;
    }

    /// Appends `row_value` as the next change of the current revision.
    fn append_row<K: Sink>(
        &mut self,
        is_tombstone: bool,
        sink: &mut K,
    ) -> Result<(), ReplayError<K::Error>> {
        let row_key = RowKey::new(self.report.revision, self.next_sub_revision, is_tombstone);
        sink.row(row_key.bytes().as_ref(), &self.row_value)
            .map_err(ReplayError::Write)?;

        // No request is large enough to overflow the counter.
        self.next_sub_revision = self.next_sub_revision.saturating_add(1);
        self.report.rows += 1;
        Ok(())
    }
}

struct CopiedHistory {
    rows: u64,
    last_revision: Revision,
}

/// Copies the rows of bucket `key` up to the target, and leaves that bucket open for the events.
fn copy_history<S: ReadAt, K: Sink>(
    base: &mut Reader<S>,
    target: Option<Revision>,
    leases: &mut Leases,
    sink: &mut K,
) -> Result<CopiedHistory, CopyError<S::Error, K::Error>> {
    let mut copied = CopiedHistory {
        rows: 0,
        last_revision: Revision::FIRST,
    };
    let mut is_rewound = false;

    sink.bucket(bucket::KEY).map_err(CopyError::Write)?;
    database::history(base, |row_key, record, row| {
        let revision = row_key.main();
        if target.is_some_and(|target| revision > target) {
            is_rewound = true;
            return Ok(());
        }

        // A tombstone has no lease, so it detaches its key like a put without a lease.
        leases.record_put(record.key, record.lease, None);
        copied.last_revision = copied.last_revision.max(revision);
        copied.rows += 1;
        sink.row(row.key, row.value).map_err(CopyError::Write)
    })?;

    // A rewound base lacks the leases that were revoked after the target, so those need new records. In any other base, a
    // missing lease was missing in the cluster too, and its key did not expire there either.
    if !is_rewound {
        leases.forget_attachments();
    }
    Ok(copied)
}

/// Returns the record that etcd stores for an event. The record of a deletion has only the key.
fn stored_record<'a>(event: &Event<'a>) -> KeyValue<'a> {
    match event.change {
        Change::Put {
            created,
            version,
            value,
            lease,
            lease_ttl: _,
        } => KeyValue {
            key: event.key,
            create_revision: created.get(),
            mod_revision: event.revision.get(),
            version,
            value,
            lease,
        },
        Change::Delete => KeyValue {
            key: event.key,
            ..KeyValue::default()
        },
    }
}

#[cfg(test)]
mod tests;
