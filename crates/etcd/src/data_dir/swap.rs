//! Replaces a data directory atomically. At every moment, either the old or the new directory is complete and in place.
//! The old directory is kept.
//!
//! NFS and CephFS cannot exchange two directories, so the swap takes two renames there. After a crash between them, the
//! new directory is named `.ready`, and [`DataDir::finish_swap`] moves it into place.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use druid_common::files::chown;
#[cfg(not(test))]
use druid_common::os::exchange;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use nix::errno::Errno;
use nix::fcntl::FlockArg;

use super::build::StagedDataDir;
#[cfg(test)]
use super::tests::exchange;
use super::{DataDir, DataDirError, is_absent, step, sync_dir};

/// Keeps [`DataDir::finish_swap`] from canceling a swap that another thread has started.
static RENAMING: Mutex<()> = Mutex::new(());

impl StagedDataDir {
    /// Replaces the data directory, and returns the new path of the old one, or `None` if it was missing or empty.
    pub fn swap_in(mut self, now: Timestamp) -> Result<Option<PathBuf>, DataDirError> {
        match self.wal.take() {
            Some(wal) => self.swap_in_with_wal(&wal, now),
            None => self.exchange(now),
        }
    }

    /// The staged directory is first renamed to `.before-...` and then exchanged. After a crash between these steps,
    /// that path has the new data, and the data directory is unchanged.
    pub(super) fn exchange(mut self, now: Timestamp) -> Result<Option<PathBuf>, DataDirError> {
        let part = &mut self.part;
        let dir = part.dir.clone();
        dir.finish_swap(now)?;
        let exists = dir.is_there()?;
        let _held = dir.hold(FlockArg::LockExclusiveNonblock)?;
        let there = dir.exchanged(&dir.path);
        // A volume often belongs to root, and only its `member` directory to etcd's user.
        let is_of_root = fs::metadata(&dir.path).is_ok_and(|it| it.uid() == 0);
        let owned = if exists && is_of_root {
            &there
        } else {
            &dir.path
        };
        give_to_owner(owned, &part.path)?;
        step();
        // This rename succeeds only if the target is missing or empty.
        match fs::rename(dir.exchanged(&part.path), &there) {
            Ok(()) => {
                if there == dir.path {
                    part.keep();
                }
                step();
                sync_dir(&dir.beside)?;
                step();
                return Ok(None);
            }
            Err(error) if is_not_empty(&error) => {}
            Err(error) => return Err(of_rename(&dir, error)),
        }
        let aside = dir.rename_aside(&part.path, now)?;
        part.path.clone_from(&aside);
        step();
        sync_dir(&dir.beside)?;
        step();
        match exchange(&dir.exchanged(&aside), &there) {
            Ok(()) => part.keep(),
            Err(Errno::EINVAL | Errno::ENOSYS | Errno::EOPNOTSUPP) => {
                let renaming = RENAMING.lock().unwrap_or_else(PoisonError::into_inner);
                fs::rename(&aside, dir.beside(READY)).map_err(|error| of_rename(&dir, error))?;
                part.keep();
                step();
                let moved = sync_dir(&dir.beside).and_then(|()| dir.move_locked_aside(now));
                drop(renaming);
                dir.finish_swap(now)?;
                return moved.map(Some);
            }
            Err(errno) => return Err(of_rename(&dir, errno.into())),
        }
        step();
        sync_dir(&dir.beside)?;
        step();
        Ok(Some(aside))
    }
}

/// Gives the new directory the owner of the old one, because etcd may run as a different user.
pub(super) fn give_to_owner(old: &Path, new: &Path) -> Result<(), DataDirError> {
    let owner = |path: &Path| fs::metadata(path).map(|it| (it.uid(), it.gid()));
    let Ok(before) = owner(old) else {
        return Ok(());
    };
    if owner(new).map_err(DataDirError::io(new))? == before {
        return Ok(());
    }
    match chown::all(new.to_owned(), before) {
        // An unprivileged process is not restoring on behalf of another user, and remains the owner.
        Err((_, error)) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        Err((path, error)) => Err(DataDirError::io(&path)(error)),
        Ok(()) => Ok(()),
    }
}

