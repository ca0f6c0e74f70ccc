//! Measures and deletes the directories that were moved aside.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

use super::DataDirError;

/// Returns the allocated bytes of the readable files in a directory tree.
pub fn disk_usage(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_usage(&entry.path()),
        found => found.map_or(0, |it| it.blocks() * 512),
    });
    sizes.sum()
}

/// Fails on a locked directory, because a new build has the name of old data just before it is swapped in.
pub fn delete(path: &Path) -> Result<(), DataDirError> {
    let directory = File::open(path).map_err(DataDirError::io(path))?;
    let _held = Flock::lock(directory, FlockArg::LockExclusiveNonblock).map_err(|_| {
        DataDirError::Locked {
            path: path.to_owned(),
        }
    })?;
    fs::remove_dir_all(path).map_err(DataDirError::io(path))
}
