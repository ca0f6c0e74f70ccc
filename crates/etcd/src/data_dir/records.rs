//! Reads and writes the small text files that druid keeps on a member's volume. Each change is atomic and durable.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::{DataDirError, step, sync_dir};

/// Returns `None` if the file is missing.
pub(super) fn read(directory: &Path, name: &str) -> Result<Option<String>, DataDirError> {
    let path = directory.join(name);
    match fs::read(&path) {
        Ok(text) => Ok(Some(String::from_utf8_lossy(&text).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DataDirError::io(&path)(error)),
    }
}

pub(super) fn remove(directory: &Path, name: &str) -> Result<(), DataDirError> {
    let path = directory.join(name);
    fs::remove_file(&path).map_err(DataDirError::io(&path))?;
    sync_dir(directory)
}

/// Writes and renames, so that a partial file is never read.
pub(super) fn write(directory: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    let part = directory.join(format!("{name}.part"));
    let written = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&part)
        .and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
    written.map_err(DataDirError::io(&part))?;

    step();
    let path = directory.join(name);
    fs::rename(&part, &path).map_err(DataDirError::io(&path))?;
    sync_dir(directory)
}
