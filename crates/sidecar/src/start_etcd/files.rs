//! The files of `start-etcd`: etcd's configuration, the clean shutdown marker, and the permissions of the data.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use druid_common::files::atomic::{self, Readers};
use druid_common::files::make_private;
use druid_sidecar_core::marker::Signal;
use druid_sidecar_core::{fence, set_back};
use thiserror::Error;

use super::Args;

#[derive(Debug, Error)]
pub(crate) enum FileError {
    #[error("HOME is not set; set it to a writable directory for the etcd configuration")]
    NoHome,
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

#[derive(Debug)]
pub(crate) struct Files {
    config: PathBuf,
    marker: PathBuf,
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_owned();
    move |source| FileError::Io { path, source }
}

impl Files {
    /// Derives the paths from the flags and `HOME`.
    pub(crate) fn new(args: &Args) -> Result<Self, FileError> {
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
        Ok(Self {
            config: PathBuf::from(home.ok_or(FileError::NoHome)?).join("etcd.conf.yaml"),
            marker: args.exit_code_file.clone(),
        })
    }

    /// Returns the content of the marker, or `None` if it does not exist.
    pub(crate) fn marker(&self) -> Result<Option<String>, FileError> {
        match fs::read(&self.marker) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(at(&self.marker)(error)),
        }
    }

    /// Removes the marker before etcd changes the data. Also removes the marker of older etcd-wrapper versions.
    pub(crate) fn remove_marker(&self) -> Result<(), FileError> {
        for path in [
            self.marker.clone(),
            self.marker.with_file_name("validation_marker"),
        ] {
            remove(&path)?;
        }
        Ok(())
    }

    /// Records a clean shutdown.
    pub(crate) fn write_marker(&self, signal: Signal) -> Result<(), FileError> {
        replace(&self.marker, signal.text().as_bytes())
    }

    /// Writes etcd's configuration and returns its path.
    pub(crate) fn write_config(&self, yaml: &[u8]) -> Result<PathBuf, FileError> {
        replace(&self.config, yaml)?;
        Ok(self.config.clone())
    }
}

/// Records for the next initialization that the volume was set back.
pub(crate) fn mark_set_back(data_dir: &Path) -> Result<(), FileError> {
    replace(&data_dir.join(set_back::MARKER), b"")
}

/// Removes that record. If the sidecar has kept the data, the member catches up under the next leader.
pub(crate) fn clear_set_back(data_dir: &Path) -> Result<(), FileError> {
    remove(&data_dir.join(set_back::MARKER))
}

/// Removes the sidecar's request to stop the previous etcd.
pub(crate) fn clear_fence(data_dir: &Path) -> Result<(), FileError> {
    remove(&data_dir.join(fence::MARKER))
}

fn remove(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(at(path)),
    }
}

/// Sets every file in the data directory to mode 0600.
pub(crate) fn protect_data(data_dir: &Path) -> Result<(), FileError> {
    match protect(data_dir) {
        Err(FileError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

fn protect(dir: &Path) -> Result<(), FileError> {
    for entry in fs::read_dir(dir).map_err(at(dir))? {
        let entry = entry.map_err(at(dir))?;
        let path = entry.path();
        let kind = entry.file_type().map_err(at(&path))?;
        if kind.is_dir() {
            protect(&path)?;
        } else if kind.is_file() {
            make_private(&path).map_err(at(&path))?;
        }
    }
    Ok(())
}

fn replace(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    atomic::replace(path, bytes, Readers::Owner).map_err(at(path))
}
