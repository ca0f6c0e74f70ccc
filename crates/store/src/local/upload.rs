//! Writes an object through a temporary file, and removes the temporary files of killed processes.
//!
//! A writer locks its file before the first byte, and the kernel releases that lock when the process ends. A file that has data
//! but no lock is therefore dead. Removing the file of a running upload would only make that upload fail.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use druid_common::clock;
use druid_common::files::writeback;
use druid_common::random::random_number;
use tokio::sync::mpsc;

use super::{create_dir, create_error, of_io, sync};
use crate::{ErrorKind, Piece};

/// Name prefix of temporary files. It contains no `-`, so no tool mistakes such a file for a snapshot.
const UPLOAD: &str = ".upload~";

/// Number of random hexadecimal digits after the prefix.
const UPLOAD_DIGITS: usize = 16;

/// A temporary file that is unmodified for this long is dead, even if it is empty or its file system has no locks.
pub(super) const DEAD_UPLOAD: Duration = Duration::from_hours(1);

/// A cleanup reads the whole directory, so a copy of many snapshots must not run one for each.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Uploads {
    last_cleanups: Mutex<BTreeMap<PathBuf, Instant>>,
}

impl Uploads {
    /// Writes the object to a temporary file, then renames it.
    pub(super) fn write(
        &self,
        path: &Path,
        pieces: mpsc::Receiver<Piece>,
        given_up: &AtomicBool,
    ) -> Result<u64, ErrorKind> {
        let directory = path.parent().unwrap_or(path);
        create_dir(directory).map_err(|error| create_error(directory, &error))?;
        if self.start_cleanup(directory) {
            // Cleanup is best effort. A later upload retries it.
            let _ = remove_dead_uploads(directory, clock::now().into());
        }

        let beside = directory.join(format!("{UPLOAD}{:0UPLOAD_DIGITS$x}", random_number()));
        let written = create_locked(&beside).and_then(|file| {
            let bytes = write_to(&file, pieces, given_up)?;
            let named = fs::rename(&beside, path).and_then(|()| sync(directory));
            named.map_err(|error| of_io(&error))?;
            Ok(bytes)
        });
        if written.is_err() {
            // Report the original error, not a cleanup failure.
            let _ = fs::remove_file(&beside);
        }
        written
    }

    /// Returns whether a cleanup is due, and records it.
    fn start_cleanup(&self, directory: &Path) -> bool {
        let last_cleanups = self.last_cleanups.lock();
        let mut last_cleanups = last_cleanups.unwrap_or_else(PoisonError::into_inner);
        last_cleanups.retain(|_, last| last.elapsed() < CLEANUP_INTERVAL);

        let is_due = !last_cleanups.contains_key(directory);
        if is_due {
            last_cleanups.insert(directory.to_owned(), Instant::now());
        }
        is_due
    }
}

fn create_locked(path: &Path) -> Result<File, ErrorKind> {
    let opened = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let file = opened.map_err(|error| of_io(&error))?;

    // If the file system has no locks, a cleanup cannot take one either.
    let _ = file.try_lock();
    Ok(file)
}

fn write_to(
    file: &File,
    mut pieces: mpsc::Receiver<Piece>,
    given_up: &AtomicBool,
) -> Result<u64, ErrorKind> {
    let mut out = file;
    let write_pieces = || {
        let mut bytes = 0;
        loop {
            match pieces.blocking_recv() {
                Some(Piece::Bytes(piece)) => {
                    out.write_all(&piece).map_err(|error| of_io(&error))?;
                    bytes += piece.len() as u64;
                }
                Some(Piece::End) if !given_up.load(Ordering::Relaxed) => return Ok(bytes),
                Some(Piece::End) | None => return Err(ErrorKind::Abandoned),
            }
        }
    };
    let bytes = writeback::during(file, write_pieces, |error| of_io(&error))?;
    file.sync_all().map_err(|error| of_io(&error))?;
    Ok(bytes)
}

/// Returns whether a name matches the pattern of temporary files exactly.
pub(super) fn is_upload(name: &str) -> bool {
    let digit = |it: char| it.is_ascii_digit() || ('a'..='f').contains(&it);
    name.strip_prefix(UPLOAD)
        .is_some_and(|it| it.len() == UPLOAD_DIGITS && it.chars().all(digit))
}

pub(super) fn remove_dead_uploads(directory: &Path, now: SystemTime) -> io::Result<()> {
    // The host's clock may be ahead of a file server's.
    let now = now.min(fs::metadata(directory)?.modified()?);
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(is_upload) {
            continue;
        }

        let file = entry.metadata()?;
        let age = now.duration_since(file.modified()?).unwrap_or_default();
        if file.is_file() && (age > DEAD_UPLOAD || file.len() > 0 && is_unlocked(&entry.path())) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn is_unlocked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| file.try_lock_shared().is_ok())
}