impl DataDir {
    /// Moves the data directory aside and returns its new path. Returns `None` and does nothing if it is missing or
    /// empty.
    pub fn move_aside(&self, now: Timestamp) -> Result<Option<PathBuf>, DataDirError> {
        self.finish_swap(now)?;
        if !self.is_there()? {
            return Ok(None);
        }
        let there = self.exchanged(&self.path);
        let mut entries = fs::read_dir(&there).map_err(DataDirError::io(&there))?;
        if entries.next().is_none() {
            return Ok(None);
        }
        let _held = self.hold(FlockArg::LockExclusiveNonblock)?;
        self.move_locked_aside(now).map(Some)
    }

    fn move_locked_aside(&self, now: Timestamp) -> Result<PathBuf, DataDirError> {
        let there = self.exchanged(&self.path);
        step();
        let aside = if there == self.path {
            self.rename_aside(&self.path, now)?
        } else {
            // Create an empty directory to receive `member`.
            let aside = self.rename_aside(&self.empty()?, now)?;
            step();
            let moved = fs::rename(&there, self.exchanged(&aside));
            moved.map_err(|error| of_rename(self, error))?;
            aside
        };
        step();
        sync_dir(&self.beside)?;
        step();
        Ok(aside)
    }

    /// Completes an interrupted swap if the old directory has been moved, and cancels it otherwise. Call this before a
    /// missing data directory is taken for lost data.
    pub fn finish_swap(&self, now: Timestamp) -> Result<(), DataDirError> {
        let _renaming = RENAMING.lock().unwrap_or_else(PoisonError::into_inner);
        let ready = self.beside(READY);
        if !ready.is_dir() {
            return Ok(());
        }
        match fs::rename(self.exchanged(&ready), self.exchanged(&self.path)) {
            Err(error) if is_not_empty(&error) => drop(self.rename_aside(&ready, now)?),
            Err(error) if !is_absent(&error) => return Err(of_rename(self, error)),
            Ok(()) | Err(_) => {}
        }
        step();
        // In a mount point, only `member` has moved.
        if ready.is_dir() {
            fs::remove_dir(&ready).map_err(DataDirError::io(&ready))?;
        }
        sync_dir(&self.beside)
    }

    /// Returns the directories that were moved aside, oldest first.
    pub fn moved_aside(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let siblings = self.siblings()?.into_iter();
        let aside = siblings.filter_map(|(path, ending)| Some((order(&ending)?, path)));
        let mut aside: Vec<(Order, PathBuf)> = aside.collect();
        aside.sort_unstable();
        Ok(aside.into_iter().map(|(_, path)| path).collect())
    }

    /// Renames a directory to the first free `.before-<time>-<n>` name.
    pub(super) fn rename_aside(
        &self,
        from: &Path,
        now: Timestamp,
    ) -> Result<PathBuf, DataDirError> {
        let time = now.to_zoned(TimeZone::UTC).strftime("%Y%m%dT%H%M%SZ");
        for n in 1_u32.. {
            let aside = self.beside(&format!("{BEFORE}{time}-{n}"));
            // A rename never replaces a directory that has content.
            if aside.symlink_metadata().is_err() {
                fs::rename(from, &aside).map_err(|error| of_rename(self, error))?;
                return Ok(aside);
            }
        }
        Err(DataDirError::errno(&self.path, Errno::EEXIST))
    }
}

pub(super) const BEFORE: &str = ".before-";
pub(super) const READY: &str = ".ready";

/// The timestamp and sequence number in a name.
type Order = (String, u32);

/// Parses a name suffix. Returns `None` if druid did not create it.
fn order(ending: &str) -> Option<Order> {
    let (time, number) = ending.strip_prefix(BEFORE)?.split_once('-')?;
    let digit = |(place, byte): (usize, u8)| match place {
        8 => byte == b'T',
        15 => byte == b'Z',
        _ => byte.is_ascii_digit(),
    };
    let well_formed = time.len() == 16 && time.bytes().enumerate().all(digit);
    let number: u32 = number.parse().ok().filter(|n| *n > 0)?;
    well_formed.then(|| (time.to_owned(), number))
}

fn is_not_empty(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists
    )
}

fn of_rename(dir: &DataDir, error: io::Error) -> DataDirError {
    let path = dir.path.clone();
    let kind = error.kind();
    if kind == io::ErrorKind::ResourceBusy || kind == io::ErrorKind::CrossesDevices {
        DataDirError::MountPoint { path }
    } else if is_absent(&error) && path.is_file() {
        DataDirError::NotADirectory { path }
    } else {
        DataDirError::io(&path)(error)
    }
}
