//! The lab's temporary directory. It is removed with the lab or, if druid was killed, by the next lab in the same
//! parent directory.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tempfile::TempDir;

const PREFIX: &str = "druid-rehearsal-";
/// A file that is locked while the lab runs. A directory without this file is deliberately kept or still being created.
const LOCK: &str = "lock";

/// A lab's working directory, which is removed on drop.
#[derive(Debug)]
pub(crate) struct WorkDir {
    dir: TempDir,
    _lock: File,
}

impl WorkDir {
    /// Creates a directory and removes those left by killed labs.
    pub(crate) fn new(parent: &Path) -> io::Result<Self> {
        sweep(parent);
        let dir = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        // Lock before renaming, so that the file is never visible unlocked.
        let unnamed = dir.path().join("lock.new");
        let lock = File::create_new(&unnamed)?;
        lock.lock()?;
        fs::rename(unnamed, dir.path().join(LOCK))?;
        Ok(Self { dir, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Keeps the directory permanently.
    pub(crate) fn keep(&mut self) {
        // If this fails, the only consequence is that a later lab removes the directory.
        let _ = fs::remove_file(self.path().join(LOCK));
        self.dir.disable_cleanup(true);
    }
}

/// Removes abandoned lab directories. Ignores errors, which are due to other users' directories or concurrent sweeps.
fn sweep(parent: &Path) {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let abandoned =
            File::open(entry.path().join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok());
        if abandoned {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
