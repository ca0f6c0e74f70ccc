//! Builds a delta snapshot from the database of a stopped member, for the writes that its snapshotter has missed.

use std::collections::BTreeMap;

use druid_backup_core::database::{compaction_revision, event};
use druid_backup_core::delta::{Encoder, Event};
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader};
use druid_etcd_format::mvcc::{KeyValue, Lease, RowKey, bucket};
use jiff::Timestamp;

/// The delta is held in memory.
const MAX_BYTES: usize = 32 << 20;

/// Encodes the revisions after `stored`. Returns `None` if they are compacted, unreadable or too large, in which case
/// only a full snapshot can store them.
pub fn encode<S: ReadAt + Copy>(database: S, stored: Revision, time: Timestamp) -> Option<Vec<u8>> {
    compaction_revision(database)
        .ok()
        .filter(|it| *it <= stored)?;
    let mut reader = Reader::open::<()>(database).ok()?;
    let mut ttls = BTreeMap::new();
    let leases = reader.rows(bucket::LEASE, |row| {
        let lease = Lease::decode(row.value).map_err(drop)?;
        ttls.insert(lease.id, lease.ttl);
        Ok::<_, ()>(())
    });
    leases.ok()?;
    let (mut encoder, mut delta) = (Encoder::new(), Vec::new());
    let events = reader.rows(bucket::KEY, |row| {
        let at = RowKey::parse(row.key).ok_or(())?;
        if at.main() <= stored {
            return Ok(());
        }
        if delta.len() > MAX_BYTES || (delta.is_empty() && at.main() != stored.next()) {
            return Err(());
        }
        let record = KeyValue::decode(row.value).map_err(drop)?;
        // No event reproduces the empty row of a revision bump.
        if record.key.is_empty() {
            return Err(());
        }
        let event = Event {
            time,
            ..event(at, &record, ttls.get(&record.lease).copied())
        };
        encoder.push(&event, &mut delta).map_err(drop)
    });
    events.ok()?;
    encoder.finish(&mut delta).ok()?;
    Some(delta)
}
