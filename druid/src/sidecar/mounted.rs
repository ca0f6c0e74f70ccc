//! The mounted etcd configuration, read when it is needed: it changes while we run.

use std::path::{Path, PathBuf};

use druid_core::etcd::data_dir::ClusterId;
use druid_core::etcd::member::MemberName;
use druid_core::sidecar::config::{ConfigError, MountedConfig, PodNames};
use serde_json::Value;
use thiserror::Error;

/// Why it cannot be used.
#[derive(Debug, Error)]
pub(crate) enum MountedError {
    #[error("{}: {source}; mount etcd's configuration there, or name it in ETCD_CONF", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: not YAML: {why}", path.display())]
    Yaml { path: PathBuf, why: String },
    /// It does not say what it should.
    #[error("{}: {source}", path.display())]
    Config { path: PathBuf, source: ConfigError },
    /// It is not known which member this is.
    #[error("POD_NAME is not set: it says which member of the configuration this is")]
    NoPodName,
}

/// Where it is, and who we are.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    path: PathBuf,
    pod: Option<String>,
    service: Option<String>,
    /// What counts where no file is mounted.
    given: Option<MountedConfig>,
}

/// It and the name of this member.
#[derive(Debug)]
pub(crate) struct MemberConfig {
    /// The file of all members.
    pub(crate) file: MountedConfig,
    /// Which of them we are.
    pub(crate) name: MemberName,
    /// Where peers are to reach us.
    pub(crate) peer_urls: Vec<String>,
    /// How pods are called, if the URLs of members do not say it.
    pub(crate) pods: Option<PodNames>,
}

impl Source {
    /// `path`: `ETCD_CONF`. `pod`: `POD_NAME`. `service`: `PEER_SERVICE`.
    pub(crate) fn new(path: Option<PathBuf>, pod: Option<String>, service: Option<String>) -> Self {
        Self {
            path: path.unwrap_or_else(|| "/var/etcd/config/etcd.conf.yaml".into()),
            pod,
            service,
            given: None,
        }
    }

    /// The same, and what flags say of a member if no file is mounted.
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

    /// The file as it is.
    pub(crate) fn text(&self) -> Result<String, MountedError> {
        crate::text::read(&self.path).map_err(|source| MountedError::Read {
            path: self.path.clone(),
            source,
        })
    }

    pub(crate) fn read(&self) -> Result<MountedConfig, MountedError> {
        if let Some(given) = &self.given {
            return Ok(given.clone());
        }
        let yaml = crate::text::yaml(&self.text()?);
        let value = yaml.map_err(|why| MountedError::Yaml {
            path: self.path.clone(),
            why,
        })?;
        MountedConfig::new(value).map_err(config(&self.path))
    }

    /// Reads it, and says who we are in it.
    pub(crate) fn ours(&self) -> Result<MemberConfig, MountedError> {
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

    /// The cluster that its members would begin.
    pub(crate) fn founded(&self, file: &MountedConfig) -> Result<ClusterId, MountedError> {
        file.founded().map_err(config(&self.path))
    }

    /// For an error that is found later.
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
