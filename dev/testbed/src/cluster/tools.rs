//! The binaries that test clusters and test backup stores require.

use std::path::PathBuf;

use thiserror::Error;
use xtask::packages::{Package, PackageError, Packages};

use xtask::go::{self, GoError, Module, Programs};

/// The environment variable that names a directory of binaries to use instead of downloading them.
const VARIABLE: &str = "DRUID_KUBERNETES";

/// Kubernetes, its DNS server and Helm.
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
        COREDNS,
        xtask::tools::HELM,
    ],
    otherwise: "set DRUID_KUBERNETES to a directory with the binaries of Kubernetes 1.34, coredns and helm",
};

/// Helm 4 uses server-side apply, unlike the Helm 3 with which the chart is tested and released.
pub(super) const HELM_4: Packages = Packages {
    name: "helm-4",
    packages: &[Package {
        file: "kubernetes-helm-4.2.0-h519d9b9_0.conda",
        sha256: "3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b",
        megabytes: 15,
        programs: &["helm"],
    }],
    otherwise: "run the slow tests on a Linux x86-64 machine that reaches conda-forge",
};

/// The DNS server of every Kubernetes version.
pub const COREDNS: Package = Package {
    file: "coredns-1.8.4-ha8f183a_0.tar.bz2",
    sha256: "c08a38880c25d4e5ac2be81f308530d3be55a25b7ee6cbeea67552a449273c7e",
    megabytes: 14,
    programs: &["coredns"],
};

/// Helpers that supervise processes, make volumes writable and cut the power of a disk.
const PROCESSES: Module = Module {
    name: "processes",
    directory: "dev/testbed/processes",
    tags: "",
};

const HELPERS: Programs = Programs {
    what: "the cluster helpers",
    packages: &["./cutpower", "./leash", "./pause", "./volumes"],
};

/// Object store servers.
const STORES: Module = Module {
    name: "stores",
    directory: "druid/tests/stores",
    // Google's client works without gRPC metrics and their dependencies.
    tags: "disable_grpc_modules,grpcnotrace",
};

#[derive(Debug, Error)]
pub enum ToolsError {
    #[error(transparent)]
    Package(#[from] PackageError),
    #[error(transparent)]
    Go(#[from] GoError),
    #[error("{VARIABLE}: there is no {name} in {}", directory.display())]
    Missing {
        name: &'static str,
        directory: PathBuf,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Tools {
    /// The directory of the Kubernetes binaries.
    pub(crate) kubernetes: PathBuf,
    /// The directory of the helper binaries.
    pub(crate) processes: PathBuf,
    /// Whether to set the feature gates that speed up tests. Older Kubernetes versions reject them.
    pub(crate) sets_feature_gates: bool,
}

impl Tools {
    /// Locates the binaries, and downloads or builds the missing ones under the cache lock.
    pub(crate) fn find() -> Result<Self, ToolsError> {
        let kubernetes = match std::env::var_os(VARIABLE).filter(|it| !it.is_empty()) {
            Some(directory) => with_all(directory.into())?,
            None => KUBERNETES.directory()?,
        };
        let processes = go::built(&PROCESSES, &[HELPERS])?;
        Ok(Self {
            kubernetes,
            processes,
            sets_feature_gates: true,
        })
    }

    /// Like [`Self::find`], for another Kubernetes version.
    pub(crate) fn with_kubernetes(packages: &Packages) -> Result<Self, ToolsError> {
        Ok(Self {
            kubernetes: packages.directory()?,
            processes: go::built(&PROCESSES, &[HELPERS])?,
            sets_feature_gates: false,
        })
    }

    pub(crate) fn kube_apiserver(&self) -> PathBuf {
        self.kubernetes.join("kube-apiserver")
    }

    pub(crate) fn kubectl(&self) -> PathBuf {
        self.kubernetes.join("kubectl")
    }

    pub(crate) fn helm(&self) -> PathBuf {
        self.kubernetes.join("helm")
    }

    /// Returns the helper that kills a process when its parent exits.
    pub(crate) fn leash(&self) -> PathBuf {
        self.processes.join("leash")
    }

    /// Returns the helper that keeps a pod's namespaces alive.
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

/// Builds an object store server and returns the directory of its binary.
pub(super) fn store(programs: Programs) -> Result<PathBuf, ToolsError> {
    Ok(go::built(&STORES, &[programs])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn override_directory_must_contain_all_binaries() {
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
