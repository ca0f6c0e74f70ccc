//! Replaces a data directory atomically. At every moment, either the old or the new directory is complete and in place.
//! The old directory is kept.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use druid_common::files::chown;
use druid_common::os;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use nix::errno::Errno;
use nix::fcntl::FlockArg;

use super::build::StagedDataDir;
use super::{DataDir, DataDirError, is_absent, step, sync_dir};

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
        if let Err(errno) = os::exchange(&dir.exchanged(&aside), &there) {
            return Err(of_exchange(&dir, errno));
        }
        part.keep();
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
        if !self.is_there()? {
            return Ok(None);
        }
        let there = self.exchanged(&self.path);
        let mut entries = fs::read_dir(&there).map_err(DataDirError::io(&there))?;
        if entries.next().is_none() {
            return Ok(None);
        }
        let _held = self.hold(FlockArg::LockExclusiveNonblock)?;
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
        Ok(Some(aside))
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
            match os::rename_new(from, &aside) {
                Ok(()) => return Ok(aside),
                Err(Errno::EEXIST) => {}
                Err(errno) => return Err(of_exchange(self, errno)),
            }
        }
        Err(DataDirError::errno(&self.path, Errno::EEXIST))
    }
}

pub(super) const BEFORE: &str = ".before-";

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

/// Converts an error of `renameat2`, whose flags not every file system supports.
fn of_exchange(dir: &DataDir, errno: Errno) -> DataDirError {
    if [Errno::EINVAL, Errno::ENOSYS, Errno::EOPNOTSUPP].contains(&errno) {
        let path = dir.path.clone();
        return DataDirError::NoExchange { path };
    }
    of_rename(dir, errno.into())
}
