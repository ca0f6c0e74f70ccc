//! Reads Kubernetes objects from YAML files.

use std::path::{Path, PathBuf};

use serde_json::Value;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ReadError {
    #[error("cannot read {}: {source}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{} is not valid YAML: {why}", path.display())]
    Yaml { path: PathBuf, why: String },
}

/// Reads one object. Only `true` and `false` are booleans; values such as `y` remain strings.
pub fn object(path: &Path) -> Result<Value, ReadError> {
    let text = std::fs::read_to_string(path).map_err(|source| ReadError::File {
        path: path.to_owned(),
        source,
    })?;
    let options = serde_saphyr::options! { strict_booleans: true };
    serde_saphyr::from_str_with_options(&text, options).map_err(|error| ReadError::Yaml {
        path: path.to_owned(),
        why: error.to_string(),
    })
}
