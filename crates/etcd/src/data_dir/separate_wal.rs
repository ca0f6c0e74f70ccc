//! Replaces a data directory together with a WAL that is stored elsewhere (etcd's `--wal-dir`).
//!
//! Two directories cannot be swapped atomically, and etcd would start from a database with the wrong WAL or none. The
//! new data directory is therefore swapped in with a placeholder that etcd cannot open as its database. The real
//! database takes its place after the WAL was replaced. A crash leaves the old state, the new state or the placeholder.
//!
//! The WAL directory is often a mount point, so only its files move. etcd ignores the subdirectories `wal.part-...` and
//! `wal.before-...`.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use druid_etcd_format::data_dir::wal_read::SegmentName;
use jiff::Timestamp;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use super::build::{Part, StagedDataDir, write_synced};
use super::inspect::names;
use super::swap::give_to_owner;
use super::{DataDir, DataDirError, database_of, snap_dir, sync_dir};

/// The name prefix of druid's subdirectories in a WAL directory.
pub(super) const WAL: &str = "wal";
/// The name of the database while the placeholder exists.
const PENDING_DATABASE: &str = "db.restored";
const PLACEHOLDER: &[u8] = b"`druid restore` was interrupted. Run it again.\n";

impl DataDir {
    /// Returns a view whose builds and moved data are inside the separate WAL directory.
    fn in_wal_dir(&self) -> Option<Self> {
        let wal = self.wal.clone()?;
        Some(Self {
            path: wal.clone(),
            beside: wal,
            name: WAL.into(),
            ..self.clone()
        })
    }

    /// Creates the directory in which a separate WAL is built.
    pub(super) fn begin_separate_wal(&self) -> Result<Option<Part>, DataDirError> {
        let Some(wal) = self.in_wal_dir() else {
            return Ok(None);
        };
        let missing: Vec<&Path> = wal.path.ancestors().take_while(|it| !it.exists()).collect();
        for path in missing.into_iter().rev() {
            let created = DirBuilder::new().mode(0o700).create(path);
            created.map_err(DataDirError::io(path))?;
            give_to_owner(&self.path, path)?;
            path.parent().map_or(Ok(()), sync_dir)?;
        }
        wal.remove_leftovers()?;
        wal.part().map(Some)
    }

    /// Returns the directories into which a separate WAL was moved.
    pub fn wals_moved_aside(&self) -> Result<Vec<PathBuf>, DataDirError> {
        self.in_wal_dir()
            .map_or(Ok(Vec::new()), |it| it.moved_aside())
    }
}

impl StagedDataDir {
    pub(super) fn swap_in_with_wal(
        self,
        wal: &Part,
        now: Timestamp,
    ) -> Result<Option<PathBuf>, DataDirError> {
        require_unlocked(&wal.dir.path)?;
        give_to_owner(&wal.dir.path, &wal.path)?;
        let (staged, data) = (&self.part.path, self.part.dir.path.clone());
        rename(
            &database_of(staged),
            &snap_dir(staged).join(PENDING_DATABASE),
        )?;
        write_synced(&database_of(staged), PLACEHOLDER, None)?;
        sync_dir(&snap_dir(staged))?;
        let aside = self.exchange(now)?;
        complete(&data, wal, now).map_err(|error| DataDirError::WalNotReplaced(Box::new(error)))?;
        Ok(aside)
    }
}

/// Replaces the WAL, and then the placeholder.
fn complete(data: &Path, wal: &Part, now: Timestamp) -> Result<(), DataDirError> {
    let dir = &wal.dir;
    if !wal_files(&dir.path)?.is_empty() {
        let aside = dir.rename_aside(&dir.empty()?, now)?;
        give_to_owner(&dir.path, &aside)?;
        // Under its former name, the directory would be deleted as a leftover.
        sync_dir(&dir.path)?;
        move_wal(&dir.path, &aside)?;
    }
    move_wal(&wal.path, &dir.path)?;
    rename(&snap_dir(data).join(PENDING_DATABASE), &database_of(data))?;
    sync_dir(&snap_dir(data))
}

fn move_wal(from: &Path, to: &Path) -> Result<(), DataDirError> {
    for name in wal_files(from)? {
        rename(&from.join(&name), &to.join(&name))?;
    }
    sync_dir(to)?;
    sync_dir(from)
}

fn rename(from: &Path, to: &Path) -> Result<(), DataDirError> {
    fs::rename(from, to).map_err(DataDirError::io(from))
}

/// Returns the names of etcd's segments, including preallocated ones and the copies that a repair leaves.
pub(super) fn wal_files(dir: &Path) -> Result<Vec<String>, DataDirError> {
    let mut files = names(dir)?.unwrap_or_default();
    files.retain(|name| {
        let segment = name.strip_suffix(".broken").unwrap_or(name);
        SegmentName::parse(segment).is_some() || matches!(name.as_str(), "0.tmp" | "1.tmp")
    });
    Ok(files)
}

/// Fails if an etcd is running on the WAL, possibly with another data directory. etcd locks its segments with `fcntl`,
/// which `flock` does not detect.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the lock types are small constants"
)]
pub(super) fn require_unlocked(dir: &Path) -> Result<(), DataDirError> {
    for name in wal_files(dir)? {
        let path = dir.join(name);
        let file = File::open(&path).map_err(DataDirError::io(&path))?;
        let mut lock = libc::flock {
            l_type: libc::F_WRLCK as libc::c_short,
            l_whence: 0,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        fcntl(&file, FcntlArg::F_GETLK(&mut lock))
            .map_err(|errno| DataDirError::errno(&path, errno))?;
        if lock.l_type != libc::F_UNLCK as libc::c_short {
            return Err(DataDirError::Locked { path });
        }
    }
    Ok(())
}
