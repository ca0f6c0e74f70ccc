//! The error of a verification or comparison of snapshots.

use std::io;
use std::path::PathBuf;

use druid_backup_core::names::Key;
use thiserror::Error;

use super::read::ReadError;

/// A failure that leaves the integrity of an object unknown.
#[derive(Debug, Error)]
pub(crate) enum SurveyError {
    #[error("{object}: {error}")]
    Object { object: Key, error: ReadError },
    #[error("{}: {source}; specify a --temp-dir with enough space for the database", path.display())]
    Directory { path: PathBuf, source: io::Error },
}
