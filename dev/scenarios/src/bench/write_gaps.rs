//! `cargo xtask bench write-gaps`: measures how the background work of a sidecar delays the writes to its member.
//!
//! The cluster has one member, so no peer hides a delay. Its data, the temporary files and the Local store share one disk.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use druid_etcd::Client;
use serde_json::Value;
use testbed::cluster::ports;
use tokio::runtime::Runtime;
use xtask::command;

use super::cpu_limit::CpuLimit;
use super::data::{Data, restored_member};
use super::etcd::{Etcd, build_tools};
use super::measure::{Cost, seconds, wait_until};
use super::{DruidArg, Result};

/// The pause between an acknowledgment and the next write.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);
const ETCD_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(10);

/// Options of `cargo xtask bench write-gaps`.
#[derive(clap::Args)]
pub(crate) struct WriteGaps {
    /// Size of the database
    #[arg(long, default_value_t = 2048, value_name = "N")]
    mib: u64,
    /// Content of the database
    #[arg(long, default_value = "half-encrypted")]
    data: Data,
    /// CPU limit of the sidecar. Requires root
    #[arg(long, value_name = "N")]
    millicores: Option<u64>,
    #[command(flatten)]
    druid: DruidArg,
}

struct Writer {
    runtime: Runtime,
    client: Client,
}

pub(crate) fn run(options: &WriteGaps) -> Result<ExitCode> {
    let limit = options.millicores.map(CpuLimit::new).transpose()?;
    let druid = options.druid.program()?;
    build_tools()?;
    let store = options.data.backup(&druid, options.mib)?;

    let home = tempfile::tempdir()?;
    let data_dir = home.path().join("data");
    let etcd = restored_member(&druid, &store, &data_dir)?;
    let writer = Writer::new(&etcd)?;

    println!("| Work | Duration | Longest write gap | 99th percentile |\n|---|--:|--:|--:|");
    measure_peers(&writer, &etcd, home.path())?;

    let [port] = ports::free()?;
    let sidecar = etcd.start_sidecar(&druid, &data_dir, home.path(), port)?;
    wait_until(
        "the sidecar has stored a full snapshot",
        FIRST_SNAPSHOT_TIMEOUT,
        || {
            std::thread::sleep(Duration::from_secs(1));
            Ok(call(port, "snapshot/latest", "/fullSnapshot/snapName").is_ok())
        },
    )?;

    if let Some(limit) = &limit {
        limit.apply_to(&sidecar)?;
    }
    measure_sidecar(&writer, port)?;
    println!("\nSidecar: {}", sidecar.memory());
    Ok(ExitCode::SUCCESS)
}

fn measure_peers(writer: &Writer, etcd: &Etcd, directory: &Path) -> Result<()> {
    writer.during("None", || {
        std::thread::sleep(Duration::from_secs(10));
        Ok(())
    })?;

    let file = directory.join("snapshot.db");
    writer.during("`etcdctl snapshot save`", || {
        Cost::of(etcd.etcdctl().args(["snapshot", "save"]).arg(&file))
    })?;
    std::fs::remove_file(file)?;

    writer.during("`etcdctl endpoint hashkv`", || {
        Cost::of(
            etcd.etcdctl()
                .args(["endpoint", "hashkv", "--command-timeout=10m"]),
        )
    })?;
    Ok(())
}

fn measure_sidecar(writer: &Writer, port: u16) -> Result<()> {
    let name = writer.during("Full snapshot", || call(port, "snapshot/full", "/snapName"))?;
    let verify = format!("snapshot/verify?name={}", name.as_str().unwrap_or_default());
    writer.during("Verification", || call(port, &verify, "/sha256"))?;

    let member = writer
        .runtime
        .block_on(writer.client.status(ETCD_TIMEOUT))?
        .id;
    let hash = format!("member/hash?member={member}&revision=0");
    writer.during("Hash", || call(port, &hash, "/Ok"))?;

    let verdict = writer.during("Restore test", || call(port, "backup/verify", "/verdict"))?;
    if verdict != "Verified" {
        return Err(format!("the verdict of the restore test is {verdict}").into());
    }
    Ok(())
}

/// Calls a route of the sidecar, and returns the field of the response at a JSON pointer.
fn call(port: u16, route: &str, pointer: &str) -> Result<Value> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--max-time", "3600"])
        .arg(format!("http://127.0.0.1:{port}/{route}"));
    let text = command::output(&mut curl)?;

    let response: Value = serde_json::from_str(&text).unwrap_or_default();
    let field = response.pointer(pointer).cloned();
    field.ok_or_else(|| format!("unexpected response from /{route}: {text}").into())
}

impl Writer {
    fn new(etcd: &Etcd) -> Result<Self> {
        let runtime = Runtime::new()?;
        let endpoint = etcd.url.parse()?;
        let client = runtime.block_on(async { Client::new(endpoint, None) })?;
        Ok(Self { runtime, client })
    }

    /// Writes until `work` ends, and prints the gaps between the acknowledgments.
    fn during<T: Send>(&self, name: &str, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        rustix::fs::sync();

        std::thread::scope(|scope| {
            let worker = scope.spawn(|| work().map_err(|error| error.to_string()));
            let mut gaps = vec![self.write()?];
            while !worker.is_finished() {
                gaps.push(self.write()?);
            }
            let result = worker.join().map_err(|_| "the measured work panicked")??;

            gaps.sort_unstable();
            println!(
                "| {name} | {} | {} ms | {} ms |",
                seconds(gaps.iter().sum()),
                gaps[gaps.len() - 1].as_millis(),
                gaps[gaps.len() * 99 / 100].as_millis(),
            );
            Ok(result)
        })
    }

    /// Returns the duration of a pause and a write.
    fn write(&self) -> Result<Duration> {
        let began = Instant::now();
        std::thread::sleep(WRITE_INTERVAL);

        let put = self
            .client
            .put(b"/write-gaps", &[b'v'; 256], None, ETCD_TIMEOUT);
        self.runtime.block_on(put)?;
        Ok(began.elapsed())
    }
}
