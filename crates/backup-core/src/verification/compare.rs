//! Compares a restored database with a member, by etcd's HashKV or by a digest of all keys.
//!
//! If no key exists, etcd hashes whichever compacted rows it has not deleted yet, so a different hash proves nothing.

use std::convert::Infallible;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt;
use druid_etcd_format::mvcc::KeyValue;
use druid_etcd_format::offline_hash::{checksum, live_rows, short_digest};
use druid_upgrade::etcd::hashkv::Hash;

use crate::database::{self, CopyError};

type Unreadable<S> = CopyError<<S as ReadAt>::Error, Infallible>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashComparison {
    Equal,
    Different,
    /// The hash proves nothing, but the keys can be compared. Contains the digest of the restored keys.
    CompareKeys(KeyDigest),
    /// The database is compacted beyond the revision.
    Compacted,
}

/// Compares a database with a member's HashKV at `revision`.
pub fn compare_hash<S: ReadAt>(
    source: S,
    revision: Revision,
    member: Hash,
) -> Result<HashComparison, Unreadable<S>> {
    let mut reader = database::open(source)?;
    let (_, compacted) = database::meta(&mut reader)?;
    if compacted > revision {
        return Ok(HashComparison::Compacted);
    }
    // etcd reports -1 before the first compaction, and no row has the first revision.
    let mark = Revision::new(member.compact_revision).unwrap_or(Revision::FIRST);
    let live = live_rows(&mut reader, revision)?;
    if compacted <= mark {
        if checksum(&mut reader, revision, Some(mark), &live)? == member.hash {
            return Ok(HashComparison::Equal);
        }
        if !live.is_empty() || mark == Revision::FIRST {
            return Ok(HashComparison::Different);
        }
    }
    let (mut digest, mut position) = (KeyDigest::default(), 0);
    database::history(&mut reader, |_, record, _| {
        // The row of a revision bump has no key, and no range returns it.
        if live.binary_search(&position).is_ok() && !record.key.is_empty() {
            digest.add(record);
        }
        position += 1;
        Ok(())
    })?;
    Ok(HashComparison::CompareKeys(digest))
}

/// A digest of keys with their values, revisions, versions and leases. The order of the keys does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyDigest {
    /// The number of keys.
    pub keys: u64,
    sum: u128,
}

impl KeyDigest {
    pub fn add(&mut self, record: &KeyValue<'_>) {
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        self.keys += 1;
        self.sum = self
            .sum
            .wrapping_add(u128::from_be_bytes(short_digest(&encoded)));
    }
}
