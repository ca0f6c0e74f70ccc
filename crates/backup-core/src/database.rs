//! Reads, validates and copies the rows of an etcd database.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{BoltDamage, ReadAt, Reader, Row, Sink, WalkError};
use druid_etcd_format::mvcc::{
    KeyValue, RowKey, WireError, bucket, cluster, compaction_mark, meta,
};
use druid_etcd_format::scan::is_restorable_row;
use druid_etcd_format::snapshot_file::hex;
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use thiserror::Error;

use super::delta::{Change, Event};

/// `R` is the error type of the source, `W` the error type of the sink.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CopyError<R, W> {
    #[error("the database is corrupt: {0}")]
    Damage(#[from] BoltDamage),
    #[error("{0}")]
    Read(R),
    #[error("{0}")]
    Write(W),
    #[error("not an etcd database: bucket `key` does not exist")]
    NotEtcd,
    /// A storage version that druid has not been tested with.
    #[error(
        "the backup is from etcd {0}, which this version of druid does not support: restore it with a newer druid"
    )]
    UnknownMinorVersion(Minor),
    #[error("bucket `key` has a row with an invalid revision: {key}")]
    NotARevision {
        /// The row's key, in hexadecimal.
        key: String,
    },
    /// A row that would prevent etcd from starting.
    #[error("cannot decode row {key} of bucket `{bucket}`: {why}")]
    Record {
        bucket: String,
        /// The row's key, in hexadecimal.
        key: String,
        why: WireError,
    },
}

impl<R, W> CopyError<R, W> {
    pub(super) fn record(row: &Row<'_>, why: WireError) -> Self {
        Self::Record {
            bucket: String::from_utf8_lossy(row.bucket).into_owned(),
            key: hex(row.key),
            why,
        }
    }
}

impl<R, W> From<WalkError<R, Self>> for CopyError<R, W> {
    fn from(error: WalkError<R, Self>) -> Self {
        match error {
            WalkError::Damage(damage) => Self::Damage(damage),
            WalkError::Read(error) => Self::Read(error),
            WalkError::Visit(error) => error,
        }
    }
}

/// Opens a bbolt database and checks that it belongs to etcd.
pub(super) fn open<S: ReadAt, W>(source: S) -> Result<Reader<S>, CopyError<S::Error, W>> {
    let reader = Reader::open::<CopyError<S::Error, W>>(source)?;
    if reader.has(bucket::KEY) {
        Ok(reader)
    } else {
        Err(CopyError::NotEtcd)
    }
}

/// Visits the rows of bucket `key` in revision order.
pub(super) fn history<S: ReadAt, W>(
    reader: &mut Reader<S>,
    mut visit: impl FnMut(RowKey, &KeyValue<'_>, &Row<'_>) -> Result<(), CopyError<S::Error, W>>,
) -> Result<(), CopyError<S::Error, W>> {
    reader.rows(bucket::KEY, |row: Row<'_>| {
        visit(row_key(&row)?, &record(&row)?, &row)
    })?;
    Ok(())
}

/// Visits the rows of bucket `key` from revision `first` on. Corruption in earlier rows does not fail the walk, unless it is in
/// the page that has `first`.
pub(super) fn history_since<S: ReadAt, W>(
    reader: &mut Reader<S>,
    first: Revision,
    mut visit: impl FnMut(RowKey, &Row<'_>) -> Result<(), CopyError<S::Error, W>>,
) -> Result<(), CopyError<S::Error, W>> {
    let start = RowKey::new(first, 0, false).bytes();
    reader.last_rows(bucket::KEY, start.as_ref(), |row: Row<'_>| {
        let key = row_key(&row)?;
        if key.main() < first {
            return Ok(());
        }
        visit(key, &row)
    })?;
    Ok(())
}

fn row_key<R, W>(row: &Row<'_>) -> Result<RowKey, CopyError<R, W>> {
    RowKey::parse(row.key).ok_or_else(|| CopyError::NotARevision { key: hex(row.key) })
}

