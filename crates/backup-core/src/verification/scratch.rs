//! Limits the scratch space of a restore test, which shares its volume with etcd.

use druid_util::quantity::format_bytes;
use thiserror::Error;

/// etcd preallocates two WAL segments of 64 MB.
const WAL_BYTES: u64 = 128_000_000;

/// The test needs space for one database, and yields as soon as etcd, for example by defragmenting, leaves less than two
/// WAL segments free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScratchBudget {
    /// The size of the member's database, or 0 if no member uses the volume.
    pub database: u64,
    /// The space that must stay free.
    pub reserve: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the restore test needs {} of free space, but has {}", format_bytes(*.needed), format_bytes(*.free))]
pub struct ScratchFull {
    needed: u64,
    free: u64,
}

impl ScratchBudget {
    pub fn new(database: u64) -> Self {
        Self {
            database,
            reserve: WAL_BYTES,
        }
    }

    /// Checks, before anything is written, that a copy of the database fits beside the reserve.
    pub fn admit(self, free: u64) -> Result<(), ScratchFull> {
        require(self.reserve.saturating_add(self.database), free)
    }

    /// Checks, during the restore, that the reserve is still free.
    pub fn check(self, free: u64) -> Result<(), ScratchFull> {
        require(self.reserve, free)
    }
}

fn require(needed: u64, free: u64) -> Result<(), ScratchFull> {
    if free < needed {
        return Err(ScratchFull { needed, free });
    }
    Ok(())
}
