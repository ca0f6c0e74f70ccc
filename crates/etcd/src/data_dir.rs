//! A member's data directory on disk. A new directory is built next to the old one and swapped in atomically. The old
//! data is moved aside.
//!
//! ```text
//! <parent>/<name>                                 the data directory
//! <parent>/<name>.part-<16 digits>                being built; removed if its builder has exited
//! <parent>/<name>.part-<16 digits>/prepared       describes a complete build that a later process may swap in
//! <parent>/<name>.ready                           being swapped in, on a file system without an atomic exchange
//! <parent>/<name>.before-<UTC time>-<n>           moved aside; see `druid old-data`
//! <data directory>/member/left_in_store           the last backup revision that a restore deliberately skipped
//! <data directory>/member/scan_report             the corruption that a scan has found while etcd was running
//! <data directory>/member/start_failed            exists if etcd has failed to start on this data as the seed of a recovery
//! <parent>/safe_guard                             the namespace that owns the volume
//! <parent>/lease_uid                              the UID of the member Lease with which etcd last ran
//! <parent>/corruption_report                      the last corrupt data that the member has replaced
//! <parent>/recovered                              the last recovery order on this volume
//! <parent>/held                                   exists while a recovery keeps the member on hold
//! <parent>/seeded                                 the result of the last order that made this member a seed
//! <parent>/wal-replay                             a temporary copy, on which etcd applies the WAL for such an order
//! ```
//!
//! A mount point cannot be renamed. If the data directory is one, only its `member` directory is swapped, and the
//! siblings are `member.part-...` and `member.before-...`. Other entries, such as `lost+found`, are left in place.
//! [`destination`] selects this layout in further cases for `druid restore`.
//!
//! All operations block. Only one process may change a directory, and only while etcd is stopped. A build may run at any time.

pub(crate) mod build;
mod corruption_records;
mod database;
pub mod destination;
mod divergence_mark;
pub mod inspect;
pub(crate) mod markers;
mod member_files;
pub mod old_data;
mod prepared;
mod rebuild;
mod records;
mod removal_marks;
mod scan_report;
mod separate_wal;
pub(crate) mod single_member;
mod summary;
mod swap;
pub mod volume;

#[cfg(test)]
mod etcd_tests;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use druid_common::files::atomic;
use druid_etcd_format::Revision;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use thiserror::Error;

pub use build::{PartialDataDir, StagedDataDir};
pub use database::StartingEtcd;
pub use rebuild::RebuildError;
pub use single_member::SingleMemberError;
pub use summary::StoredCluster;

/// Why an inspection stopped.
#[derive(Debug, Error)]
pub enum ReadFailure {
    /// The data is corrupt.
    #[error("{0}")]
    Broken(String),
    /// The data could not be read.
    #[error(transparent)]
    Failed(#[from] DataDirError),
}

/// The location of a data directory, which may not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDir {
    path: PathBuf,
    parent: PathBuf,
    /// The directory that contains new builds and data that was moved aside.
    beside: PathBuf,
    /// The name prefix of the entries in `beside`.
    name: OsString,
    /// The subdirectory that is swapped. Empty for the entire data directory.
    exchanged: &'static str,
    /// etcd's `--wal-dir`, unless that is `member/wal`. Only builds use it.
    wal: Option<PathBuf>,
    starting: StartingEtcd,
}

/// Why an operation failed. The data directory is unchanged, except after [`Self::WalNotReplaced`].
#[derive(Debug, Error)]
pub enum DataDirError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{}: the disk is full; free some space, or list and delete old data (*.before-TIME-N) with `druid old-data`, \
         in Kubernetes with `kubectl exec POD -c backup-restore -- druid old-data`",
        path.display()
    )]
    Full { path: PathBuf },
    #[error(
        "{} is a mount point and cannot be replaced; set --data-dir to a subdirectory of it",
        path.display()
    )]
    MountPoint { path: PathBuf },
    /// Part of the data directory is on another volume.
    #[error(
        "{} is a mount point inside the data directory, which therefore cannot be replaced; unmount it, or set \
         --data-dir to a new directory and then copy the content of its member/ into place",
        path.display()
    )]
    MountWithin { path: PathBuf },
    /// The path is `/` or empty.
    #[error("--data-dir {} cannot be a data directory; specify a directory on a volume", path.display())]
    NoName { path: PathBuf },
    #[error("{} is not a directory; move it away, or correct --data-dir", path.display())]
    NotADirectory { path: PathBuf },
    /// etcd is running on the data directory.
    #[error("another process holds the lock on {}; stop that process", path.display())]
    Locked { path: PathBuf },

    #[error(
        "{0}; the data directory was replaced but its WAL was not, so etcd cannot start: run the restore again"
    )]
    WalNotReplaced(Box<Self>),
}

impl DataDirError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| {
            let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
            if full.contains(&source.kind()) {
                Self::Full { path }
            } else {
                Self::Io { path, source }
            }
        }
    }

    fn errno(path: &Path, errno: Errno) -> Self {
        Self::io(path)(errno.into())
    }
}