/// Decodes a row of bucket `key`.
pub(super) fn record<'a, R, W>(row: &Row<'a>) -> Result<KeyValue<'a>, CopyError<R, W>> {
    KeyValue::decode(row.value).map_err(|why| CopyError::record(row, why))
}

/// Converts a row of bucket `key` to the event that wrote it. A row records neither a time nor the TTL of its lease.
pub fn event<'a>(row: RowKey, record: &KeyValue<'a>, lease_ttl: Option<i64>) -> Event<'a> {
    let change = if row.is_tombstone() {
        Change::Delete
    } else {
        Change::Put {
            created: Revision::new(record.create_revision).unwrap_or(Revision::FIRST),
            version: record.version,
            value: record.value,
            lease: record.lease,
            lease_ttl,
        }
    };
    Event {
        key: record.key,
        revision: row.main(),
        change,
        time: Timestamp::UNIX_EPOCH,
        is_late: true,
    }
}

/// The rows of a bucket that is small enough to hold in memory.
pub(super) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the well-formed rows of bucket `meta`, and the compaction revision, which is a lower bound for the current revision.
pub(super) fn meta<S: ReadAt, W>(
    reader: &mut Reader<S>,
) -> Result<(Rows, Revision), CopyError<S::Error, W>> {
    let (mut rows, mut least) = (Rows::new(), Revision::FIRST);
    reader.rows(bucket::META, |row: Row<'_>| {
        if is_restorable_row(&row, None) {
            least = least.max(compaction_mark(row.key, row.value).unwrap_or(least));
            rows.insert(row.key.to_vec(), row.value.to_vec());
        }
        Ok::<(), CopyError<_, _>>(())
    })?;
    Ok((rows, least))
}

/// Returns the version of the cluster that wrote the database. A compacted snapshot has none.
pub(super) fn cluster_version<S: ReadAt, W>(
    reader: &mut Reader<S>,
) -> Result<Option<Minor>, CopyError<S::Error, W>> {
    let mut version = None;
    reader.rows(bucket::CLUSTER, |row: Row<'_>| {
        if row.key == cluster::VERSION {
            version = str::from_utf8(row.value)
                .ok()
                .and_then(|it| it.parse().ok());
        }
        Ok::<(), CopyError<_, _>>(())
    })?;
    Ok(version)
}

/// Returns the lowest revision that a database can serve. A compaction counts from the moment it is scheduled.
pub fn compaction_revision<S: ReadAt>(
    source: S,
) -> Result<Revision, CopyError<S::Error, Infallible>> {
    Ok(meta(&mut open(source)?)?.1)
}

/// Returns the index of the last raft entry that changed a database.
pub fn consistent_index<S: ReadAt>(source: S) -> Result<u64, CopyError<S::Error, Infallible>> {
    let (rows, _) = meta(&mut open(source)?)?;
    let index = rows
        .get(meta::CONSISTENT_INDEX)
        .and_then(|it| it.first_chunk());
    Ok(index.map_or(0, |it| u64::from_be_bytes(*it)))
}

/// The IDs of a cluster's members, as bucket `members` spells them.
pub type MemberIds = BTreeSet<Vec<u8>>;

/// Returns the members in a database. A compacted snapshot has none.
pub fn member_ids<S: ReadAt>(source: S) -> Result<MemberIds, CopyError<S::Error, Infallible>> {
    let mut ids = MemberIds::new();
    open(source)?.rows(bucket::MEMBERS, |row: Row<'_>| {
        ids.insert(row.key.to_vec());
        Ok::<(), CopyError<_, _>>(())
    })?;
    Ok(ids)
}

pub(super) fn write<K: Sink>(name: &[u8], rows: &Rows, sink: &mut K) -> Result<(), K::Error> {
    sink.bucket(name)?;
    rows.iter()
        .try_for_each(|(key, value)| sink.row(key, value))
}
