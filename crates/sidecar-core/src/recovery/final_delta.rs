//! Builds a delta snapshot from the database of a stopped member, for the writes that its snapshotter has missed.
//!
//! Only the pages and the records of those writes are read, so that corruption elsewhere does not lose them.

use std::collections::BTreeMap;

use druid_backup_core::database::{compaction_revision, event};
use druid_backup_core::delta::{Encoder, Event};
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader, WalkError};
use druid_etcd_format::mvcc::{KeyValue, Lease, RowKey, bucket};
use jiff::Timestamp;

/// The delta is held in memory.
const MAX_BYTES: usize = 32 << 20;

/// Ends a scan of the database. The cause does not matter, because the caller always falls back to a full snapshot.
struct NeedsFullSnapshot;

/// Encodes the revisions after `stored`. Returns `None` if they are compacted, unreadable or too large, in which case
/// only a full snapshot can store them.
pub fn encode<S: ReadAt + Copy>(database: S, stored: Revision, time: Timestamp) -> Option<Vec<u8>> {
    if compaction_revision(database).ok()? > stored {
        return None;
    }
    let mut reader = Reader::open::<NeedsFullSnapshot>(database).ok()?;

    // An event is valid without the TTL of its lease, so corrupt leases are skipped.
    let mut lease_ttls = BTreeMap::new();
    let lease_scan = reader.rows(bucket::LEASE, |row| {
        if let Ok(lease) = Lease::decode(row.value) {
            lease_ttls.insert(lease.id, lease.ttl);
        }
        Ok::<_, NeedsFullSnapshot>(())
    });
    if let Err(WalkError::Read(_)) = lease_scan {
        return None;
    }

    let mut encoder = Encoder::new();
    let mut delta = Vec::new();
    let start = RowKey::new(stored.next(), 0, false).bytes();
    let key_scan = reader.last_rows(bucket::KEY, start.as_ref(), |row| {
        let row_key = RowKey::parse(row.key).ok_or(NeedsFullSnapshot)?;
        let revision = row_key.main();
        if revision <= stored {
            return Ok(());
        }

        let is_first_change = revision == stored.next() && row_key.sub() == 0;
        let starts_with_gap = delta.is_empty() && !is_first_change;
        if starts_with_gap || delta.len() > MAX_BYTES {
            return Err(NeedsFullSnapshot);
        }

        // No event reproduces the empty row of a revision bump.
        let record = KeyValue::decode(row.value).map_err(|_| NeedsFullSnapshot)?;
        if record.key.is_empty() {
            return Err(NeedsFullSnapshot);
        }

        let ttl = lease_ttls.get(&record.lease).copied();
        let event = Event {
            time,
            ..event(row_key, &record, ttl)
        };
        encoder
            .push(&event, &mut delta)
            .map_err(|_| NeedsFullSnapshot)
    });
    key_scan.ok()?;

    encoder.finish(&mut delta).ok()?;
    Some(delta)
}
