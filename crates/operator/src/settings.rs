//! Loads the configuration, from a file or from flags, and the image vector.

use std::path::{Path, PathBuf};

use druid_common::clock;
use druid_common::schedule::CronSchedule;
use druid_operator_core::etcds::Releases;
use druid_operator_core::images::{IMAGE_VECTOR_VARIABLE, ImageVector, ImageVectorError};
use druid_operator_core::verification::NEVER;
use druid_operator_core::{Config, ConfigErrors, LoadedConfig};
use serde_json::Value;
use thiserror::Error;

use super::args::Args;

#[derive(Debug)]
pub(super) struct LoadedSettings {
    pub(super) config: Config,
    pub(super) images: ImageVector,
    pub(super) warnings: Vec<String>,
}

/// Why the configuration is unusable.
#[derive(Debug, Error)]
pub(super) enum SettingsError {
    #[error("{what} {}: cannot be read: {source}{}", path.display(), remedy(source))]
    Read {
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{what} {}: invalid YAML: {why}", path.display())]
    Yaml {
        what: &'static str,
        path: PathBuf,
        why: druid_common::text::YamlError,
    },
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    #[error(
        "controllers.etcd.backupVerificationSchedule: invalid schedule {text:?} ({why}); use five cron fields, or an \
         interval such as @every 12h"
    )]
    VerificationSchedule { text: String, why: String },
    #[error("{IMAGE_VECTOR_VARIABLE} {}: {source}", path.display())]
    Images {
        path: PathBuf,
        source: ImageVectorError,
    },
}

fn remedy(source: &std::io::Error) -> &'static str {
    if source.kind() == std::io::ErrorKind::NotFound {
        "; specify an existing file"
    } else {
        ""
    }
}

/// Loads all settings, and returns all errors at once.
pub(super) fn read(args: &Args) -> Result<LoadedSettings, Vec<SettingsError>> {
    let overridden = std::env::var_os(IMAGE_VECTOR_VARIABLE).filter(|it| !it.is_empty());
    match (config(args), images(overridden.map(PathBuf::from))) {
        (Ok(LoadedConfig { config, warnings }), Ok((images, more))) => Ok(LoadedSettings {
            config,
            images,
            warnings: warnings
                .iter()
                .map(ToString::to_string)
                .chain(more)
                .collect(),
        }),
        (config, images) => Err([config.err(), images.err()].into_iter().flatten().collect()),
    }
}

fn config(args: &Args) -> Result<LoadedConfig, SettingsError> {
    let flags = args.deprecated();
    let Some(path) = &args.config else {
        return Ok(flags.config()?);
    };
    let mut loaded = Config::read(yaml("--config", path)?)?;
    let schedule = loaded.config.verification_schedule.as_ref();
    if let Some(text) = schedule.filter(|it| it.trim() != NEVER) {
        CronSchedule::parse(text, clock::now()).map_err(|error| {
            SettingsError::VerificationSchedule {
                text: text.clone(),
                why: error.why,
            }
        })?;
    }
    loaded.warnings.extend(flags.ignored_flag_warnings());
    Ok(loaded)
}

/// Returns the image vector, and warnings about entries of the file that have no effect.
fn images(overridden: Option<PathBuf>) -> Result<(ImageVector, Vec<String>), SettingsError> {
    let Some(path) = overridden else {
        return Ok((ImageVector::default(), Vec::new()));
    };
    let file = yaml(IMAGE_VECTOR_VARIABLE, &path)?;
    let wrong = |source| SettingsError::Images {
        path: path.clone(),
        source,
    };
    let warnings = ImageVector::warnings(&file);
    let images = ImageVector::parse(&file).map_err(wrong)?;
    let images = ImageVector::default().overridden_by(images);
    Releases::new(&images).map_err(wrong)?;
    Ok((images, warnings.iter().map(ToString::to_string).collect()))
}

fn yaml(what: &'static str, path: &Path) -> Result<Value, SettingsError> {
    let text = druid_common::text::read(path).map_err(|source| SettingsError::Read {
        what,
        path: path.to_owned(),
        source,
    })?;
    druid_common::text::kubernetes_yaml(&text).map_err(|why| SettingsError::Yaml {
        what,
        path: path.to_owned(),
        why,
    })
}
