//! Detects changes to a file.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Metadata that changes when a file is modified or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    inode: u64,
    seconds: i64,
    nanoseconds: i64,
    bytes: u64,
}

impl Stamp {
    /// Returns `None` if the file's metadata cannot be read.
    pub fn of(path: &Path) -> Option<Self> {
        let it = fs::metadata(path).ok()?;
        Some(Self {
            inode: it.ino(),
            seconds: it.mtime(),
            nanoseconds: it.mtime_nsec(),
            bytes: it.len(),
        })
    }
}
