//! Verifies and summarizes a full snapshot. Unlike etcd's `snapshot status`, this detects truncation and bit flips.
//!
//! A snapshot is a bbolt file followed by its SHA-256. [`verify`] reads the file twice, without loading it into memory.
//! [`Trailer`] checks only the digest, and works on a stream.

use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_util::sha256::Sha256;
use thiserror::Error;

use crate::bolt::{self, BoltDamage, ReadAt};
use crate::scan::{Finding, Findings, scan};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// The revision at which a restored member starts.
    pub revision: i64,
    /// The number of rows in the bucket `key`. This counts retained changes and tombstones, not live keys.
    pub total_keys: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The size of the pages in use. Defragmentation frees the rest.
    pub bytes_in_use: u64,
    /// The SHA-256 of the whole file, as `sha256sum` prints it.
    pub sha256: String,
    /// The version of the cluster that wrote the database. A compacted snapshot has none.
    pub cluster_version: Option<Minor>,
    /// The digest is valid, so the database had this corruption before the snapshot was taken.
    pub findings: Findings,
}

impl SnapshotSummary {
    /// Returns a finding on which the member that took the snapshot can fail after a restart, with its current minor version or
    /// with the next.
    pub fn finding_preventing_upgrade(&self) -> Option<&Finding> {
        let Some(current) = self.cluster_version.filter(|it| MINORS.contains(it)) else {
            return self.findings.possibly_preventing_start(None);
        };

        let current_and_next = MINORS.iter().filter(|minor| **minor >= current).take(2);
        current_and_next
            .copied()
            .find_map(|minor| self.findings.possibly_preventing_start(Some(minor)))
    }

    /// Returns the size without the digest, which etcd reports as `dbSize`.
    pub fn database_bytes(&self) -> u64 {
        self.bytes.saturating_sub(DIGEST as u64)
    }
}

/// Corruption in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapshotDamage {
    /// The file has no trailing digest.
    #[error("its size of {bytes} bytes is not valid for a snapshot: {}", explain_size(*bytes))]
    Size { bytes: u64 },
    /// The file changed after the snapshot was taken.
    #[error("SHA-256 digest mismatch: expected {expected}, computed {found}")]
    Digest {
        /// The digest at the end of the file.
        expected: String,
        found: String,
    },
    /// etcd never produces such a file, but a decompression bomb does.
    #[error(
        "it is longer than the {limit} bytes that its database header allows; reading was aborted"
    )]
    TooLong { limit: u64 },
    #[error("its database is corrupt: {0}")]
    Bolt(#[from] BoltDamage),
    /// The digest is valid, so the member's database was already corrupt.
    #[error("its database is corrupt: {0}")]
    Database(Box<Findings>),
}

/// Only a file that consists of whole pages can be a member's database.
fn explain_size(bytes: u64) -> &'static str {
    if bytes.is_multiple_of(SECTOR) {
        "the file is truncated, or it is a copy of a member's database, which `druid restore FILE` accepts with \
         --skip-hash-check"
    } else {
        "the file is truncated, or data was appended to it"
    }
}

/// Why a verification failed. `R` is the error of the source.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum VerifyError<R> {
    #[error(transparent)]
    Damage(#[from] SnapshotDamage),
    #[error("{0}")]
    Read(R),
}

/// The size of the trailing digest.
const DIGEST: usize = 32;
/// Every page size is a multiple of the sector size.
const SECTOR: u64 = 512;
/// The read size for hashing.
const READ_BYTES: u64 = 1 << 18;

/// Verifies a snapshot as far as possible without starting etcd. Every finding of the scan fails the verification.
pub fn verify<S: ReadAt>(source: S) -> Result<SnapshotSummary, VerifyError<S::Error>> {
    let digested = digest(&source)?;
    let summary = summarize(source, digested).map_err(VerifyError::Read)?;

    if !summary.findings.is_empty() {
        return Err(SnapshotDamage::Database(Box::new(summary.findings)).into());
    }
    Ok(summary)
}

/// Scans a snapshot whose digest was checked during the download. The caller decides what the findings mean.
pub fn summarize<S: ReadAt>(source: S, digested: Digested) -> Result<SnapshotSummary, S::Error> {
    let scan = scan(Database(&source, digested.database_bytes))?;
    Ok(SnapshotSummary {
        revision: scan.database.revision.get(),
        total_keys: scan.rows,
        bytes: digested.bytes,
        bytes_in_use: scan.bytes_in_use,
        sha256: digested.sha256,
        cluster_version: scan.database.cluster_version,
        findings: scan.findings,
    })
}

/// A view of a snapshot without its trailing digest.
#[derive(Clone, Copy, Debug)]
pub struct Database<S>(S, u64);

