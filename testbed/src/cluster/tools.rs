//! Which programs a cluster is made of, and what else tests run beside it.

use std::path::PathBuf;

use thiserror::Error;
use xtask::packages::{Package, PackageError, Packages};

use crate::go::{self, GoError, Module, Programs};

/// Set to a directory, its programs are used in place of the packages.
const VARIABLE: &str = "DRUID_KUBERNETES";

/// Kubernetes, its name server, and Helm.
const KUBERNETES: Packages = Packages {
    name: "kubernetes",
    packages: &[
        Package {
            file: "kubernetes-server-1.34.3-h6950dcc_0.conda",
            sha256: "631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907",
            megabytes: 62,
            programs: &[
                "kube-apiserver",
                "kube-controller-manager",
                "kube-scheduler",
            ],
        },
        Package {
            file: "kubernetes-node-1.34.3-h6950dcc_0.conda",
            sha256: "d1f62e267993e810823d9feecd9937b0295115d285a703e345630a9df4131c16",
            megabytes: 42,
            programs: &["kube-proxy", "kubelet"],
        },
        Package {
            file: "kubernetes-client-1.34.3-h6950dcc_0.conda",
            sha256: "1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e",
            megabytes: 26,
            programs: &["kubectl"],
        },
        Package {
            file: "coredns-1.8.4-ha8f183a_0.tar.bz2",
            sha256: "c08a38880c25d4e5ac2be81f308530d3be55a25b7ee6cbeea67552a449273c7e",
            megabytes: 14,
            programs: &["coredns"],
        },
        Package {
            file: "kubernetes-helm-3.19.0-h519d9b9_0.conda",
            sha256: "fe3c66055645592d83f85603ad03392cb1df5fa205786f6b3dd5e8548009a899",
            megabytes: 13,
            programs: &["helm"],
        },
    ],
    otherwise: "name a directory with the programs of Kubernetes 1.34, coredns and helm in DRUID_KUBERNETES",
};

/// Small programs that hold processes, and open volumes.
const PROCESSES: Module = Module {
    name: "processes",
    directory: "testbed/processes",
    tags: "",
};

/// The programs of that module.
const HOLDERS: Programs = Programs {
    what: "what holds the processes of a cluster",
    packages: &["./leash", "./pause", "./volumes"],
};

/// Servers that keep backups.
const STORES: Module = Module {
    name: "stores",
    directory: "druid/tests/stores",
    // Google's client can do without the metrics of gRPC, and what they bring along.
    tags: "disable_grpc_modules,grpcnotrace",
};

/// Why there are no programs.
#[derive(Debug, Error)]
pub enum ToolsError {
    /// They were not fetched.
    #[error(transparent)]
    Package(#[from] PackageError),
    /// They were not built.
    #[error(transparent)]
    Go(#[from] GoError),
    /// Not all are where somebody says.
    #[error("{VARIABLE}: there is no {name} in {}", directory.display())]
    Missing {
        name: &'static str,
        /// Where it was looked for.
        directory: PathBuf,
    },
}

/// The components.
#[derive(Clone, Debug)]
pub(crate) struct Tools {
    /// Where those of Kubernetes are.
    pub(crate) kubernetes: PathBuf,
    /// Where those are that hold processes.
    pub(crate) processes: PathBuf,
}

impl Tools {
    /// Finds them. What is not there is fetched or built, which takes a while the first time, and says so;
    /// whoever else does that is waited for.
    pub(crate) fn find() -> Result<Self, ToolsError> {
        let kubernetes = match std::env::var_os(VARIABLE).filter(|it| !it.is_empty()) {
            Some(directory) => with_all(directory.into())?,
            None => KUBERNETES.directory()?,
        };
        let processes = go::built(&PROCESSES, &[HOLDERS])?;
        Ok(Self {
            kubernetes,
            processes,
        })
    }

    /// The API server.
    pub(crate) fn kube_apiserver(&self) -> PathBuf {
        self.kubernetes.join("kube-apiserver")
    }

    /// The client.
    pub(crate) fn kubectl(&self) -> PathBuf {
        self.kubernetes.join("kubectl")
    }

    /// What installs charts.
    pub(crate) fn helm(&self) -> PathBuf {
        self.kubernetes.join("helm")
    }

    /// What ends a process with the one that started it.
    pub(crate) fn leash(&self) -> PathBuf {
        self.processes.join("leash")
    }

    /// What holds the namespaces of a pod.
    pub(crate) fn pause(&self) -> PathBuf {
        self.processes.join("pause")
    }
}

fn with_all(directory: PathBuf) -> Result<PathBuf, ToolsError> {
    let mut names = KUBERNETES.packages.iter().flat_map(|it| it.programs);
    match names.find(|name| !directory.join(name).is_file()) {
        Some(name) => Err(ToolsError::Missing { name, directory }),
        None => Ok(directory),
    }
}

/// One of the servers that keep backups: the program of a package.
pub(super) fn store(programs: Programs) -> Result<PathBuf, ToolsError> {
    Ok(go::built(&STORES, &[programs])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_somebody_names_has_to_have_all_programs() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let error = with_all(path.clone()).unwrap_err().to_string();
        assert!(error.contains("no kube-apiserver in"), "{error}");
        for name in KUBERNETES.packages.iter().flat_map(|it| it.programs) {
            std::fs::write(path.join(name), "").unwrap();
        }
        assert_eq!(with_all(path.clone()).unwrap(), path);
    }
}
