//! A single etcd member on free loopback ports, and etcd's own tools.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use testbed::cluster::ports;
use xtask::command;

use super::Result;
use super::measure::wait_until;
use crate::bench::get;
use crate::bench::process::Process;

/// etcd reads the whole database before it serves clients.
const START_TIMEOUT: Duration = Duration::from_mins(10);

/// The process is killed on drop.
pub(crate) struct Etcd {
    _process: Process,
    pub(crate) url: String,
    peer_url: String,
}

impl Etcd {
    /// Starts etcd on a new or restored data directory, and waits until it is healthy.
    /// Writes are not synced, so that the database fills quickly.
    pub(crate) fn start(program: &Path, data: &Path) -> Result<Self> {
        Self::start_with(program, data, &["--unsafe-no-fsync"])
    }

    pub(crate) fn start_with(program: &Path, data: &Path, flags: &[&str]) -> Result<Self> {
        let [client, peer] = ports::free()?;
        let [url, peer] = [client, peer].map(|it| format!("http://127.0.0.1:{it}"));
        let mut command = Command::new(program);
        command
            .arg("--data-dir")
            .arg(data)
            .args([
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
            ])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args(["--initial-cluster", &format!("default={peer}")])
            // Frequent raft snapshots limit the size of the WAL and of the log in memory.
            .args(["--snapshot-count=2000", "--log-level=error"])
            .arg(format!("--quota-backend-bytes={}", 64_u64 << 30))
            .args(flags)
            .stderr(Stdio::null());
        let mut process = Process::start(&mut command)?;
        wait_until("etcd is healthy", START_TIMEOUT, || {
            if let Some(status) = process.try_wait()? {
                return Err(format!("etcd on {} ended with {status}", data.display()).into());
            }
            Ok(get(client, "health").is_ok_and(|it| it.starts_with(b"HTTP/1.1 200")))
        })?;
        Ok(Self {
            _process: process,
            url,
            peer_url: peer,
        })
    }

    /// Starts the member's sidecar, whose Local store is `backups/etcd-main` in `home`.
    pub(super) fn start_sidecar(
        &self,
        druid: &Path,
        data: &Path,
        home: &Path,
        port: u16,
    ) -> Result<Process> {
        // A restore test reads the member's configuration.
        let config = home.join("etcd.conf.yaml");
        let settings = serde_json::json!({
            "name": "default",
            "data-dir": data,
            "initial-cluster": format!("default={}", self.peer_url),
            "initial-cluster-token": "etcd-cluster",
            "initial-advertise-peer-urls": { "default": [self.peer_url] },
            "advertise-client-urls": { "default": [self.url] },
        });
        std::fs::write(&config, settings.to_string())?;

        let mut server = Command::new(druid);
        server
            .arg("server")
            .env("HOME", home)
            .env("ETCD_CONF", config)
            .env("POD_NAME", "default")
            .env("POD_NAMESPACE", "default")
            .env_remove("KUBECONFIG")
            .arg(format!("--server-port={port}"))
            .arg(format!("--endpoints={}", self.url))
            .arg(format!("--service-endpoints={}", self.url))
            .args(["--insecure-transport=true", "--delta-snapshot-period=10s"])
            .args(["--schedule", "0 0 1 1 *"])
            .args(["--storage-provider=Local", "--store-container=backups"])
            .args(["--store-prefix=etcd-main", "--data-dir"])
            .arg(data)
            .arg("--snapstore-temp-directory")
            .arg(home.join("deltas"))
            .arg("--restoration-temp-snapshots-dir")
            .arg(home.join("restoration"));

        Ok(Process::start(
            server.stdout(Stdio::null()).stderr(Stdio::null()),
        )?)
    }

    pub(super) fn etcdctl(&self) -> Command {
        let mut etcdctl = tool("etcdctl");
        etcdctl.args(["--endpoints", &self.url]);
        etcdctl
    }

    /// Returns the revision and the size of the database.
    pub(super) fn status(&self) -> Result<Status> {
        let mut status = self.etcdctl();
        let text = command::output(status.args(["endpoint", "status", "--write-out=json"]))?;
        let json: serde_json::Value = serde_json::from_str(&text)?;
        let number = |path| {
            let found = json.pointer(path).and_then(serde_json::Value::as_u64);
            found.ok_or_else(|| format!("the output of etcdctl lacks {path}"))
        };
        Ok(Status {
            revision: number("/0/Status/header/revision")?,
            bytes: number("/0/Status/dbSize")?,
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Status {
    pub(super) revision: u64,
    pub(super) bytes: u64,
}

/// Builds etcdctl and etcdutl with Go's default optimizations. `etcd-tools/go.mod` has their version.
pub(super) fn build_tools() -> Result<()> {
    eprintln!("building etcdctl and etcdutl");
    let mut go = Command::new("go");
    go.args(["install", "-trimpath", "tool"])
        .current_dir(xtask::root().join("dev/scenarios/etcd-tools"))
        .env("GOBIN", tools_directory())
        .env("GOWORK", "off")
        .env("CGO_ENABLED", "0");

    command::output(&mut go)?;
    Ok(())
}

/// Returns the command `etcdctl` or `etcdutl`, after [`build_tools`].
pub(super) fn tool(name: &str) -> Command {
    Command::new(tools_directory().join(name))
}

fn tools_directory() -> PathBuf {
    xtask::root().join("target/bench/etcd-tools")
}
