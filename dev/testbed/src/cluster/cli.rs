//! `cargo xtask cluster`: manages local Kubernetes clusters for manual testing.
#![expect(clippy::print_stdout, reason = "command output")]

mod fault;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use thiserror::Error;

use super::control_plane;
use super::helm::helm_in;
use super::name::ClusterName;
use super::named::{Clusters, NamedError, Up as Was};
use super::node::{NodeError, WORKERS, machine};
use super::record::{Kind, Record};
use super::tools::Tools;

/// The exit code of `up` on a machine that cannot run containers.
const EXIT_NO_CONTAINERS: u8 = 3;

#[derive(Debug, clap::Subcommand)]
pub enum Cluster {
    /// Start a cluster and wait until it is ready; a running cluster is left unchanged
    ///
    /// The cluster has real kubelets, containerd, Services, volumes and DNS. Requires root, and installs
    /// missing packages with apt-get. Only this machine can reach the cluster, and pods can reach no other machine.
    /// Exits with code 3 if this machine cannot run containers.
    Up(Up),
    /// Stop a cluster and delete its data
    Down {
        /// The cluster name
        #[arg(long, default_value_t)]
        name: ClusterName,
    },
    /// Show the status of clusters; exits with code 1 unless they are ready
    Status {
        /// The cluster name [default: all]
        #[arg(long)]
        name: Option<ClusterName>,
    },
    /// Print `export` lines for a shell: `KUBECONFIG`, `KUBECTL`, `AUDIT_LOG`, `CONTAINERD_SOCK`
    ///
    /// `eval "$(cargo xtask cluster env)"`, and then `$KUBECTL get leases --all-namespaces`.
    Env {
        /// The cluster name
        #[arg(long, default_value_t)]
        name: ClusterName,
    },
    /// Load an image archive into the nodes of a cluster
    Load {
        /// An OCI archive, as written by `cargo xtask image`
        archive: PathBuf,
        /// The cluster name [default: `default`, if that cluster is up]
        #[arg(long)]
        name: Option<ClusterName>,
    },
    /// Download Kubernetes and Helm without starting a cluster
    ///
    /// Also builds a few helpers, which requires Go, and reports if this machine cannot run containers.
    Build {
        /// Do not install the container runtime; sufficient for tests that need no node
        #[arg(long)]
        control_plane_only: bool,
    },
    #[command(flatten)]
    Fault(fault::Fault),
}

#[derive(Debug, clap::Args)]
pub struct Up {
    /// Run only kube-apiserver and etcd, on free ports of 127.0.0.1; does not require root
    ///
    /// Objects, watches, RBAC and CRDs work as usual. No controllers and no kubelet run.
    #[arg(long)]
    control_plane_only: bool,
    /// The number of nodes
    ///
    /// With more than one, each node has its own network, zone and volumes, and can be powered off, drained and
    /// partitioned. The control plane and DNS run outside the nodes.
    #[arg(long, default_value_t = 1, conflicts_with = "control_plane_only")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(*WORKERS.end())))]
    nodes: u8,
    /// The cluster name; several clusters can run at once
    #[arg(long, default_value_t)]
    name: ClusterName,
}

#[derive(Debug, Error)]
enum EnvError {
    #[error("{0} is not UTF-8; clone the repository to another directory")]
    Path(String),
}

