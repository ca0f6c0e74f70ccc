//! How much of a volume the optional temporary files of a restore may use.
//!
//! These files only save time. Without spare space, a restore reads its input again instead, so it still fits wherever the
//! new database fits.

use std::io;
use std::path::Path;

use druid_common::files::volume::VolumeSpace;

/// For the WAL, and for the writes of other processes.
const RESERVE_BYTES: u64 = 1 << 30;
/// The downloaded snapshot, the new database, and the defragmentation of a running member.
const RESERVED_DATABASES: u64 = 3;

/// Returns the free space in `directory` that no required file of a database of this size can need.
pub(super) fn spare_bytes(directory: &Path, database_bytes: u64) -> io::Result<u64> {
    let reserved = database_bytes
        .saturating_mul(RESERVED_DATABASES)
        .saturating_add(RESERVE_BYTES);
    Ok(VolumeSpace::at(directory)?.free.saturating_sub(reserved))
}
