//! The data directory of a member on disk: looked at, built anew beside the old one, put in its
//! place in one step. Whatever was there is moved aside, and never deleted.
//!
//! ```text
//! <parent>/<name>                                 the data directory
//! <parent>/<name>.part-<16 digits>                being built; removed if whoever built it is gone
//! <parent>/<name>.before-<UTC time>-<n>           moved aside; a person may delete it
//! <data directory>/member/left_in_store           how far the backups go that somebody did not want in it
//! <parent>/safe_guard                             whose volume it is
//! <parent>/recovered                              what a recovery did to it last
//! <parent>/held                                   there while a recovery has its member wait
//! ```
//!
//! A mount point has no place beside it that a rename could reach. So its `member` alone is exchanged,
//! and what is being built or was moved aside is in it, as `member.part-...` and `member.before-...`.
//! Whatever else is there, such as `lost+found`, stays.
//!
//! All of it blocks. Only one process is to work on a directory, while no etcd runs on it.

pub(crate) mod alone;
pub(crate) mod build;
pub(crate) mod inspect;
mod member_files;
mod rebuild;
pub(crate) mod recovered;
mod removal_marks;
mod swap;
pub(crate) mod volume;

#[cfg(test)]
mod etcd_tests;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use druid_core::etcd::Revision;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use thiserror::Error;

/// Where a data directory is, or will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataDir {
    path: PathBuf,
    parent: PathBuf,
    /// Where it is built anew, and what was moved aside is kept.
    beside: PathBuf,
    /// What names begin with there.
    name: OsString,
    /// The part of it that is exchanged; empty for all of it.
    exchanged: &'static str,
}

/// Why something could not be done with a data directory. It is as it was.
#[derive(Debug, Error)]
pub(crate) enum DataDirError {
    #[error("{}: {source}", path.display())]
    Io {
        /// What was read or written.
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "{}: the disk is full; free some space, or delete directories beside the data directory \
         whose names end with .before-TIME and that nobody needs",
        path.display()
    )]
    Full { path: PathBuf },
    /// Nothing can be put beside it.
    #[error(
        "{} is a mount point and cannot be exchanged with another directory; set --data-dir to a \
         directory in it",
        path.display()
    )]
    MountPoint { path: PathBuf },
    /// A part of it is on another volume.
    #[error(
        "{} is a mount point, so that its data directory cannot be exchanged: unmount it, or set \
         --data-dir to a new directory and copy what is in its member/ to where it belongs",
        path.display()
    )]
    MountWithin { path: PathBuf },
    /// `/`, or empty.
    #[error("--data-dir {} cannot be a data directory; give a directory in a volume", path.display())]
    NoName { path: PathBuf },
    /// A file, for example.
    #[error("{} is not a directory; move it away, or correct --data-dir", path.display())]
    NotADirectory { path: PathBuf },
    /// An etcd runs on it.
    #[error("another process holds {}: stop it", path.display())]
    Locked { path: PathBuf },
    /// The file system lacks what is needed.
    #[error(
        "the file system of {} cannot exchange two directories in one step; move it away by hand \
         and try again",
        path.display()
    )]
    NoExchange { path: PathBuf },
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
    /// `--data-dir`. It need not exist; a symbolic link stands for what it leads to, and the `member/` of a data
    /// directory for all of it.
    pub(crate) fn new(path: &Path) -> Result<Self, DataDirError> {
        let absolute = std::path::absolute(path).map_err(DataDirError::io(path))?;
        let path = match fs::canonicalize(&absolute) {
            Ok(path) => path,
            Err(error) if error.kind() == io::ErrorKind::NotFound => absolute,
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

    fn mounted(self) -> Self {
        Self {
            beside: self.path.clone(),
            name: MEMBER.into(),
            exchanged: MEMBER,
            ..self
        }
    }

    /// Where its database is, if there is one.
    pub(crate) fn database(&self) -> PathBuf {
        database_of(&self.path)
    }

    /// A directory on the same volume.
    pub(crate) fn same_volume(&self) -> &Path {
        &self.beside
    }

    /// How far the store went when somebody had less of it restored.
    pub(crate) fn left_in_store(&self) -> Result<Option<Revision>, DataDirError> {
        let path = self.path.join(LEFT_IN_STORE);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(text.parse().ok().and_then(Revision::new)),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(DataDirError::io(&path)(error)),
        }
    }

    /// A path beside it, its name with an ending.
    fn beside(&self, ending: &str) -> PathBuf {
        let mut name = self.name.clone();
        name.push(ending);
        self.beside.join(name)
    }

    /// What is exchanged of a data directory: of this one, or of one that is to take its place.
    fn exchanged(&self, of: &Path) -> PathBuf {
        match self.exchanged {
            "" => of.to_owned(),
            part => of.join(part),
        }
    }

    /// Fails if one of these is within what is exchanged: it would not go with it.
    fn has_none_of(&self, mount_points: Vec<PathBuf>) -> Result<(), DataDirError> {
        let exchanged = self.exchanged(&self.path);
        let within = |it: &PathBuf| it.starts_with(&exchanged);
        match mount_points.into_iter().find(within) {
            Some(path) => Err(DataDirError::MountWithin { path }),
            None => Ok(()),
        }
    }

    /// Whether there is anything that would be exchanged; a file is an error.
    fn is_there(&self) -> Result<bool, DataDirError> {
        let path = self.exchanged(&self.path);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => Ok(true),
            Ok(_) => Err(DataDirError::NotADirectory { path }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(DataDirError::io(&path)(error)),
        }
    }

    /// Keeps an etcd from opening the database, if there is one, and fails if one has.
    fn hold(&self, how: FlockArg) -> Result<Option<Flock<File>>, DataDirError> {
        let path = database_of(&self.path);
        let file = match File::open(&path) {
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

/// Where something is mounted, of the same device too, which its number does not tell.
fn mount_points() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = mounts.lines().filter_map(|it| it.split(' ').nth(4));
    points.map(|it| it.replace("\\040", " ").into()).collect()
}

/// All that etcd has in its data directory.
const MEMBER: &str = "member";
/// In a data directory.
const LEFT_IN_STORE: &str = "member/left_in_store";

fn snap_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap")
}

fn wal_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member/wal")
}

fn database_of(data_dir: &Path) -> PathBuf {
    snap_dir(data_dir).join("db")
}

/// Nothing there, or something else on the way to it.
fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

fn sync_dir(path: &Path) -> Result<(), DataDirError> {
    let synced = File::open(path).and_then(|dir| dir.sync_all());
    synced.map_err(DataDirError::io(path))
}

/// Between two changes on disk. A test kills the process here, at each in turn.
#[cfg(not(test))]
fn step() {}
#[cfg(test)]
use tests::step;
