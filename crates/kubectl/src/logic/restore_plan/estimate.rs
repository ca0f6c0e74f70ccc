//! Estimates how long a restore takes until the cluster serves again.

use druid_backup_core::codec::Codec;
use druid_backup_core::names::{Name, Suffix};
use druid_operator_core::ops_task::Link;
use druid_sidecar_core::recovery::test_restore::RestoreSize;
use serde::Serialize;

/// The time that a restore takes at any size, mostly to replace the pods.
const FIXED_SECONDS: u64 = 10;
/// Below the lowest rate of a restore or a recovery in `BENCHMARKS.md`, which is that with 4 GiB.
const DATABASE_BYTES_PER_SECOND: u64 = 40 << 20;
/// How well the benchmark's objects in JSON compress. With encrypted values, the estimate is too long.
const COMPRESSION_RATIO: u64 = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Estimate {
    pub seconds: u64,
    pub basis: String,
}

impl Estimate {
    /// Estimates from the database size that a test restore has reported.
    pub(super) fn of_test_restore(size: RestoreSize) -> Self {
        // A restore also reads the free pages and the history of the full snapshot.
        Self::of_database(size.bytes.max(size.base_bytes), "the tested database")
    }

    /// Estimates from the stored sizes. Returns `None` if the size of a snapshot is unknown.
    pub(super) fn of_listing<'a>(mut chain: impl Iterator<Item = &'a Link>) -> Option<Self> {
        let bytes = chain.try_fold(0_u64, |sum, it| {
            Some(sum.saturating_add(database_bytes(it)?))
        })?;
        let subject = format!("data that is compressed {COMPRESSION_RATIO} to 1");
        Some(Self::of_database(bytes, &subject))
    }

    fn of_database(bytes: u64, subject: &str) -> Self {
        let mib_per_second = DATABASE_BYTES_PER_SECOND >> 20;
        Self {
            seconds: FIXED_SECONDS + bytes.div_ceil(DATABASE_BYTES_PER_SECOND),
            basis: format!(
                "until the first write; estimated as {FIXED_SECONDS} s plus {mib_per_second} MiB/s for {subject}, \
                 see BENCHMARKS.md"
            ),
        }
    }
}

/// The name of an encrypted snapshot hides its compression. It counts as compressed, which gives the longer estimate.
fn database_bytes(snapshot: &Link) -> Option<u64> {
    let is_plain =
        Name::parse(&snapshot.name).is_ok_and(|it| *it.suffix() == Suffix::Known(Codec::Plain));
    let ratio = if is_plain { 1 } else { COMPRESSION_RATIO };
    Some(snapshot.size?.saturating_mul(ratio))
}
