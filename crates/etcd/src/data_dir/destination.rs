//! Checks the directories that a user passes to `druid restore`, so that a mistyped path moves nothing but the data of a
//! stopped etcd. The sidecar owns its volume, and needs none of these checks.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::FlockArg;
use nix::unistd::{AccessFlags, access};
use thiserror::Error;

use super::build::PART;
use super::separate_wal::{WAL, require_unlocked, wal_files};
use super::swap::{BEFORE, READY};
use super::{DataDir, DataDirError, MEMBER, snap_dir, wal_dir};

/// A refused directory, as the user spelled it.
#[derive(Debug, Error)]
#[error("{flag} {}: {why}", path.display())]
pub struct DestinationError {
    flag: &'static str,
    path: PathBuf,
    why: Unusable,
}

#[derive(Debug, Error)]
enum Unusable {
    #[error(
        "not an etcd {kind} directory, and not empty (it contains {entry:?}); specify the directory that etcd uses, or \
         a new one"
    )]
    Foreign { kind: &'static str, entry: String },
    #[error(
        "member/wal has no WAL, so etcd probably runs with --wal-dir and would replay its old WAL over the restored \
         data; pass the same --wal-dir, or --wal-dir {} if the WAL was lost",
        default.display()
    )]
    WalElsewhere { default: PathBuf },
    #[error(
        "{0} is a symbolic link, which a restore would not preserve; move the link away, or specify a new directory"
    )]
    Link(&'static str),
    #[error("the target of the symbolic link {} does not exist; create or mount it", .0.display())]
    BrokenLink(PathBuf),
    #[error(
        "the directory contains the data directory or is inside its member/; specify another one"
    )]
    Overlap,
    #[error("cannot write to {}: {source}; check its owner and permissions", path.display())]
    NotWritable { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

impl DataDir {
    /// Resolves and checks `--data-dir` and `--wal-dir`. Changes nothing.
    pub fn for_restore(data: &Path, wal: Option<&Path>) -> Result<Self, DestinationError> {
        let refused = |flag, path: &Path, why| DestinationError {
            flag,
            path: path.to_owned(),
            why,
        };
        let of_data = |why| refused("--data-dir", data, why);
        let mut dir = resolve(data)
            .and_then(|it| Ok(Self::new(&it)?))
            .map_err(of_data)?;
        dir.require_no_links().map_err(of_data)?;
        match wal {
            Some(wal) => {
                dir.wal = dir
                    .check_wal(wal)
                    .map_err(|why| refused("--wal-dir", wal, why))?;
            }
            None => dir.require_own_wal().map_err(of_data)?,
        }
        dir.check_data().map_err(of_data)
    }

    /// Returns an existing directory on the volume of the new data.
    pub fn existing_on_volume(&self) -> &Path {
        nearest_existing(self.same_volume())
    }

    fn require_no_links(&self) -> Result<(), Unusable> {
        let parts = [MEMBER, "member/snap", "member/snap/db", "member/wal"];
        let link = parts.into_iter().find(|it| self.path.join(it).is_symlink());
        link.map_or(Ok(()), |it| Err(Unusable::Link(it)))
    }

    fn require_own_wal(&self) -> Result<(), Unusable> {
        let default = wal_dir(&self.path);
        if snap_dir(&self.path).is_dir() && wal_files(&default)?.is_empty() {
            return Err(Unusable::WalElsewhere { default });
        }
        Ok(())
    }

    /// Returns the resolved WAL directory, or `None` if it is the default.
    fn check_wal(&self, given: &Path) -> Result<Option<PathBuf>, Unusable> {
        let wal = resolve(given)?;
        if wal == wal_dir(&self.path) {
            return Ok(None);
        }
        if wal.starts_with(self.path.join(MEMBER)) || self.path.starts_with(&wal) {
            return Err(Unusable::Overlap);
        }
        let entries = entries(&wal)?;
        let is_wal =
            !wal_files(&wal)?.is_empty() || entries.iter().any(|it| is_from_restore(it, WAL));
        if !is_wal && let Some(entry) = entries.into_iter().find(|it| it != LOST_AND_FOUND) {
            return Err(Unusable::Foreign { kind: "WAL", entry });
        }
        require_writable(&wal)?;
        require_unlocked(&wal)?;
        Ok(Some(wal))
    }

    /// Refuses a directory that is not etcd's, and selects what is swapped.
    fn check_data(self) -> Result<Self, Unusable> {
        let found = entries(&self.path)?;
        let leads_to_wal = |path: &Path| self.wal.as_ref().is_some_and(|it| it.starts_with(path));
        let has_data = snap_dir(&self.path).is_dir() || wal_dir(&self.path).is_dir();
        let is_expected = |name: &str| match name {
            MEMBER => entries(&self.path.join(name)).is_ok_and(|it| it.is_empty()),
            LOST_AND_FOUND => true,
            _ => is_from_restore(name, MEMBER) || leads_to_wal(&self.path.join(name)),
        };
        // An unreadable `member` must be reported as such, not as foreign.
        super::inspect::names(&self.path.join(MEMBER))?;
        if !has_data && let Some(entry) = found.iter().find(|it| !is_expected(it)).cloned() {
            return Err(Unusable::Foreign {
                kind: "data",
                entry,
            });
        }
        self.hold(FlockArg::LockExclusiveNonblock)?;
        let must_stay = found.iter().any(|it| it != MEMBER)
            || leads_to_wal(&self.path)
            || std::env::current_dir().is_ok_and(|it| it == self.path)
            || (self.path.is_dir() && require_writable(&self.parent).is_err());
        let dir = if must_stay { self.mounted() } else { self };
        require_writable(&dir.beside)?;
        Ok(dir)
    }
}

const LOST_AND_FOUND: &str = "lost+found";

/// Returns whether an earlier restore created the entry.
fn is_from_restore(name: &str, stem: &str) -> bool {
    name.strip_prefix(stem)
        .is_some_and(|it| it.starts_with(PART) || it.starts_with(BEFORE) || it == READY)
}

/// Returns the sorted names in a directory, including those that are not UTF-8. A missing directory is empty.
fn entries(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|it| Ok(it?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
}

fn nearest_existing(path: &Path) -> &Path {
    path.ancestors()
        .find(|it| it.symlink_metadata().is_ok())
        .unwrap_or(path)
}

/// Follows the symbolic links of a path whose last components may not exist.
fn resolve(path: &Path) -> Result<PathBuf, Unusable> {
    let path = std::path::absolute(path)?;
    let existing = nearest_existing(&path);
    if !existing.try_exists()? {
        return Err(Unusable::BrokenLink(existing.to_owned()));
    }
    let mut resolved = fs::canonicalize(existing)?;
    for missing in path.iter().skip(existing.iter().count()) {
        // Once its parents are created, `new/../old` would name a directory that was never checked.
        if missing == ".." {
            return Err(io::Error::from(nix::errno::Errno::ENOENT).into());
        }
        resolved.push(missing);
    }
    Ok(resolved)
}

/// Fails unless this process can create the directory, or entries in it.
fn require_writable(dir: &Path) -> Result<(), Unusable> {
    let path = nearest_existing(dir);
    let all = AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK;
    access(path, all).map_err(|errno| Unusable::NotWritable {
        path: path.to_owned(),
        source: errno.into(),
    })
}
