//! The Etcd of the benchmark: three members of etcd 3.5, with a Local store.

use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use druid_etcd::Client;
use serde_json::Value;
use tokio::runtime::Runtime;
use xtask::command::{line, output};

use super::probe::WriteProbe;
use super::timeline::Timeline;
use crate::bench::Result;
use crate::bench::data::{BYTES_PER_OBJECT, Data};
use crate::bench::measure::{seconds, wait_until};
use crate::bench::process::Process;
use crate::demo::now;
use crate::demo::setup::{ETCD, Setup};

const TIMEOUT: Duration = Duration::from_mins(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A recovery starts after someone has noticed the loss. The member Leases have expired by then.
const DETECTION_TIME: Duration = Duration::from_secs(30);
const MARKER: &[u8] = b"marker";

pub(super) struct Cluster<'a> {
    setup: &'a Setup,
    druid: &'a Path,
    runtime: Runtime,
    /// The address of the client Service.
    url: String,
    objects: u64,
}

impl<'a> Cluster<'a> {
    pub(super) fn create(setup: &'a mut Setup, druid: &'a Path) -> Result<Self> {
        setup.create_namespace()?;
        setup.create_etcd(None, adjust_spec, now())?;

        let mut cluster = Self {
            setup,
            druid,
            runtime: Runtime::new()?,
            url: String::new(),
            objects: 0,
        };
        cluster.await_health()?;

        let service = format!("service/{ETCD}-client");
        let address = cluster.kubectl(&["get", &service, "--output=jsonpath={.spec.clusterIP}"])?;
        cluster.url = format!("http://{}:2379", address.trim());
        Ok(cluster)
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) fn database_bytes(&self) -> Result<u64> {
        let status = self.request(async |etcd| etcd.status(REQUEST_TIMEOUT).await)?;
        Ok(status.db_size)
    }

    pub(super) fn fill(&mut self, data: Data, bytes: u64) -> Result<()> {
        eprintln!("filling etcd to {} MB", bytes / 1_000_000);
        loop {
            let missing = bytes.saturating_sub(self.database_bytes()?);
            if missing <= bytes / 200 {
                return Ok(());
            }

            let count = missing.div_ceil(BYTES_PER_OBJECT);
            let mut bulk = Command::new(self.druid);
            bulk.args(["bulk", "--at-once=4", "--endpoint", &self.url])
                .arg(format!("--objects-from={}", self.objects))
                .arg(format!("--puts={count}"))
                .args(data.flag());
            output(&mut bulk)?;
            self.objects += count;
        }
    }

    /// Writes the key that every task must restore, and returns its revision.
    pub(super) fn write_marker(&self) -> Result<i64> {
        self.request(async |etcd| etcd.put(MARKER, b"good", None, REQUEST_TIMEOUT).await)
    }

    pub(super) fn make_mistake(&self) -> Result<i64> {
        self.request(async |etcd| etcd.put(MARKER, b"bad", None, REQUEST_TIMEOUT).await)
    }

    pub(super) fn snapshot(&self, kind: &str) -> Result<()> {
        let mut plugin = self.setup.plugin(self.druid)?;
        output(plugin.args(["snapshot", ETCD, kind, "--wait"]))?;
        Ok(())
    }

    /// Deletes the PVCs and the pods of members, after a backup of the last writes.
    pub(super) fn lose_volumes(&self, ordinals: &[u32]) -> Result<()> {
        self.await_health()?;
        self.snapshot("--delta")?;

        let unprotected = "druid.gardener.cloud/disable-etcd-component-protection=true";
        self.kubectl(&["annotate", "etcd", ETCD, "--overwrite", unprotected])?;

        let mut pods = self.setup.kubectl()?;
        // kubectl can miss the deletion of a pod that the StatefulSet recreates at once, and then waits forever.
        pods.args(["delete", "pod", "--grace-period=1", "--wait=false"]);
        for ordinal in ordinals {
            let claim = format!("{ETCD}-{ETCD}-{ordinal}");
            self.kubectl(&["delete", "pvc", &claim, "--wait=false"])?;
            pods.arg(format!("{ETCD}-{ordinal}"));
        }
        output(&mut pods)?;

        std::thread::sleep(DETECTION_TIME);
        Ok(())
    }

    /// Runs a command of the plugin that creates a task, and checks the restored data.
    pub(super) fn time_task(&self, arguments: &[&str]) -> Result<Timeline> {
        let mut plugin = self.setup.plugin(self.druid)?;
        plugin.args(arguments).args([ETCD, "--confirm", "--wait"]);
        rustix::fs::sync();

        let began = Instant::now();
        let probe = WriteProbe::start(&self.runtime, self.url.parse()?);
        let steps = run_with_times(plugin, began);
        let ended = began.elapsed();
        let acknowledged = probe.stop(&self.runtime)?;
        let steps = steps?;

        let (marker, _) =
            self.request(async |etcd| etcd.get(MARKER, true, REQUEST_TIMEOUT).await)?;
        if marker.is_none_or(|marker| marker.value != b"good") {
            return Err("the task has not restored the marker".into());
        }
        Ok(Timeline {
            steps,
            acknowledged: acknowledged.into_iter().map(|at| at - began).collect(),
            ended,
        })
    }

    fn await_health(&self) -> Result<()> {
        let timeout = format!("--timeout={}s", TIMEOUT.as_secs());
        for condition in ["AllMembersReady", "BackupReady"] {
            let awaited = format!("--for=condition={condition}");
            self.kubectl(&["wait", "etcd", ETCD, &awaited, &timeout])?;
        }
        Ok(())
    }

    fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        Ok(output(self.setup.kubectl()?.args(arguments))?)
    }

    fn request<T>(
        &self,
        call: impl AsyncFnOnce(&Client) -> std::result::Result<T, druid_etcd::Error>,
    ) -> Result<T> {
        let endpoint = self.url.parse()?;
        let response = async { call(&Client::new(endpoint, None)?).await };
        Ok(self.runtime.block_on(response)?)
    }
}

/// `druid bulk` writes 32 objects per raft entry. With the default counts, each member would keep the whole database in its
/// in-memory raft log, so the counts are reduced by about that factor.
fn adjust_spec(spec: &mut Value) {
    spec["upgrade"]["version"] = "3.5".into();
    spec["etcd"]["snapshotCount"] = 2000.into();
    spec["etcd"]["config"]["snapshot-catchup-entries"] = 800.into();
}

/// Returns each line of the command's output with its time, and echoes it.
fn run_with_times(mut command: Command, began: Instant) -> Result<Vec<(Duration, String)>> {
    let description = line(&command);
    let (reader, writer) = io::pipe()?;
    let mut process = Process::start(command.stdout(writer.try_clone()?).stderr(writer))?;

    // The command holds the writing end of the pipe.
    drop(command);
    let mut lines = Vec::new();
    for text in BufReader::new(reader).lines() {
        let text = text?;
        eprintln!("{:>8}  {text}", seconds(began.elapsed()));
        lines.push((began.elapsed(), text));
    }

    wait_until("the plugin exits", TIMEOUT, || {
        match process.try_wait()? {
            Some(status) if !status.success() => {
                Err(format!("`{description}` ended with {status}").into())
            }
            status => Ok(status.is_some()),
        }
    })?;
    Ok(lines)
}
