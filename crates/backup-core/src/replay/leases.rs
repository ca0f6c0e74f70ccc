//! The leases of a restored database: those of the full snapshot, and any other that a restored key is attached to.
//!
//! Without a record of its lease, a key would never expire. Other leases get no record, because etcd revokes only about
//! 1,000 per second, so thousands of unused leases would delay the expiry of locks.

use std::collections::BTreeMap;

use druid_etcd_format::bolt::{ReadAt, Reader, Row, Sink};
use druid_etcd_format::mvcc::{Lease, bucket};
use druid_etcd_format::offline_hash::short_digest;

use crate::database::CopyError;

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// By unsigned ID, which is the order of the rows.
    records: BTreeMap<u64, Lease>,
    /// The ID and the known TTL of each key's lease, if that lease has no record. The map's keys are digests.
    attached: BTreeMap<[u8; 16], (i64, Option<i64>)>,
}

impl Leases {
    pub(super) fn of<S: ReadAt, W>(base: &mut Reader<S>) -> Result<Self, CopyError<S::Error, W>> {
        let mut leases = Self::default();
        base.rows(bucket::LEASE, |row: Row<'_>| {
            let lease = Lease::decode(row.value).map_err(|why| CopyError::record(&row, why))?;
            leases.records.insert(lease.id.cast_unsigned(), lease);
            Ok(())
        })?;
        Ok(leases)
    }

    /// Records a change of a key. `lease` is 0 for a deletion, and for a put without a lease.
    pub(super) fn attach(&mut self, key: &[u8], lease: i64, ttl: Option<i64>) {
        if lease != 0 && !self.records.contains_key(&lease.cast_unsigned()) {
            let entry = self.attached.entry(short_digest(key)).or_default();
            *entry = (lease, ttl.or(entry.1.filter(|_| entry.0 == lease)));
        } else if !self.attached.is_empty() {
            self.attached.remove(&short_digest(key));
        }
    }

    pub(super) fn forget_attachments(&mut self) {
        self.attached.clear();
    }

    /// Returns the number of new records, and how many of them have `unknown_ttl`.
    pub(super) fn write<K: Sink>(
        mut self,
        unknown_ttl: i64,
        sink: &mut K,
    ) -> Result<(u64, u64), K::Error> {
        let mut added: BTreeMap<i64, Option<i64>> = BTreeMap::new();
        for (id, ttl) in self.attached.into_values() {
            let known = added.entry(id).or_default();
            *known = ttl.max(*known);
        }
        for (&id, ttl) in &added {
            let lease = Lease {
                id,
                ttl: ttl.unwrap_or(unknown_ttl),
                remaining_ttl: 0,
            };
            self.records.insert(id.cast_unsigned(), lease);
        }
        sink.bucket(bucket::LEASE)?;
        let mut record = Vec::new();
        for (id, lease) in self.records {
            record.clear();
            lease.encode(&mut record);
            sink.row(&id.to_be_bytes(), &record)?;
        }
        let guessed = added.values().filter(|it| it.is_none()).count();
        Ok((added.len() as u64, guessed as u64))
    }
}
