//! The buckets other than `key` and `lease`.
//!
//! The restored cluster has new members and a new raft log, so the rows that describe the old cluster are dropped or
//! replaced. All other rows are copied, unless etcd could not decode them.

use std::collections::{BTreeMap, BTreeSet};

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader, Row, Sink};
use druid_etcd_format::mvcc::{Alarm, AlarmKind, RowKey, bucket, meta};
use druid_etcd_format::scan::is_restorable_row;
use druid_upgrade::etcd::version::{MINORS, Minor};

use super::plan::Plan;
use super::selection::Retained;
use crate::database::{self, CopyError, Rows};
use crate::origin;

/// The buckets whose rows depend on the replayed events.
const REPLAYED_BUCKETS: [&[u8]; 3] = [bucket::KEY, bucket::LEASE, bucket::META];

const FIRST_RAFT_TERM: u64 = 1;

/// The known minor versions can read each other's rows, so the storage version is dropped. etcd can then no longer reject
/// an unknown version, so that check happens here.
pub(super) fn require_known_storage_version<R, W>(base_meta: &Rows) -> Result<(), CopyError<R, W>> {
    match storage_version(base_meta) {
        Some(minor) if !MINORS.contains(&minor) => Err(CopyError::UnknownMinorVersion(minor)),
        Some(_) | None => Ok(()),
    }
}

fn storage_version(base_meta: &Rows) -> Option<Minor> {
    let bytes = base_meta.get(meta::STORAGE_VERSION)?;
    str::from_utf8(bytes).ok()?.parse().ok()
}

/// Writes the buckets that no event changes. A bucket of etcd that the base lacks is created empty.
pub(super) fn write_fixed<S: ReadAt, K: Sink>(
    base: &mut Reader<S>,
    plan: &Plan,
    version: Option<Minor>,
    sink: &mut K,
) -> Result<(), CopyError<S::Error, K::Error>> {
    let replaced = replaced_buckets(plan);
    for (name, rows) in &replaced {
        database::write(name, rows, sink).map_err(CopyError::Write)?;
    }

    let mut names = BTreeSet::from(bucket::ALL.map(<[u8]>::to_vec));
    names.extend(base.names());
    for name in names.iter().map(Vec::as_slice) {
        if !replaced.contains_key(name) && !REPLAYED_BUCKETS.contains(&name) {
            copy_restorable_rows(base, name, version, sink)?;
        }
    }
    Ok(())
}

/// `version` is the cluster version of the base.
fn copy_restorable_rows<S: ReadAt, K: Sink>(
    base: &mut Reader<S>,
    name: &[u8],
    version: Option<Minor>,
    sink: &mut K,
) -> Result<(), CopyError<S::Error, K::Error>> {
    sink.bucket(name).map_err(CopyError::Write)?;
    base.rows(name, |row: Row<'_>| {
        if is_restorable_row(&row, version) {
            sink.row(row.key, row.value).map_err(CopyError::Write)?;
        }
        Ok(())
    })?;
    Ok(())
}

/// Returns the new rows of each bucket whose rows in the base are discarded.
fn replaced_buckets(plan: &Plan) -> BTreeMap<&'static [u8], Rows> {
    let mut replaced = BTreeMap::from([
        (bucket::MEMBERS, plan.members.clone()),
        (bucket::MEMBERS_REMOVED, Rows::new()),
        (bucket::CLUSTER, Rows::new()),
        (bucket::ALARM, Rows::new()),
    ]);

    if let Some(users) = &plan.users {
        replaced.extend(users.buckets.clone());
    }

    if let Some(origin) = plan.origin {
        replaced.insert(origin::BUCKET, origin.rows());
    }
    replaced
}

/// Writes the base's `rows` of bucket `meta`, with the raft position of the new cluster. `revision` includes any bump.
pub(super) fn write_meta<K: Sink>(
    mut rows: Rows,
    plan: &Plan,
    revision: Revision,
    sink: &mut K,
) -> Result<(), K::Error> {
    rows.remove(meta::CONF_STATE);
    rows.remove(meta::STORAGE_VERSION);

    let mut set = |key: &[u8], value: &[u8]| rows.insert(key.to_vec(), value.to_vec());
    set(meta::CONSISTENT_INDEX, &plan.consistent_index.to_be_bytes());
    set(meta::TERM, &FIRST_RAFT_TERM.to_be_bytes());

    // The history is omitted, so etcd must reject reads and watches of earlier revisions.
    if plan.retained == Retained::LiveKeys {
        let marker = RowKey::new(revision, 0, false).bytes();
        set(meta::SCHEDULED_COMPACTION, marker.as_ref());
        set(meta::FINISHED_COMPACTION, marker.as_ref());
    }

    database::write(bucket::META, &rows, sink)
}

/// Returns the alarms for [`super::ReplayReport::alarms`].
pub(super) fn alarms_to_report<S: ReadAt, W>(
    base: &mut Reader<S>,
) -> Result<Vec<Alarm>, CopyError<S::Error, W>> {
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
