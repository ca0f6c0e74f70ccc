//! The reasons why a file does not show etcd's settings.

use druid_common::text::YamlError;
use thiserror::Error;

const FORMATS: &str = "expected etcd's configuration file, a manifest, an environment file, a systemd unit or one flag per line";

#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum ParseError {
    #[error("{0}; {FORMATS}")]
    Yaml(#[from] YamlError),
    #[error("the document is not a mapping; {FORMATS}")]
    NotAMapping,
    #[error("the file has several YAML documents; {FORMATS}")]
    SeveralDocuments,
    #[error("the file has none of etcd's keys; {FORMATS}")]
    NoKeys,
    #[error("the manifest has several containers, and none is named `etcd`")]
    NoEtcdContainer,
    #[error("the manifest has several containers named `etcd`, so pass one object at a time")]
    SeveralEtcdContainers,
    #[error("etcd ignores flags and variables because config-file is set, so pass that file")]
    OverriddenByConfigFile,
    #[error("etcd's settings are in {location}, so pass its content")]
    SettingsElsewhere { location: String },
    #[error("none of etcd's flags or ETCD_ variables is set; {FORMATS}")]
    NoSettings,
}
