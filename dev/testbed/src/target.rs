//! The cluster that a command acts on: a local cluster from `cargo xtask cluster up`, or an external cluster.

use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{ClusterName, cli};
use crate::deploy::Build;

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The name of the local cluster
    #[arg(
        long,
        default_value_t,
        value_name = "NAME",
        conflicts_with = "kubeconfig"
    )]
    name: ClusterName,
    /// Use the external cluster in the current context of this kubeconfig
    ///
    /// Runs $KUBECTL (default: kubectl) and, with --chart, $HELM (default: helm). The cluster must be able to pull the
    /// images in --image.
    #[arg(long, value_name = "FILE", requires = "image")]
    kubeconfig: Option<PathBuf>,
    /// The image repository for an external cluster
    ///
    /// Push the images from `cargo xtask image` or the Containerfile to this repository, with their tags, such as
    /// etcd-3.5.27.
    #[arg(long, value_name = "REPOSITORY", requires = "kubeconfig")]
    image: Option<String>,
}

impl Options {
    pub fn target(&self) -> Target {
        match (&self.kubeconfig, &self.image) {
            (Some(kubeconfig), Some(image)) => Target::Theirs {
                kubeconfig: kubeconfig.clone(),
                image: image.clone(),
            },
            (None, _) | (_, None) => Target::Ours(self.name.clone()),
        }
    }
}

/// Returns a command for the user's own tool. The environment variable overrides the binary.
fn external_tool(variable: &str, program: &str, kubeconfig: &Path) -> Command {
    let program = std::env::var_os(variable).unwrap_or_else(|| program.into());
    let mut command = Command::new(program);
    let mut option = OsString::from("--kubeconfig=");
    option.push(kubeconfig);
    command.arg(option);
    command
}

#[derive(Clone, Debug)]
pub enum Target {
    /// A local cluster from `cargo xtask cluster up`.
    Ours(ClusterName),
    /// An external cluster.
    Theirs {
        /// Must grant permission to install the operator.
        kubeconfig: PathBuf,
        /// The image repository.
        image: String,
    },
}

impl Target {
    /// Returns a kubectl command with administrator access.
    pub fn kubectl(&self) -> Result<Command, Box<dyn Error>> {
        match self {
            Self::Ours(name) => cli::kubectl(name),
            Self::Theirs { kubeconfig, .. } => Ok(external_tool("KUBECTL", "kubectl", kubeconfig)),
        }
    }

    /// Returns a Helm command with administrator access.
    pub fn helm(&self) -> Result<Command, Box<dyn Error>> {
        match self {
            Self::Ours(name) => cli::helm(name),
            Self::Theirs { kubeconfig, .. } => Ok(external_tool("HELM", "helm", kubeconfig)),
        }
    }

    /// Returns the images to run. `archive` is called only for a local cluster.
    pub fn build(
        &self,
        archive: impl FnOnce() -> Result<PathBuf, Box<dyn Error>>,
    ) -> Result<(Build, Option<PathBuf>), Box<dyn Error>> {
        match self {
            Self::Ours(_) => {
                let archive = archive()?;
                Ok((Build::of(&archive)?, Some(archive)))
            }
            Self::Theirs { image, .. } => Ok((Build::pulled(image), None)),
        }
    }

    /// Loads an image archive into the node of a local cluster.
    pub fn load(&self, archive: &Path) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Ours(name) => cli::load(Some(name), archive).map(drop),
            Self::Theirs { .. } => Ok(()),
        }
    }

    /// Returns the path of a local cluster's audit log.
    pub fn audit_log(&self) -> Result<Option<PathBuf>, Box<dyn Error>> {
        match self {
            Self::Ours(name) => cli::audit_log(name).map(Some),
            Self::Theirs { .. } => Ok(None),
        }
    }

    /// Removes a directory on the node. Returns `false` for an external cluster, whose nodes are not accessible.
    pub fn remove_on_node(&self, directory: &Path) -> Result<bool, Box<dyn Error>> {
        match self {
            Self::Ours(name) => cli::remove_on_node(name, directory).map(|()| true),
            Self::Theirs { .. } => Ok(false),
        }
    }

    /// Returns the shell command that sets up kubectl for a local cluster.
    pub fn environment(&self) -> Option<String> {
        match self {
            Self::Ours(name) => Some(format!(
                "eval \"$(cargo xtask cluster env{})\"",
                name.flag()
            )),
            Self::Theirs { .. } => None,
        }
    }

    /// Returns the flags that select this cluster.
    pub fn flags(&self) -> String {
        match self {
            Self::Ours(name) => name.flag(),
            Self::Theirs { kubeconfig, image } => {
                format!(" --kubeconfig {} --image {image}", kubeconfig.display())
            }
        }
    }

    /// Returns the kubectl invocation to show in instructions.
    pub fn typed(&self) -> String {
        match self {
            Self::Ours(_) => "$KUBECTL".to_owned(),
            Self::Theirs { kubeconfig, .. } => {
                format!("kubectl --kubeconfig {}", kubeconfig.display())
            }
        }
    }
}
