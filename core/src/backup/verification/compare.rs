//! Computes etcd's HashKV, and a digest of all keys, from a restored database.
//!
//! etcd 3.4.34, 3.5.27, 3.6 and 3.7 define HashKV at revision R with compaction revision C identically. It is the CRC-32C
//! of the bucket's name and of the rows of bucket `key` up to R. A row up to C counts only if it is the latest version
//! of a key that exists at R. That excludes a tombstone at C, which etcd deletes up to 3.4.33 and 3.5.15 and keeps since.
//!
//! If no key exists at R, etcd hashes whichever rows up to C it has not deleted yet, so a different hash proves nothing.

use std::collections::BTreeMap;
use std::convert::Infallible;

use crate::backup::database::{self, CopyError};
use crate::etcd::Revision;
use crate::etcd::bolt::{ReadAt, Reader};
use crate::etcd::hashkv::Hash;
use crate::etcd::mvcc::{KeyValue, bucket};
use crate::sha256::Sha256;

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
        if hash_kv(&mut reader, revision, mark, &live)? == member.hash {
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

/// Returns the ascending positions of the rows that hold the latest version of each key that exists at `revision`.
fn live_rows<S: ReadAt>(
    reader: &mut Reader<S>,
    revision: Revision,
) -> Result<Vec<u64>, Unreadable<S>> {
    // Digests of the keys bound the memory regardless of their length.
    let (mut latest, mut position) = (BTreeMap::new(), 0);
    database::history(reader, |row, record, _| {
        if row.main() <= revision {
            let key = short_digest(record.key);
            if row.is_tombstone() {
                latest.remove(&key);
            } else {
                latest.insert(key, position);
            }
        }
        position += 1;
        Ok(())
    })?;
    let mut positions: Vec<u64> = latest.into_values().collect();
    positions.sort_unstable();
    Ok(positions)
}

fn hash_kv<S: ReadAt>(
    reader: &mut Reader<S>,
    revision: Revision,
    mark: Revision,
    live: &[u64],
) -> Result<u32, Unreadable<S>> {
    let (mut hash, mut position) = (crc32c::crc32c(bucket::KEY), 0);
    database::history(reader, |key, _, row| {
        if key.main() <= revision && (key.main() > mark || live.binary_search(&position).is_ok()) {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, row.key), row.value);
        }
        position += 1;
        Ok(())
    })?;
    Ok(hash)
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

fn short_digest(bytes: &[u8]) -> [u8; 16] {
    let digest = Sha256::digest(bytes);
    digest.first_chunk().copied().unwrap_or_default()
}
