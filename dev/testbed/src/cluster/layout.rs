//! The file paths of a cluster.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};

/// The directory that contains everything that a cluster writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    directory: PathBuf,
}

impl Layout {
    /// `directory` must be absolute, because it is passed to the cluster's processes.
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
        }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the administrator's kubeconfig. The file embeds its certificates and can be copied.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.join("kubeconfig")
    }

    /// Loads the administrator's kubeconfig for an in-process client.
    pub async fn client_config(&self) -> Result<Config, KubeconfigError> {
        let file = Kubeconfig::read_from(self.kubeconfig())?;
        let mut config =
            Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
        // The cluster is local.
        config.proxy_url = None;
        Ok(config)
    }

    /// Returns the audit log, which has one JSON line per request.
    pub fn audit_log(&self) -> PathBuf {
        self.directory.join("audit.log")
    }

    pub(crate) fn audit_policy(&self) -> PathBuf {
        self.directory.join("audit-policy.yaml")
    }

    /// Returns etcd's data directory.
    pub(crate) fn etcd(&self) -> PathBuf {
        self.directory.join("etcd")
    }

    pub(crate) fn kubectl_cache(&self) -> PathBuf {
        self.directory.join("kubectl-cache")
    }

    /// Returns Helm's state directory.
    pub(crate) fn helm(&self) -> PathBuf {
        self.directory.join("helm")
    }

    pub fn log(&self, process: &str) -> PathBuf {
        self.directory.join(format!("{process}.log"))
    }

    /// Returns the directory of certificates and keys, all in PEM format.
    pub(crate) fn pki(&self) -> PathBuf {
        self.directory.join("pki")
    }

    /// Returns the certificate of the CA that signed all other certificates.
    pub fn ca(&self) -> PathBuf {
        self.pki().join("ca.crt")
    }

    /// Returns the certificate of a user or component, such as `admin`.
    pub fn certificate(&self, of: &str) -> PathBuf {
        self.pki().join(format!("{of}.crt"))
    }

    /// Returns the private key for [`Self::certificate`].
    pub fn key(&self, of: &str) -> PathBuf {
        self.pki().join(format!("{of}.key"))
    }

    pub(crate) fn kubeconfig_of(&self, component: &str) -> PathBuf {
        self.pki().join(format!("{component}.kubeconfig"))
    }

    pub fn containerd_socket(&self) -> PathBuf {
        self.directory.join("containerd.sock")
    }

    /// Returns the public key that verifies service account tokens.
    pub(crate) fn service_account_public(&self) -> PathBuf {
        self.pki().join("service-account.pub")
    }
}

/// Writes a file that only its owner can read, because credentials grant full access to the cluster.
pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?
        .write_all(text.as_bytes())
}
