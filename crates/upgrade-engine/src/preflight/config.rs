//! Reads a member's configuration. The content determines the format, whatever the file name.

mod manifest;
mod parse_error;
mod process;
mod systemd;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use druid_common::text::YamlError;
use druid_upgrade::config_keys::Config;
use serde_json::Value;
use thiserror::Error;

use parse_error::ParseError;
pub(super) use process::Process;

#[derive(Debug, Error)]
pub(super) enum ConfigError {
    #[error("--config {}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "--config {}: {source}; expected etcd's configuration file, a manifest, an environment file or a systemd unit",
        path.display()
    )]
    Parse { path: PathBuf, source: ParseError },
}

/// How members are configured.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Settings {
    /// With `--config-file`.
    File(Config),
    /// With command-line flags and environment variables.
    Process(Process),
}

/// Reads a file and flattens it.
pub(super) fn read(path: &Path) -> Result<Settings, ConfigError> {
    let text = druid_common::text::read(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    parse(&text, path).map_err(|source| ConfigError::Parse {
        path: path.to_owned(),
        source,
    })
}

fn parse(text: &str, path: &Path) -> Result<Settings, ParseError> {
    if let Some(process) = systemd::parse(text, path) {
        return process.require_effective().map(Settings::Process);
    }
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).map_err(YamlError::from)?;
    if documents
        .iter()
        .any(|it| it.get("apiVersion").and(it.get("kind")).is_some())
    {
        return manifest::parse(&documents)?
            .require_effective()
            .map(Settings::Process);
    }
    let top = match documents.as_slice() {
        [Value::Object(top)] => top,
        [] | [_] => return Err(ParseError::NotAMapping),
        _ => return Err(ParseError::SeveralDocuments),
    };
    let mut keys = BTreeMap::new();
    for (key, value) in top {
        flatten(key, value, &mut keys);
    }
    Ok(Settings::File(Config(keys)))
}

fn flatten(key: &str, value: &Value, into: &mut BTreeMap<String, String>) {
    if let Value::Object(inner) = value {
        for (name, value) in inner {
            flatten(&format!("{key}.{name}"), value, into);
        }
    } else {
        into.insert(key.to_owned(), scalar(value));
    }
}

fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(scalar).collect();
            items.join(",")
        }
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests;
