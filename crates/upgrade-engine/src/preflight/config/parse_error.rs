//! The reasons why a file does not show etcd's settings.

use druid_common::text::YamlError;
use thiserror::Error;

#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum ParseError {
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error("the document is not a mapping")]
    NotAMapping,
    #[error("the file has several YAML documents")]
    SeveralDocuments,
    #[error("the manifest has several containers, and none is named `etcd`")]
    NoEtcdContainer,
    #[error("the manifest has several containers named `etcd`, so pass one object at a time")]
    SeveralEtcdContainers,
    #[error("etcd ignores flags and variables because config-file is set, so pass that file")]
    OverriddenByConfigFile,
    #[error("etcd's settings are in {location}, so pass its content")]
    SettingsElsewhere { location: String },
    #[error("none of etcd's flags or ETCD_ variables is set")]
    NoSettings,
}