impl<S: ReadAt> Database<S> {
    /// Wraps a snapshot without validating it.
    pub fn of(snapshot: S) -> Self {
        let bytes = snapshot.size().saturating_sub(DIGEST as u64);
        Self(snapshot, bytes)
    }

    /// Wraps the first `bytes` of a file, which may or may not end with a digest.
    pub fn with_size(file: S, bytes: u64) -> Self {
        Self(file, bytes)
    }
}

impl<S: ReadAt> ReadAt for Database<S> {
    type Error = S::Error;

    fn size(&self) -> u64 {
        self.1
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<(), S::Error> {
        self.0.read_at(offset, into)
    }
}

fn digest<S: ReadAt>(source: &S) -> Result<Digested, VerifyError<S::Error>> {
    let (size, mut at) = (source.size(), 0);
    let mut trailer = Trailer::new();
    let mut buffer = vec![0; usize::try_from(READ_BYTES.min(size)).unwrap_or(0)];
    while at < size {
        let length = usize::try_from((size - at).min(READ_BYTES)).unwrap_or(0);
        let piece = buffer.get_mut(..length).unwrap_or_default();
        source.read_at(at, piece).map_err(VerifyError::Read)?;
        trailer.feed(piece);
        at += length as u64;
    }
    Ok(trailer.finish()?)
}

/// Checks the digest of a snapshot that arrives in chunks of any size. Buffers only the last 32 bytes.
#[derive(Clone, Debug, Default)]
pub struct Trailer {
    database: Sha256,
    database_bytes: u64,
    /// The most recent bytes, which may be the digest.
    tail: Vec<u8>,
}

/// The maximum size of a snapshot, derived from its first bytes. etcd streams the database up to the last page that was
/// ever used, but a copied file may have preallocated space after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent(u64);

impl Extent {
    /// The number of leading bytes that [`Self::of`] requires, unless the snapshot is shorter.
    pub const HEAD: usize = 128 << 10;
    /// bbolt grows a file to 16 MiB and one page, of up to 64 KiB, beyond its last page.
    const GROWTH_BYTES: u64 = (16 << 20) + (64 << 10);

    /// Derives the limit from the first [`Self::HEAD`] bytes.
    pub fn of(head: &[u8]) -> Result<Self, SnapshotDamage> {
        let length = bolt::length(head)?;
        let most = length.saturating_add(Self::GROWTH_BYTES);
        Ok(Self(most.saturating_add(DIGEST as u64)))
    }

    /// Fails if `bytes` exceeds the limit.
    pub fn admit(self, bytes: u64) -> Result<(), SnapshotDamage> {
        if bytes <= self.0 {
            return Ok(());
        }
        Err(SnapshotDamage::TooLong { limit: self.0 })
    }
}

/// A snapshot whose digest has been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digested {
    /// The size including the digest.
    pub bytes: u64,
    /// The size without the digest.
    pub database_bytes: u64,
    /// The SHA-256 of the entire file, as `sha256sum` prints it.
    pub sha256: String,
}

impl Digested {
    /// Describes a member's own database, which has no digest to verify. [`Self::sha256`] is empty.
    pub fn without_digest(database_bytes: u64) -> Self {
        Self {
            bytes: database_bytes + DIGEST as u64,
            database_bytes,
            sha256: String::new(),
        }
    }
}

impl Trailer {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next chunk.
    pub fn feed(&mut self, piece: &[u8]) {
        // Everything except the last 32 bytes so far belongs to the database.
        let past = (self.tail.len() + piece.len()).saturating_sub(DIGEST);
        let (before, rest) = piece.split_at(past.saturating_sub(self.tail.len()));
        let of_tail = self.tail.drain(..past.min(self.tail.len()));
        self.database.update(of_tail.as_slice());
        drop(of_tail);
        self.database.update(before);
        self.database_bytes += past as u64;
        self.tail.extend_from_slice(rest);
    }

    /// Verifies the size and the digest at the end of the stream.
    pub fn finish(mut self) -> Result<Digested, SnapshotDamage> {
        let bytes = self.database_bytes + self.tail.len() as u64;
        if self.database_bytes == 0 || !self.database_bytes.is_multiple_of(SECTOR) {
            return Err(SnapshotDamage::Size { bytes });
        }
        let found = self.database.clone().finalize();
        if found[..] != self.tail[..] {
            return Err(SnapshotDamage::Digest {
                expected: hex(&self.tail),
                found: hex(&found),
            });
        }
        self.database.update(&self.tail);
        Ok(Digested {
            bytes,
            database_bytes: self.database_bytes,
            sha256: hex(&self.database.finalize()),
        })
    }
}

pub fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests;
