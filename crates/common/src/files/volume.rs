//! The size and the free space of a file system.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::libc::fsblkcnt_t;
use nix::sys::statvfs::{Statvfs, fstatvfs, statvfs};

/// The sizes are in bytes, and exclude the blocks that are reserved for root.
#[derive(Clone, Copy, Debug)]
pub struct VolumeSpace {
    pub free: u64,
    /// Zero if the file system does not report its size.
    pub total: u64,
}

impl VolumeSpace {
    pub fn at(path: &Path) -> io::Result<Self> {
        Ok(statvfs(path)?.into())
    }

    pub fn of_file(file: &File) -> io::Result<Self> {
        Ok(fstatvfs(file)?.into())
    }
}

impl From<Statvfs> for VolumeSpace {
    #[allow(clippy::useless_conversion, reason = "macOS counts blocks in 32 bits")]
    fn from(volume: Statvfs) -> Self {
        let bytes = |blocks: fsblkcnt_t| u64::from(blocks).saturating_mul(volume.fragment_size());
        let used = volume.blocks().saturating_sub(volume.blocks_free());
        Self {
            free: bytes(volume.blocks_available()),
            total: bytes(used.saturating_add(volume.blocks_available())),
        }
    }
}
