//! The lab's temporary directory. It is removed with the lab or, if druid was killed, by the next lab in the same
//! parent directory.
//!
//! Only its owner can enter the directory. That protects the databases, snapshots, logs and sockets in it, whatever their
//! own modes are.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process;

use tempfile::TempDir;

const PREFIX: &str = "druid-rehearsal-";
/// A file that is locked while the lab runs. A directory without this file is deliberately kept or still being created.
const LOCK: &str = "lock";

/// A lab's working directory, which is removed on drop.
#[derive(Debug)]
pub(crate) struct WorkDir {
    dir: TempDir,
    /// The open directory, for [`Self::socket_path`].
    handle: File,
    _lock: File,
}

impl WorkDir {
    /// Creates a directory and removes those left by killed labs.
    pub(crate) fn new(parent: &Path) -> io::Result<Self> {
        sweep(parent);
        let dir = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let handle = File::open(dir.path())?;

        // Lock before renaming, so that the file is never visible unlocked.
        let unnamed = dir.path().join("lock.new");
        let lock = File::create_new(&unnamed)?;
        lock.lock()?;
        fs::rename(unnamed, dir.path().join(LOCK))?;
        Ok(Self {
            dir,
            handle,
            _lock: lock,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a path with which druid and its child processes can connect to a socket in the directory.
    pub(crate) fn socket_path(&self, name: &str) -> PathBuf {
        let path = self.path().join(name);
        if SocketAddr::from_pathname(&path).is_ok() {
            return path;
        }

        // A socket address has only 108 bytes, so a longer path is abbreviated with the directory's descriptor.
        let descriptor = self.handle.as_raw_fd();
        format!("/proc/{}/fd/{descriptor}/{name}", process::id()).into()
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
