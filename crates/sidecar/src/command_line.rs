//! Translates etcd-backup-restore's `--config-file` into flags.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use druid_sidecar_core::config_file::{self, Flags, NotAMapping};
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ConfigFileError {
    #[error("--config-file requires a path")]
    NoPath,
    #[error("--config-file {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("--config-file {}: {why}", path.display())]
    Yaml {
        path: PathBuf,
        why: druid_common::text::YamlError,
    },
    #[error("--config-file {}: {source}", path.display())]
    NotAMapping { path: PathBuf, source: NotAMapping },
}

/// Returns the effective command line. With `--config-file`, the file replaces all other flags.
pub fn argv(all: Vec<OsString>) -> Result<Vec<OsString>, ConfigFileError> {
    let mut arguments = all.iter().skip_while(|argument| !is_config_file(argument));
    let Some(flag) = arguments.next() else {
        return Ok(all);
    };
    let path = match flag.to_str().and_then(|flag| flag.split_once('=')) {
        Some((_, path)) => Path::new(path),
        None => Path::new(arguments.next().ok_or(ConfigFileError::NoPath)?),
    };

    let found = read_flags(path)?;
    if !found.unknown.is_empty() {
        let unknown = found.unknown.join(", ");
        druid_common::logging::start_logrus();
        tracing::warn!(
            "--config-file {}: ignoring unknown keys: {unknown}",
            path.display()
        );
    }

    let flags = found.flags.into_iter().map(OsString::from);
    Ok(all.iter().take(2).cloned().chain(flags).collect())
}

fn read_flags(path: &Path) -> Result<Flags, ConfigFileError> {
    let text = druid_common::text::read(path).map_err(|source| ConfigFileError::Read {
        path: path.to_owned(),
        source,
    })?;
    let file = druid_common::text::yaml(&text).map_err(|why| ConfigFileError::Yaml {
        path: path.to_owned(),
        why,
    })?;
    config_file::flags(&file).map_err(|source| ConfigFileError::NotAMapping {
        path: path.to_owned(),
        source,
    })
}

fn is_config_file(argument: &OsString) -> bool {
    let argument = argument.to_str().unwrap_or_default();
    argument == "--config-file" || argument.starts_with("--config-file=")
}
