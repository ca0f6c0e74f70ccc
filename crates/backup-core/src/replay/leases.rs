//! The leases of a restored database: those of the full snapshot, and those of the keys that come from a delta or from a
//! rewound full snapshot. A key of a full snapshot that is not rewound gets no new record, because the cluster had none either.
//!
//! Without a record of its lease, a key would never expire. Other leases get no record, because etcd revokes only about
//! 1,000 per second, so thousands of unused leases would delay the expiry of locks.

use std::collections::BTreeMap;

use druid_etcd_format::bolt::{ReadAt, Reader, Row, Sink};
use druid_etcd_format::mvcc::{Lease, bucket};
use druid_etcd_format::offline_hash::short_digest;

use crate::database::CopyError;

/// The lease ID of a key that has no lease.
const NO_LEASE: i64 = 0;

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// By unsigned ID, which is the order of the rows.
    records: BTreeMap<u64, Lease>,
    /// The lease ID of each key whose lease has no record, by the digest of the key.
    attached: BTreeMap<[u8; 16], i64>,
    /// The leases of those keys, by ID.
    missing: BTreeMap<i64, MissingLease>,
}

/// A lease that has keys but no record.
#[derive(Debug, Default)]
struct MissingLease {
    key_count: u64,
    /// The longest TTL that a put has recorded, in seconds.
    ttl: Option<i64>,
}

/// Counts the lease records that the full snapshot lacks.
#[derive(Default)]
pub(super) struct AddedLeases {
    pub(super) total: u64,
    pub(super) with_unknown_ttl: u64,
}

impl Leases {
    pub(super) fn from_base<S: ReadAt, W>(
        base: &mut Reader<S>,
    ) -> Result<Self, CopyError<S::Error, W>> {
        let mut leases = Self::default();
        base.rows(bucket::LEASE, |row: Row<'_>| {
            let lease = Lease::decode(row.value).map_err(|why| CopyError::record(&row, why))?;

            // etcd would expire the lease after the time that remained at its last checkpoint. The client may have
            // renewed the lease since then, and needs the full TTL to reconnect.
            let restarted = Lease {
                remaining_ttl: 0,
                ..lease
            };
            leases.records.insert(lease.id.cast_unsigned(), restarted);
            Ok(())
        })?;
        Ok(leases)
    }

    /// Tracks which lease a key has after a put. A lease of the full snapshot keeps its record, whatever `ttl` is.
    pub(super) fn record_put(&mut self, key: &[u8], lease: i64, ttl: Option<i64>) {
        if lease == NO_LEASE || self.records.contains_key(&lease.cast_unsigned()) {
            self.detach(key);
            return;
        }

        let missing = self.missing.entry(lease).or_default();
        missing.key_count += 1;
        missing.ttl = missing.ttl.max(ttl);

        // The previous lease is released last, so that it keeps its TTL if it is the same lease.
        if let Some(previous) = self.attached.insert(short_digest(key), lease) {
            self.release(previous);
        }
    }

    /// Notes that a key no longer needs a new lease record.
    pub(super) fn detach(&mut self, key: &[u8]) {
        // This runs for most rows, so the digest is computed only if it can match.
        if !self.attached.is_empty()
            && let Some(lease) = self.attached.remove(&short_digest(key))
        {
            self.release(lease);
        }
    }

    /// Notes that a lease has lost a key. The TTL is forgotten with the last key, because the lease may have been revoked,
    /// and a client can reuse its ID with another TTL.
    fn release(&mut self, lease: i64) {
        if let Some(missing) = self.missing.get_mut(&lease) {
            missing.key_count -= 1;
            if missing.key_count == 0 {
                self.missing.remove(&lease);
            }
        }
    }

    pub(super) fn forget_attachments(&mut self) {
        self.attached.clear();
        self.missing.clear();
    }

    /// Creates a record for each lease that still has a key. The lease gets its recorded TTL, or else `unknown_ttl`.
    pub(super) fn add_missing_records(&mut self, unknown_ttl: i64) -> AddedLeases {
        self.attached.clear();

        let mut added = AddedLeases::default();
        for (id, MissingLease { ttl, .. }) in std::mem::take(&mut self.missing) {
            let lease = Lease {
                id,
                ttl: ttl.unwrap_or(unknown_ttl),
                remaining_ttl: 0,
            };
            self.records.insert(id.cast_unsigned(), lease);

            added.total += 1;
            if ttl.is_none() {
                added.with_unknown_ttl += 1;
            }
        }
        added
    }

    pub(super) fn write<K: Sink>(self, sink: &mut K) -> Result<(), K::Error> {
        sink.bucket(bucket::LEASE)?;

        let mut record = Vec::new();
        for (id, lease) in self.records {
            record.clear();
            lease.encode(&mut record);
            sink.row(&id.to_be_bytes(), &record)?;
        }
        Ok(())
    }
}
