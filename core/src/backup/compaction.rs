//! Offline compaction of a database at its latest revision.
//!
//! Keeps the same rows as etcd 3.4.34 and 3.5.27, so that hashes of the data match: the last put of every live key, and
//! tombstones at the latest revision itself, for watches that start there.

mod admission;

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use thiserror::Error;

pub use admission::{NotAdmitted, admit};

use super::codec::Codec;
use super::database::{self, CopyError};
use super::listing::Listing;
use super::names::{Name, UnixSeconds};
use crate::etcd::Revision;
use crate::etcd::bolt::{ReadAt, Sink};
use crate::etcd::mvcc::{RowKey, bucket, meta};
use crate::sha256::Sha256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The latest revision, at which the database is now compacted.
    pub revision: Revision,
    /// The number of rows in bucket `key` before compaction.
    pub rows_before: u64,
    /// The number of rows in bucket `key` after compaction.
    pub rows: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CompactionError<R, W> {
    /// A row could not be read or written.
    #[error(transparent)]
    Copy(#[from] CopyError<R, W>),
    #[error("bucket `key` has more than {most} rows: compact the cluster first", most = u32::MAX)]
    TooManyRows,
}

/// Returns the name for a compacted full snapshot. Its timestamp is later than that of every other full snapshot at the
/// same revision, so it overwrites none of them and a restore prefers it.
pub fn name(listing: &Listing, last: Revision, now: UnixSeconds, is_final: bool) -> Name {
    let others = listing.bases().map(|it| &it.key.name);
    let others = others.filter(|it| it.last() == last);
    let youngest = others.map(Name::created).max();
    let created = youngest.map_or(now, |it| now.max(it.next()));
    Name::full(last, created, Codec::Gzip, is_final)
}

/// Writes a compacted copy of `source`, a database without the snapshot checksum, to `sink`. Reads the history twice
/// and uses 25 to 50 bytes of memory per key plus one bit per row.
pub fn compact<S: ReadAt, K: Sink>(
    source: S,
    sink: &mut K,
) -> Result<Report, CompactionError<S::Error, K::Error>> {
    let mut reader = database::open(source)?;
    let (mut meta_rows, mut revision) = database::meta(&mut reader)?;
    let mut last = LastRows::default();
    database::history(&mut reader, |key, record, _| {
        revision = revision.max(key.main());
        last.see(record.key);
        Ok(())
    })?;
    let rows_before = last.count;
    if rows_before > u64::from(u32::MAX) {
        return Err(CompactionError::TooManyRows);
    }

    let (mut row_number, mut rows) = (0, 0);
    sink.bucket(bucket::KEY).map_err(CopyError::Write)?;
    database::history(&mut reader, |key, _, row| {
        let stays = !key.is_tombstone() || key.main() == revision;
        if last.is(row_number) && stays {
            rows += 1;
            sink.row(row.key, row.value).map_err(CopyError::Write)?;
        }
        row_number += 1;
        Ok(())
    })?;

    let mark = RowKey::new(revision, 0, false).bytes();
    for completed in [meta::SCHEDULED_COMPACTION, meta::FINISHED_COMPACTION] {
        meta_rows.insert(completed.to_vec(), mark.as_ref().to_vec());
    }
    database::write(bucket::META, &meta_rows, sink)?;
    let mut others = reader.names();
    others.retain(|it| it != bucket::KEY && it != bucket::META);
    for name in &others {
        database::copy(&mut reader, name, sink)?;
    }
    Ok(Report {
        revision,
        rows_before,
        rows,
    })
}

/// Tracks the last row of each key. Rows are numbered in read order.
#[derive(Default)]
struct LastRows {
    by_key: HashMap<ShortDigest, u32, BuildHasherDefault<FirstBytes>>,
    /// A bit for each row.
    bits: Vec<u64>,
    count: u64,
}

impl LastRows {
    fn see(&mut self, key: &[u8]) {
        // Rows beyond `u32::MAX` are only counted; the caller then fails.
        let Ok(number) = u32::try_from(self.count) else {
            self.count += 1;
            return;
        };
        self.count += 1;
        if number.is_multiple_of(64) {
            self.bits.push(0);
        }
        if let Some(earlier) = self.by_key.insert(ShortDigest::of(key), number) {
            self.flip(earlier);
        }
        self.flip(number);
    }

    fn flip(&mut self, number: u32) {
        if let Some(word) = self.bits.get_mut(number as usize / 64) {
            *word ^= 1 << (number % 64);
        }
    }

    fn is(&self, number: u32) -> bool {
        let word = self.bits.get(number as usize / 64).unwrap_or(&0);
        word & 1 << (number % 64) != 0
    }
}

/// The first 128 bits of a key's SHA-256, which make memory use independent of key length.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ShortDigest([u32; 4]);

impl ShortDigest {
    fn of(key: &[u8]) -> Self {
        let digest = Sha256::digest(key);
        let mut words = [0; 4];
        for (word, bytes) in words.iter_mut().zip(digest.chunks_exact(4)) {
            *word = bytes
                .iter()
                .fold(0, |word, byte| word << 8 | u32::from(*byte));
        }
        Self(words)
    }
}

impl Hash for ShortDigest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let [first, second, ..] = self.0;
        state.write_u64(u64::from(first) << 32 | u64::from(second));
    }
}

/// A trivial hasher for values that are already digests.
#[derive(Default)]
struct FirstBytes(u64);

impl Hasher for FirstBytes {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = self.0.rotate_left(8) ^ number;
    }
}

#[cfg(test)]
mod tests;
