//! Reads a member's settings. The content determines the format, whatever the file name.

mod arguments;
mod file;
mod manifest;
mod parse_error;
mod process;
mod systemd;

use std::path::{Path, PathBuf};

use druid_upgrade::settings::Setting;
use thiserror::Error;

use parse_error::ParseError;

#[derive(Debug, Error)]
pub(super) enum ConfigError {
    #[error("--config {}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("--config {}: {source}", path.display())]
    Parse { path: PathBuf, source: ParseError },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct MemberSettings {
    pub(super) settings: Vec<Setting>,
    /// Further sources of settings that could not be read.
    unchecked: Vec<String>,
}

impl MemberSettings {
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.unchecked.iter().map(|source| {
            format!(
                "--config: {source} was not checked; pass its content with --config in another run"
            )
        })
    }
}

pub(super) fn read(path: &Path) -> Result<MemberSettings, ConfigError> {
    let text = druid_common::text::read(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    parse(&text, path).map_err(|source| ConfigError::Parse {
        path: path.to_owned(),
        source,
    })
}

fn parse(text: &str, path: &Path) -> Result<MemberSettings, ParseError> {
    if let Some(process) = arguments::parse(text).or_else(|| systemd::parse(text, path)) {
        return process.into_settings();
    }

    // etcd and Kubernetes use the same YAML library.
    let documents = druid_common::text::kubernetes_manifests(text)?;
    if documents
        .iter()
        .any(|it| it.get("apiVersion").and(it.get("kind")).is_some())
    {
        return manifest::parse(&documents)?.into_settings();
    }
    Ok(MemberSettings {
        settings: file::parse(&documents)?,
        unchecked: Vec::new(),
    })
}

#[cfg(test)]
mod tests;
