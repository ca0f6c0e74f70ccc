//! Estimates the duration of a restore from the stored sizes of its snapshots.

use druid_backup_core::codec::Codec;
use druid_backup_core::names::{Name, Suffix};
use druid_operator_core::ops_task::Link;
use serde::Serialize;

/// About half the rate of the restore with a bump in `BENCHMARKS.md`, which is how a sidecar restores. The margin is for
/// network volumes and for CPUs without SHA extensions.
const DATABASE_BYTES_PER_SECOND: u64 = 100_000_000;
/// How well the benchmark's objects in JSON compress. With encrypted values, the estimate is too long.
const COMPRESSION_RATIO: u64 = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Estimate {
    pub seconds: u64,
    pub basis: String,
}

impl Estimate {
    /// Returns `None` if the size of a snapshot is unknown.
    pub(super) fn of<'a>(mut chain: impl Iterator<Item = &'a Link>) -> Option<Self> {
        let bytes = chain.try_fold(0_u64, |sum, it| {
            Some(sum.saturating_add(database_bytes(it)?))
        })?;
        let rate = DATABASE_BYTES_PER_SECOND / 1_000_000;
        Some(Self {
            seconds: bytes.div_ceil(DATABASE_BYTES_PER_SECOND).max(1),
            basis: format!(
                "estimated at {} MB/s for compressed and {rate} MB/s for uncompressed snapshots, see BENCHMARKS.md; \
                 excludes the new full snapshot and etcd's startup",
                rate / COMPRESSION_RATIO
            ),
        })
    }
}

/// The name of an encrypted snapshot hides its compression. It counts as compressed, which gives the longer estimate.
fn database_bytes(snapshot: &Link) -> Option<u64> {
    let is_plain =
        Name::parse(&snapshot.name).is_ok_and(|it| *it.suffix() == Suffix::Known(Codec::Plain));
    let ratio = if is_plain { 1 } else { COMPRESSION_RATIO };
    Some(snapshot.size?.saturating_mul(ratio))
}
