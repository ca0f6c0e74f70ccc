//! A single etcd member on free loopback ports.

use std::path::Path;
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
}

impl Etcd {
    /// Starts etcd on a new or restored data directory, and waits until it is healthy.
    pub(crate) fn start(program: &Path, data: &Path) -> Result<Self> {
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
            .args([
                "--unsafe-no-fsync",
                "--snapshot-count=2000",
                "--log-level=error",
            ])
            .arg(format!("--quota-backend-bytes={}", 64_u64 << 30))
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
        })
    }

    pub(super) fn etcdctl(&self) -> Command {
        let mut etcdctl = Command::new("etcdctl");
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
