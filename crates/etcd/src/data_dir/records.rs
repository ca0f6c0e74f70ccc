//! Reads and writes the small text files that druid keeps on a member's volume. Each change is atomic and durable.

use std::fs;
use std::io;
use std::path::Path;

use druid_common::files::atomic::{Readers, Staged};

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

pub(super) fn write(directory: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    let path = directory.join(name);
    let staged = Staged::write(&path, text.as_bytes(), Readers::Owner);
    let staged = staged.map_err(DataDirError::io(&path))?;

    step();
    staged.commit().map_err(DataDirError::io(&path))
}
