//! The mounted etcd configuration. It is read on every use, because it can change while the sidecar runs.

use std::path::{Path, PathBuf};

use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::config::{ConfigError, MountedConfig, PodNames};
use druid_upgrade::etcd::member::MemberName;
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

use crate::endpoints_file::{EndpointsFile, EndpointsFileError};

#[derive(Debug, Error)]
pub enum MountedError {
    #[error("{}: {source}; mount the etcd configuration there, or set ETCD_CONF to its path", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: invalid YAML: {why}", path.display())]
    Yaml {
        path: PathBuf,
        why: druid_common::text::YamlError,
    },
    #[error("{}: {source}", path.display())]
    Config { path: PathBuf, source: ConfigError },
    #[error("POD_NAME is not set; it identifies this member in the etcd configuration")]
    NoPodName,
    #[error(transparent)]
    Endpoints(#[from] EndpointsFileError),
}

/// The location of the configuration and the identity of this pod.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    path: PathBuf,
    pod: Option<String>,
    service: Option<String>,
    /// The file that lists the members in place of the configuration.
    pub(super) endpoints: Option<EndpointsFile>,
    /// The configuration from flags, used if no file is mounted.
    given: Option<MountedConfig>,
    /// The peer URLs in the last configuration that this process has served to etcd.
    pub(super) served_peer_urls: watch::Sender<Vec<String>>,
}

/// The configuration, resolved for this member.
#[derive(Clone, Debug)]
pub(crate) struct MemberConfig {
    /// The file that all members share.
    pub(crate) file: MountedConfig,
    pub(crate) name: MemberName,
    pub(crate) peer_urls: Vec<String>,
    /// The pods' DNS names, if the member URLs do not contain them.
    pub(crate) pods: Option<PodNames>,
}

impl Source {
    /// Takes the values of `ETCD_CONF` (`path`), `POD_NAME` (`pod`) and `PEER_SERVICE` (`service`).
    pub(crate) fn new(path: Option<PathBuf>, pod: Option<String>, service: Option<String>) -> Self {
        Self {
            path: path.unwrap_or_else(|| "/var/etcd/config/etcd.conf.yaml".into()),
            pod,
            service,
            endpoints: None,
            given: None,
            served_peer_urls: watch::Sender::new(Vec::new()),
        }
    }

    /// Falls back to the given member name and keys if no file is mounted.
    pub(crate) fn or(self, name: &str, keys: Value) -> Result<Self, MountedError> {
        if self.path.exists() {
            return Ok(self);
        }
        let given = MountedConfig::new(keys).map_err(config(&self.path))?;
        Ok(Self {
            pod: Some(name.to_owned()),
            given: Some(given),
            ..self
        })
    }

    pub(super) fn pod_name(&self) -> Option<&str> {
        self.pod.as_deref()
    }

    /// Returns the unparsed file.
    pub(crate) fn text(&self) -> Result<String, MountedError> {
        druid_common::text::read(&self.path).map_err(|source| MountedError::Read {
            path: self.path.clone(),
            source,
        })
    }

    pub(crate) fn read(&self) -> Result<MountedConfig, MountedError> {
        if let Some(given) = &self.given {
            return Ok(given.clone());
        }
        let yaml = druid_common::text::yaml(&self.text()?);
        let value = yaml.map_err(|why| MountedError::Yaml {
            path: self.path.clone(),
            why,
        })?;
        let file = MountedConfig::new(value).map_err(config(&self.path))?;

        let Some(endpoints) = &self.endpoints else {
            return Ok(file);
        };
        let pod = self.pod.as_deref().ok_or(MountedError::NoPodName)?;
        file.with_members(&endpoints.read(pod)?)
            .map_err(config(&self.path))
    }

    /// Reads the configuration and resolves this member's name and URLs.
    pub(crate) fn member_config(&self) -> Result<MemberConfig, MountedError> {
        let pod = self.pod.as_deref().ok_or(MountedError::NoPodName)?;
        let file = self.read()?;
        let name = file.member(pod).map_err(config(&self.path))?;
        let peer_urls = file.peer_urls(&name).map_err(config(&self.path))?;
        Ok(MemberConfig {
            file,
            name,
            peer_urls,
            pods: self.service.clone().map(|service| PodNames {
                own: pod.to_owned(),
                service,
            }),
        })
    }

    /// Returns the ID of the cluster that the configured members would bootstrap.
    pub(crate) fn bootstrap_cluster_id(
        &self,
        file: &MountedConfig,
    ) -> Result<ClusterId, MountedError> {
        file.founded().map_err(config(&self.path))
    }

    /// Adds the file's path to an error.
    pub(crate) fn error(&self, source: ConfigError) -> MountedError {
        config(&self.path)(source)
    }
}

fn config(path: &Path) -> impl Fn(ConfigError) -> MountedError {
    let path = path.to_owned();
    move |source| MountedError::Config {
        path: path.clone(),
        source,
    }
}
