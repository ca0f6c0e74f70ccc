//! Creates the directories for temporary copies of etcd's data, which other users must not read.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use thiserror::Error;

#[derive(Debug, Error)]
#[error("{}: {source}", path.display())]
pub struct CreateDirError {
    path: PathBuf,
    source: io::Error,
}

/// Creates a directory and its parents with mode 0700.
pub(crate) fn create_private_dir(path: &Path) -> Result<(), CreateDirError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|source| CreateDirError {
            path: path.to_owned(),
            source,
        })
}
