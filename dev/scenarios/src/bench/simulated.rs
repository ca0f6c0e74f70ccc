//! Runs thousands of Etcds on one machine with a real API server and operator. Controllers, kubelets, etcd and the
//! sidecar are simulated, and the operator reaches them over the network as in production.

mod audit;
mod cluster;
mod etcd;
mod etcds;
mod kubernetes;
mod leases;
mod network;
mod objects;
mod sidecar;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use http::header::{HeaderValue, USER_AGENT};
use kube::Client;
use serde_json::{Value, json};
use testbed::cluster::{ControlPlane, ControlPlaneError};
use thiserror::Error;
use xtask::command::{self, CommandError};

pub(super) use self::audit::{Audit, Requests};
pub(super) use self::cluster::Clusters;
pub(super) use self::etcds::{Etcds, FleetSize, Reported};
pub(super) use self::leases::Leases;
use super::process::Process;

/// The maximum number of concurrent requests.
const AT_ONCE: usize = 16;
/// The operator's metrics port.
const METRICS_PORT: u16 = 18_080;

#[derive(Debug, Error)]
pub(super) enum FleetError {
    #[error("{0}: {1}")]
    Io(&'static str, std::io::Error),
    #[error("cannot create a network namespace ({0}); run this as root")]
    Namespace(nix::Error),
    #[error(transparent)]
    ControlPlane(#[from] ControlPlaneError),
    #[error(transparent)]
    Kube(#[from] kube::Error),
    #[error("the kubeconfig: {0}")]
    Kubeconfig(#[from] kube::config::KubeconfigError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("no progress for {seconds} s: {done} of {all} Etcds are {what}")]
    Stalled {
        what: &'static str,
        done: usize,
        all: usize,
        seconds: u64,
    },
    #[error("{0}")]
    Broken(String),
}

/// An API server with the CRDs, in a separate network namespace.
pub(super) struct Bench {
    pub(super) control_plane: ControlPlane,
    pub(super) etcds: Etcds,
    pub(super) clusters: Arc<Clusters>,
    pub(super) audit: Audit,
    client: Client,
    dir: PathBuf,
}

impl Bench {
    /// Sets up the environment, runs `work` and tears it down. The calling thread stays in the network namespace.
    pub(super) fn run<T>(
        druid: &Path,
        size: FleetSize,
        work: impl AsyncFnOnce(&mut Self) -> Result<T, FleetError>,
    ) -> Result<T, FleetError> {
        // Download first, because the namespace has no external network access.
        ControlPlane::fetch()?;
        network::enter()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|it| FleetError::Io("the runtime", it))?;
        let dir = tempfile::Builder::new().prefix("druid-bench-").tempdir();
        let dir = dir.map_err(|it| FleetError::Io("a temporary directory", it))?;
        let control_plane = ControlPlane::start(dir.path())?;
        define_resources(druid, &control_plane)?;
        runtime.block_on(async {
            let client = client(&control_plane).await?;
            let mut bench = Self {
                etcds: Etcds::watch(client.clone(), size).await?,
                clusters: Arc::new(Clusters::new(size)),
                audit: Audit::open(&control_plane.layout().audit_log())?,
                client,
                control_plane,
                dir: dir.path().to_owned(),
            };
            work(&mut bench).await
        })
    }

    /// Starts the simulated controllers, kubelets and members.
    pub(super) fn start_nodes(&self) -> Result<(), FleetError> {
        network::serve(etcd::PORT, Arc::clone(&self.clusters), etcd::answer)?;
        network::serve(sidecar::PORT, Arc::clone(&self.clusters), sidecar::answer)?;
        kubernetes::start(&self.client, &self.clusters);
        Ok(())
    }

    pub(super) fn leases(&self) -> Leases {
        Leases::new(&self.client, &self.clusters)
    }

    /// Returns the configuration file of the operator that was started last.
    pub(super) fn operator_config(&self) -> PathBuf {
        self.dir.join("operator.yaml")
    }

    /// Starts `druid` as the operator, with these sections in its configuration. Its log goes to standard error if
    /// `DRUID_BENCH_LOG` is set.
    pub(super) fn start_operator(
        &self,
        druid: &Path,
        mut config: Value,
    ) -> Result<Process, FleetError> {
        let mut druid = Command::new(druid);
        config["apiVersion"] = json!("config.druid.gardener.cloud/v1alpha1");
        config["kind"] = json!("OperatorConfiguration");
        config["clientConnection"] = json!({ "qps": -1 });
        config["leaderElection"] = json!({ "enabled": true });
        config["server"] = json!({ "metrics": { "port": METRICS_PORT } });
        config["controllers"]["etcd"]["enableEtcdSpecAutoReconcile"] = json!(true);
        let path = self.operator_config();
        std::fs::write(&path, config.to_string())
            .map_err(|it| FleetError::Io("the operator's configuration", it))?;
        if std::env::var_os("DRUID_BENCH_LOG").is_none() {
            druid.stderr(Stdio::null());
        }
        druid
            .args(["operator", "--config"])
            .arg(path)
            .arg("--kubeconfig")
            .arg(self.control_plane.layout().kubeconfig())
            // Never use the developer's own kubeconfig.
            .env_remove("KUBECONFIG")
            .stdout(Stdio::null());
        Ok(Process::start(&mut druid)?)
    }
}

/// Reads the operator's metrics as Prometheus does. Returns how many bytes were sent.
pub(super) async fn scrape() -> Result<usize, FleetError> {
    let asked = tokio::task::spawn_blocking(|| super::get(METRICS_PORT, "metrics")).await;
    let answer = asked.map_err(std::io::Error::other).flatten();
    let answer = answer.map_err(|it| FleetError::Io("/metrics", it))?;
    let bytes = answer.len();
    let head = String::from_utf8_lossy(&answer[..bytes.min(256)]);
    if !head.contains("content-encoding: gzip") {
        let what = format!("/metrics is not compressed: {head}");
        return Err(FleetError::Broken(what));
    }
    Ok(bytes)
}

async fn client(on: &ControlPlane) -> Result<Client, FleetError> {
    let mut config = on.layout().client_config().await?;
    let name = HeaderValue::from_static(audit::SIMULATION);
    config.headers.push((USER_AGENT, name));
    Ok(Client::try_from(config)?)
}

fn define_resources(druid: &Path, on: &ControlPlane) -> Result<(), FleetError> {
    let definitions = command::output(Command::new(druid).arg("crds"))?;
    command::feed(
        on.kubectl().args(["apply", "--server-side", "-f", "-"]),
        definitions.as_bytes(),
    )?;
    let mut wait = on.kubectl();
    wait.args(["wait", "--for=condition=Established", "crd", "--all"]);
    wait.arg("--timeout=3s");
    // `kubectl wait` fails instead of waiting while a CRD's conditions are null.
    let mut tries = 1..20;
    while let Err(error) = command::output(&mut wait) {
        tries.next().ok_or(error)?;
        std::thread::sleep(std::time::Duration::from_millis(500));
    }
    Ok(())
}
