//! Limits the scratch space of a restore test, which shares its volume with etcd.

use thiserror::Error;

use crate::quantity::format_bytes;

/// etcd preallocates two WAL segments of 64 MB.
const WAL_BYTES: u64 = 128_000_000;

/// The space that must stay free: two WAL segments and one more database, which etcd needs to defragment or to receive a
/// snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScratchBudget {
    /// The size of the member's database, or 0 if no member uses the volume.
    database: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the restore test needs {} of free space, but has {}", format_bytes(*.needed), format_bytes(*.free))]
pub struct ScratchFull {
    needed: u64,
    free: u64,
}

impl ScratchBudget {
    pub fn new(database: u64) -> Self {
        Self { database }
    }

    /// Checks, before anything is written, that a copy of the database fits beside the reserve.
    pub fn admit(self, free: u64) -> Result<(), ScratchFull> {
        require(self.reserve().saturating_add(self.database), free)
    }

    /// Checks, during the restore, that the reserve is still free.
    pub fn check(self, free: u64) -> Result<(), ScratchFull> {
        require(self.reserve(), free)
    }

    fn reserve(self) -> u64 {
        self.database.saturating_add(WAL_BYTES)
    }
}

fn require(needed: u64, free: u64) -> Result<(), ScratchFull> {
    if free < needed {
        return Err(ScratchFull { needed, free });
    }
    Ok(())
}
