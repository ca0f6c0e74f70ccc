//! Computes etcd's HashKV from a database file.
//!
//! etcd 3.4.34, 3.5.27, 3.6 and 3.7 define HashKV at revision R with compaction revision C identically. It is the CRC-32C
//! of the bucket's name and of the rows of bucket `key` up to R. A row up to C counts only if it is the latest version
//! of a key that exists at R. That excludes a tombstone at C, which etcd deletes up to 3.4.33 and 3.5.15 and keeps since.
//!
//! A row that cannot be decoded is hashed too, so that a corrupt member differs from its peers.

use std::collections::BTreeMap;
use std::convert::Infallible;

use druid_upgrade::etcd::hashkv::Hash;
use druid_util::sha256::Sha256;

use super::Revision;
use super::bolt::{ReadAt, Reader, Row, WalkError};
use super::mvcc::{KeyValue, RowKey, bucket, compaction_mark};

/// Returns the response of a member with this database, or `None` if the revision is compacted.
pub fn hash_kv<S: ReadAt>(
    source: S,
    revision: Revision,
) -> Result<Option<Hash>, WalkError<S::Error, Infallible>> {
    let (mut reader, mut mark) = (Reader::open(source)?, None);
    reader.rows(bucket::META, |row| {
        mark = mark.max(compaction_mark(row.key, row.value));
        Ok(())
    })?;
    let live = match mark {
        Some(mark) if mark > revision => return Ok(None),
        Some(_) => live_rows(&mut reader, revision)?,
        None => Vec::new(),
    };
    Ok(Some(Hash {
        hash: checksum(&mut reader, revision, mark, &live)?,
        compact_revision: mark.map_or(-1, Revision::get),
    }))
}

/// Returns the ascending positions of the rows that hold the latest version of each key that exists at `revision`.
pub fn live_rows<S: ReadAt, V>(
    reader: &mut Reader<S>,
    revision: Revision,
) -> Result<Vec<u64>, WalkError<S::Error, V>> {
    let mut live = LiveRows::default();
    rows_up_to(reader, revision, |position, change, row| {
        let key = KeyValue::decode(row.value).map_or(row.key, |it| it.key);
        live.push(position, key, change.is_some_and(RowKey::is_tombstone));
    })?;
    Ok(live.positions())
}

/// The position of the latest row of each existing key. Digests of the keys bound the memory regardless of their length.
#[derive(Debug, Default)]
pub struct LiveRows(BTreeMap<[u8; 16], u64>);

impl LiveRows {
    pub fn push(&mut self, position: u64, key: &[u8], is_deletion: bool) {
        if is_deletion {
            self.0.remove(&short_digest(key));
        } else {
            self.0.insert(short_digest(key), position);
        }
    }

    /// Returns the positions in ascending order.
    pub fn positions(self) -> Vec<u64> {
        let mut positions: Vec<u64> = self.0.into_values().collect();
        positions.sort_unstable();
        positions
    }
}

/// Returns the hash for the compaction revision `mark`. `live` is the result of [`live_rows`].
pub fn checksum<S: ReadAt, V>(
    reader: &mut Reader<S>,
    revision: Revision,
    mark: Option<Revision>,
    live: &[u64],
) -> Result<u32, WalkError<S::Error, V>> {
    let mut hash = crc32c::crc32c(bucket::KEY);
    rows_up_to(reader, revision, |position, change, row| {
        if change.is_none_or(|it| Some(it.main()) > mark) || live.binary_search(&position).is_ok() {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, row.key), row.value);
        }
    })?;
    Ok(hash)
}

fn rows_up_to<S: ReadAt, V>(
    reader: &mut Reader<S>,
    revision: Revision,
    mut visit: impl FnMut(u64, Option<RowKey>, Row<'_>),
) -> Result<(), WalkError<S::Error, V>> {
    let mut position = 0;
    reader.rows(bucket::KEY, |row| {
        let change = RowKey::parse(row.key);
        if change.is_none_or(|it| it.main() <= revision) {
            visit(position, change, row);
        }
        position += 1;
        Ok(())
    })
}

pub fn short_digest(bytes: &[u8]) -> [u8; 16] {
    let digest = Sha256::digest(bytes);
    digest.first_chunk().copied().unwrap_or_default()
}