impl DataDir {
    /// Resolves `--data-dir`, which does not have to exist. Symbolic links are followed, and the path of a `member/`
    /// directory selects its parent.
    pub fn new(path: &Path) -> Result<Self, DataDirError> {
        let absolute = std::path::absolute(path).map_err(DataDirError::io(path))?;
        let path = match fs::canonicalize(&absolute) {
            Ok(path) => path,
            // An interrupted swap leaves a link without a target.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::read_link(absolute.components().as_path())
                    .ok()
                    .and_then(|target| Self::new(&absolute.parent()?.join(target)).ok())
                    .filter(|target| target.beside(swap::READY).is_dir())
                    .map_or(absolute, |target| target.path)
            }
            Err(error) => return Err(DataDirError::io(&absolute)(error)),
        };
        let is_member = path.ends_with(MEMBER) && path.join("snap").is_dir();
        let path = match path.parent() {
            Some(parent) if is_member => parent.to_owned(),
            Some(_) | None => path,
        };
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(DataDirError::NoName { path });
        };
        let dir = Self {
            parent: parent.to_owned(),
            beside: parent.to_owned(),
            name: name.to_owned(),
            exchanged: "",
            wal: None,
            starting: StartingEtcd::default(),
            path,
        };
        Ok(if dir.is_mount_point() {
            dir.mounted()
        } else {
            dir
        })
    }

    fn is_mount_point(&self) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|it| (it.dev(), it.is_dir())).ok();
        match (device(&self.path), device(&self.parent)) {
            (Some((own, true)), Some((parent, _))) => {
                own != parent || mount_points().contains(&self.path)
            }
            (_, _) => false,
        }
    }

    /// Selects the layout of a mount point, in which only `member` is swapped.
    fn mounted(self) -> Self {
        Self {
            beside: self.path.clone(),
            name: MEMBER.into(),
            exchanged: MEMBER,
            ..self
        }
    }

    /// Returns the path of the database file.
    pub fn database(&self) -> PathBuf {
        database_of(&self.path)
    }

    /// Returns a directory on the same volume.
    pub fn same_volume(&self) -> &Path {
        &self.beside
    }

    /// Returns the backup store's last revision at the time of a restore that deliberately stopped earlier.
    pub fn left_in_store(&self) -> Result<Option<Revision>, DataDirError> {
        let path = self.path.join(LEFT_IN_STORE);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(text.parse().ok().and_then(Revision::new)),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(DataDirError::io(&path)(error)),
        }
    }

    /// Returns the sibling path with this name suffix.
    fn beside(&self, ending: &str) -> PathBuf {
        let mut name = self.name.clone();
        name.push(ending);
        self.beside.join(name)
    }

    /// Returns the part of `of` that is swapped. `of` is this data directory or its replacement.
    fn exchanged(&self, of: &Path) -> PathBuf {
        match self.exchanged {
            "" => of.to_owned(),
            part => of.join(part),
        }
    }

    /// Fails if a mount point is inside the swapped directory, because it cannot be moved along.
    fn has_none_of(&self, mount_points: Vec<PathBuf>) -> Result<(), DataDirError> {
        let exchanged = self.exchanged(&self.path);
        let within = |it: &PathBuf| it.starts_with(&exchanged);
        match mount_points.into_iter().find(within) {
            Some(path) => Err(DataDirError::MountWithin { path }),
            None => Ok(()),
        }
    }

    /// Returns whether the directory to swap exists. Fails if the path is not a directory.
    fn is_there(&self) -> Result<bool, DataDirError> {
        let path = self.exchanged(&self.path);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => Ok(true),
            Ok(_) => Err(DataDirError::NotADirectory { path }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(DataDirError::io(&path)(error)),
        }
    }

    /// Locks the database, if it exists, so that etcd cannot open it. Fails if etcd already holds the lock.
    fn hold(&self, how: FlockArg) -> Result<Option<Flock<File>>, DataDirError> {
        let path = database_of(&self.path);
        // NFS grants an exclusive lock only on a file that is open for writing.
        let opened = File::options()
            .read(true)
            .write(how == FlockArg::LockExclusiveNonblock)
            .open(&path);
        let file = match opened.or_else(|_| File::open(&path)) {
            Ok(file) => file,
            Err(error) if is_absent(&error) => return Ok(None),
            Err(error) => return Err(DataDirError::io(&path)(error)),
        };
        match Flock::lock(file, how) {
            Ok(held) => Ok(Some(held)),
            Err((_, Errno::EWOULDBLOCK)) => Err(DataDirError::Locked { path }),
            Err((_, errno)) => Err(DataDirError::errno(&path, errno)),
        }
    }
}

/// Returns all mount points, including bind mounts, which device numbers do not reveal.
fn mount_points() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = mounts.lines().filter_map(|it| it.split(' ').nth(4));
    points.map(|it| it.replace("\\040", " ").into()).collect()
}

/// The only entry that etcd creates in its data directory.
const MEMBER: &str = "member";
/// Relative to the data directory.
const LEFT_IN_STORE: &str = "member/left_in_store";

fn snap_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap")
}

fn wal_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member/wal")
}

pub fn database_of(data_dir: &Path) -> PathBuf {
    snap_dir(data_dir).join("db")
}

/// Returns whether a path does not exist, or has a parent that is not a directory.
fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

fn sync_dir(path: &Path) -> Result<(), DataDirError> {
    atomic::sync_directory(path).map_err(DataDirError::io(path))
}

/// Marks a crash point between two changes on disk. A test kills the process at each one in turn.
#[cfg(not(test))]
fn step() {}
#[cfg(test)]
use tests::step;