pub fn run(task: &Cluster) -> Result<ExitCode, Box<dyn Error>> {
    let clusters = Clusters::of_the_repository();
    match task {
        Cluster::Up(options) => return up(&clusters, options),
        Cluster::Down { name } => {
            let was = clusters.down(name)?;
            println!("{name}: {}", if was { "down" } else { "was not up" });
        }
        Cluster::Status { name } => return Ok(status(&clusters, name.as_ref())?),
        Cluster::Env { name } => env(&clusters, name)?,
        Cluster::Load { archive, name } => match load(name.as_ref(), archive)? {
            Some(name) => println!("  loaded into the cluster {name}"),
            None => {
                println!("  not loaded: no cluster with a node is up (`cargo xtask cluster up`)");
            }
        },
        Cluster::Build { control_plane_only } => build(*control_plane_only)?,
        Cluster::Fault(fault) => fault.run(&clusters)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn build(control_plane_only: bool) -> Result<(), Box<dyn Error>> {
    Tools::find()?;
    println!("the Kubernetes binaries are ready");
    if !control_plane_only && let Err(unable) = machine::prepare() {
        println!("tests on a node are skipped: this machine cannot run containers: {unable}");
    }
    Ok(())
}

fn up(clusters: &Clusters, options: &Up) -> Result<ExitCode, Box<dyn Error>> {
    let start = Instant::now();
    let name = &options.name;
    let kind = if options.control_plane_only {
        Kind::ControlPlane
    } else if options.nodes == 1 {
        Kind::Node
    } else {
        Kind::Workers(options.nodes)
    };
    match clusters.up(name, kind) {
        Ok(Was::Before) => println!("{name}: is up"),
        Ok(Was::Now) => println!("{name}: up after {:.1} s", start.elapsed().as_secs_f64()),
        Err(NamedError::Node(unable @ NodeError::NoContainerSupport(_))) => {
            eprintln!("xtask: {unable}");
            return Ok(ExitCode::from(EXIT_NO_CONTAINERS));
        }
        Err(error) => return Err(error.into()),
    }
    let named = name.flag();
    println!("  eval \"$(cargo xtask cluster env{named})\"");
    println!("  cargo xtask cluster down{named}");
    Ok(ExitCode::SUCCESS)
}

fn status(clusters: &Clusters, name: Option<&ClusterName>) -> Result<ExitCode, NamedError> {
    let mut all = clusters.all()?;
    if let Some(name) = name {
        all.retain(|(it, _)| it == name);
    }
    if all.is_empty() {
        let none = name.map_or("no cluster is up".to_owned(), |it| format!("{it}: down"));
        println!("{none}");
        return Ok(ExitCode::FAILURE);
    }
    let mut code = ExitCode::SUCCESS;
    for (name, record) in all {
        if !print_status(clusters, &name, &record)? {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Prints the status of a cluster and returns whether it is ready.
fn print_status(
    clusters: &Clusters,
    name: &ClusterName,
    record: &Record,
) -> Result<bool, NamedError> {
    let ended = record.ended().map(|it| format!("{it} has exited"));
    let missing = ended.or_else(|| {
        let missing = record.kind.missing(&clusters.layout(name));
        missing.map(ToOwned::to_owned)
    });
    let workers = clusters.workers(name, record)?;
    let missing = missing.or_else(|| {
        let failed = workers.iter().find(|it| !it.is_ready());
        failed.map(|it| format!("{} is not Ready", it.name()))
    });
    let server = record.server.as_deref().unwrap_or("no address yet");
    match &missing {
        None => println!("{name}: ready, {server}"),
        Some(what) => println!("{name}: not ready, {server}: {what}"),
    }
    for process in &record.processes {
        let identity = &process.identity;
        let word = if identity.is_running() {
            "is running"
        } else {
            "has exited"
        };
        println!("  {} {word}, PID {}", process.name, identity.pid());
    }
    for worker in &workers {
        let power = if worker.is_on() { "on" } else { "off" };
        println!(
            "  {} is powered {power}, {}",
            worker.name(),
            worker.address()
        );
    }
    Ok(missing.is_none())
}

fn env(clusters: &Clusters, name: &ClusterName) -> Result<(), Box<dyn Error>> {
    let record = clusters.find(name)?;
    let layout = clusters.layout(name);
    let mut variables = vec![
        ("KUBECONFIG", layout.kubeconfig()),
        ("KUBECTL", Tools::find()?.kubectl()),
        ("KUBECACHEDIR", layout.kubectl_cache()),
        ("AUDIT_LOG", layout.audit_log()),
    ];
    match record.kind {
        Kind::ControlPlane | Kind::Workers(_) => {}
        Kind::Node => variables.push(("CONTAINERD_SOCK", layout.containerd_socket())),
    }
    for (variable, path) in variables {
        println!("export {variable}={}", quoted(&path)?);
    }
    Ok(())
}

/// Returns a kubectl command with administrator access to a running cluster.
pub fn kubectl(name: &ClusterName) -> Result<Command, Box<dyn Error>> {
    let clusters = Clusters::of_the_repository();
    clusters.find(name)?;
    let tools = Tools::find()?;
    Ok(control_plane::kubectl(&tools, &clusters.layout(name)))
}

/// Returns a Helm command with administrator access to a running cluster.
pub fn helm(name: &ClusterName) -> Result<Command, Box<dyn Error>> {
    let clusters = Clusters::of_the_repository();
    clusters.find(name)?;
    Ok(helm_in(&clusters.layout(name))?)
}

/// Loads an image archive into a cluster's node and returns the cluster's name. Without `name`, uses the default
/// cluster, and returns `None` if that cluster is down or has no node.
pub fn load(
    name: Option<&ClusterName>,
    archive: &Path,
) -> Result<Option<ClusterName>, Box<dyn Error>> {
    let clusters = Clusters::of_the_repository();
    let default = ClusterName::default();
    match clusters.load(name.unwrap_or(&default), archive) {
        Ok(()) => Ok(Some(name.unwrap_or(&default).clone())),
        Err(NamedError::NotUp { .. } | NamedError::NoNode { .. }) if name.is_none() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the path of a running cluster's audit log.
pub fn audit_log(name: &ClusterName) -> Result<PathBuf, Box<dyn Error>> {
    let clusters = Clusters::of_the_repository();
    clusters.find(name)?;
    Ok(clusters.layout(name).audit_log())
}

/// Removes a directory on a running cluster's node, if the directory exists.
pub fn remove_on_node(name: &ClusterName, directory: &Path) -> Result<(), Box<dyn Error>> {
    Ok(Clusters::of_the_repository().remove_on_node(name, directory)?)
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> Result<String, EnvError> {
    let text = path
        .to_str()
        .ok_or_else(|| EnvError::Path(path.display().to_string()))?;
    Ok(format!("'{}'", text.replace('\'', "'\\''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_with_anything_in_it_is_one_word_for_a_shell() {
        let path = "/a b/it's $HOME;\"x";
        let script = format!("printf %s {}", quoted(Path::new(path)).unwrap());
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), path);
    }
}
