//! Builds a new data directory next to the one that it may replace.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::Identity;
use druid_etcd_format::data_dir::snap_file::restore_snap;
use druid_etcd_format::data_dir::wal::{SEGMENT_BYTES, restore_wal, segment_name};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use super::{
    DataDir, DataDirError, LEFT_IN_STORE, database_of, is_absent, snap_dir, step, sync_dir, wal_dir,
};

/// A data directory whose database is still being written. It is deleted on drop.
#[derive(Debug)]
pub struct PartialDataDir {
    part: Part,
    database: File,
    wal: Option<Part>,
}

/// A complete data directory that is synced to disk. It is deleted on drop.
#[derive(Debug)]
pub struct StagedDataDir {
    pub(super) part: Part,
    /// The new WAL, if it is outside the data directory.
    pub(super) wal: Option<Part>,
}

/// A directory that is deleted on drop, unless [`Part::keep`] was called.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) dir: DataDir,
    pub(super) path: PathBuf,
    /// The lock that marks the build as active.
    held: Option<Flock<File>>,
}

impl Drop for Part {
    fn drop(&mut self) {
        if self.held.take().is_some() {
            // If this fails, the next build removes the directory.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

impl Part {
    /// Keeps the directory on drop.
    pub(super) fn keep(&mut self) {
        self.held = None;
    }
}

impl StagedDataDir {
    /// Returns the path of the new database.
    pub fn database(&self) -> PathBuf {
        database_of(&self.part.path)
    }

    /// Adds a file, which then appears together with the new data. The path is relative to the data directory.
    pub fn add_file(&self, relative: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        let path = self.part.path.join(relative);
        write_synced(&path, bytes, None)?;
        sync_dir(path.parent().unwrap_or(&self.part.path))
    }
}

/// Creating the build directory is retried, because a concurrent cleanup may delete it.
const MAX_CREATE_ATTEMPTS: usize = 3;

impl DataDir {
    /// Starts a build, after removing the leftovers of interrupted builds.
    pub fn begin(&self) -> Result<PartialDataDir, DataDirError> {
        fs::create_dir_all(&self.beside).map_err(DataDirError::io(&self.beside))?;
        self.is_there()?;
        self.has_none_of(super::mount_points())?;
        self.remove_leftovers()?;
        let part = self.part()?;
        create_dir(&part.path.join("member"))?;
        create_dir(&snap_dir(&part.path))?;
        let wal = self.begin_separate_wal()?;
        if wal.is_none() {
            create_dir(&wal_dir(&part.path))?;
        }
        let database = create_file(&database_of(&part.path))?;
        step();
        Ok(PartialDataDir {
            part,
            database,
            wal,
        })
    }

    /// Creates an empty sibling directory.
    pub(super) fn empty(&self) -> Result<PathBuf, DataDirError> {
        let mut part = self.part()?;
        part.keep();
        Ok(part.path.clone())
    }

    pub(super) fn part(&self) -> Result<Part, DataDirError> {
        let mut last = None;
        for _ in 0..MAX_CREATE_ATTEMPTS {
            let random = RandomState::new().hash_one(&self.name);
            let path = self.beside(&format!("{PART}{random:016x}"));
            create_dir(&path)?;
            step();
            let dir = File::open(&path).map_err(DataDirError::io(&path))?;
            let inode = dir.metadata().map_err(DataDirError::io(&path))?.ino();
            let held = match Flock::lock(dir, FlockArg::LockExclusiveNonblock) {
                Ok(held) => held,
                Err((_, errno)) => {
                    last = Some(DataDirError::errno(&path, errno));
                    continue;
                }
            };
            // Another process may have removed the directory as a leftover before it was locked.
            match fs::metadata(&path) {
                Ok(found) if found.ino() == inode => {
                    return Ok(Part {
                        dir: self.clone(),
                        path,
                        held: Some(held),
                    });
                }
                Ok(_) => {}
                Err(error) => last = Some(DataDirError::io(&path)(error)),
            }
        }
        Err(last.unwrap_or_else(|| DataDirError::errno(&self.path, Errno::EEXIST)))
    }

    /// Removes the directories of abandoned builds, and returns their paths.
    pub(crate) fn remove_leftovers(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let mut removed = Vec::new();
        for path in self.parts()? {
            if let Some((mut part, _)) = self.lock_abandoned(path)? {
                fs::remove_dir_all(&part.path).map_err(DataDirError::io(&part.path))?;
                part.keep();
                removed.push(part.path.clone());
            }
        }
        removed.sort_unstable();
        Ok(removed)
    }

    /// Returns the directories of all builds, active or abandoned.
    pub(super) fn parts(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let siblings = self.siblings()?.into_iter();
        let parts = siblings.filter(|(_, ending)| is_part(ending));
        Ok(parts.map(|(path, _)| path).collect())
    }

    /// Takes over the directory of a build, and its description if it was prepared. Returns `None` if the build is active,
    /// or its directory is gone.
    pub(super) fn lock_abandoned(&self, path: PathBuf) -> Result<Option<Abandoned>, DataDirError> {
        let directory = match File::open(&path) {
            Ok(directory) => directory,
            Err(error) if is_absent(&error) => return Ok(None),
            Err(error) => return Err(DataDirError::io(&path)(error)),
        };

        let held = match Flock::lock(directory, FlockArg::LockExclusiveNonblock) {
            Ok(held) => held,
            Err((_, Errno::EWOULDBLOCK)) => return Ok(None),
            Err((_, errno)) => return Err(DataDirError::errno(&path, errno)),
        };

        let description = take_description(&path)?;
        let part = Part {
            dir: self.clone(),
            path,
            held: Some(held),
        };
        Ok(Some((part, description)))
    }

    /// Returns the sibling directories whose names start with this directory's name, each with its suffix.
    pub(super) fn siblings(&self) -> Result<Vec<(PathBuf, String)>, DataDirError> {
        let failed = || DataDirError::io(&self.beside);
        let entries = match fs::read_dir(&self.beside) {
            Ok(entries) => entries,
            Err(error) if is_absent(&error) => return Ok(Vec::new()),
            Err(error) => return Err(failed()(error)),
        };
        let own = self.name.as_encoded_bytes();
        let mut siblings = Vec::new();
        for entry in entries {
            let entry = entry.map_err(failed())?;
            let name = entry.file_name();
            let ending = name.as_encoded_bytes().strip_prefix(own);
            let ending = ending.and_then(|ending| std::str::from_utf8(ending).ok());
            let Some(ending) = ending.filter(|ending| !ending.is_empty()) else {
                continue;
            };
            if entry.file_type().map_err(failed())?.is_dir() {
                siblings.push((entry.path(), ending.to_owned()));
            }
        }
        Ok(siblings)
    }
}

pub(super) const PART: &str = ".part-";

/// The file that marks a build as [prepared](super::prepared).
pub(super) const DESCRIPTION: &str = "prepared";

/// An abandoned build, and its former description.
type Abandoned = (Part, Option<Vec<u8>>);

/// Removes the description durably, so that a directory whose deletion is interrupted never counts as complete.
fn take_description(directory: &Path) -> Result<Option<Vec<u8>>, DataDirError> {
    let file = directory.join(DESCRIPTION);
    let description = match fs::read(&file) {
        Ok(description) => description,
        Err(error) if is_absent(&error) => return Ok(None),
        Err(error) => return Err(DataDirError::io(&file)(error)),
    };

    fs::remove_file(&file).map_err(DataDirError::io(&file))?;
    sync_dir(directory)?;
    Ok(Some(description))
}

fn is_part(ending: &str) -> bool {
    let digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let digits = ending.strip_prefix(PART);
    digits.is_some_and(|digits| digits.len() == 16 && digits.bytes().all(digit))
}

impl PartialDataDir {
    /// Returns the database file, which is initially empty. The caller must write the rows of
    /// [`druid_etcd_format::data_dir::members`] for the identity that it passes to [`Self::finish`].
    pub fn database(&self) -> &File {
        &self.database
    }

    /// Records that the store's revisions up to `last` were skipped deliberately.
    pub fn leave_in_store(&self, last: Revision) -> Result<(), DataDirError> {
        let path = self.part.path.join(LEFT_IN_STORE);
        write_synced(&path, last.to_string().as_bytes(), None)
    }

    /// Writes the WAL and the raft snapshot, and syncs everything to disk.
    pub fn finish(self, identity: &Identity) -> Result<StagedDataDir, DataDirError> {
        let log = (segment_name(0, 0), restore_wal(identity));
        self.finish_with(&restore_snap(identity), &log)
    }

    /// Like [`Self::finish`], with the given name and content for each of the two files.
    pub(super) fn finish_with(
        self,
        (snap_name, snap): &(String, Vec<u8>),
        (log_name, log): &(String, Vec<u8>),
    ) -> Result<StagedDataDir, DataDirError> {
        let path = &self.part.path;
        let snap_dir = snap_dir(path);
        let separate = self.wal.as_ref().map(|it| it.path.clone());
        let wal_dir = separate.unwrap_or_else(|| wal_dir(path));
        step();
        write_synced(&snap_dir.join(snap_name), snap, None)?;
        step();
        let length = SEGMENT_BYTES.max(log.len() as u64);
        write_synced(&wal_dir.join(log_name), log, Some(length))?;
        step();
        let database = database_of(path);
        let synced = self.database.sync_all();
        synced.map_err(DataDirError::io(&database))?;
        step();
        for dir in [&snap_dir, &wal_dir, &path.join("member"), path] {
            sync_dir(dir)?;
        }
        step();
        Ok(StagedDataDir {
            part: self.part,
            wal: self.wal,
        })
    }
}

fn create_dir(path: &Path) -> Result<(), DataDirError> {
    let created = DirBuilder::new().mode(0o700).create(path);
    created.map_err(DataDirError::io(path))
}

fn create_file(path: &Path) -> Result<File, DataDirError> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.map_err(DataDirError::io(path))
}

/// Writes and syncs a new file, padded with zeros to `length`.
pub(super) fn write_synced(
    path: &Path,
    bytes: &[u8],
    length: Option<u64>,
) -> Result<(), DataDirError> {
    let mut file = create_file(path)?;
    let written = file.write_all(bytes).and_then(|()| {
        if let Some(length) = length {
            file.set_len(length)?;
        }
        file.sync_all()
    });
    written.map_err(DataDirError::io(path))
}
