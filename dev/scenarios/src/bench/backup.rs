//! `cargo xtask bench backup`: measures the speed and memory usage of backup and restore.
//!
//! [`peers`] compares snapshots and restores with etcdctl, and [`sidecar`] measures the sidecar's other work.
//! [`churn`] and [`long_chain`] measure stores with a long history.

mod churn;
mod long_chain;
mod peers;
mod sidecar;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use super::data::Data;
use super::etcd::{Etcd, build_tools};
use super::measure::wait_until;
use super::process::Process;
use super::{DruidArg, Result};
use xtask::command;

/// Options of `cargo xtask bench backup`.
#[derive(clap::Args)]
pub(crate) struct Backup {
    /// Database sizes for the comparison with etcdctl, in MiB
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1024,8192",
        value_name = "N,..."
    )]
    mib: Vec<u64>,
    /// Contents of those databases
    #[arg(long, value_delimiter = ',', default_value = "json,half-encrypted")]
    data: Vec<Data>,
    /// Compare only the unencrypted Local store with etcdctl, and run no queries
    #[arg(long)]
    local_only: bool,
    /// Run only the comparison with etcdctl
    #[arg(long)]
    peers_only: bool,
    /// Run only the day of churn and the long chains of deltas
    #[arg(long, conflicts_with = "peers_only")]
    history_only: bool,
    /// Divide the data sizes by N for a quicker run
    #[arg(long, default_value_t = 1, value_name = "N")]
    divide: u64,
    /// Directory for the backup stores and databases. Requires six times the largest database
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Number of runs per measurement
    #[arg(long, default_value_t = 3, value_name = "N")]
    runs: usize,
    #[command(flatten)]
    druid: DruidArg,
}

struct Bench {
    druid: PathBuf,
    etcd: PathBuf,
    dir: PathBuf,
    divide: u64,
    runs: usize,
    local_only: bool,
}

/// Runs the benchmarks and prints Markdown tables.
pub(crate) fn run(options: &Backup) -> Result<ExitCode> {
    let parent = options.dir.clone().unwrap_or_else(std::env::temp_dir);
    let [_, (_, etcd)] = xtask::etcd::workspace_binaries()?;
    let druid = options.druid.program()?;
    build_tools()?;

    let in_new_directory = |work: &dyn Fn(&Bench) -> Result<()>| {
        let scratch = tempfile::tempdir_in(&parent).map_err(|error| {
            format!("cannot create a directory in {}: {error}", parent.display())
        })?;
        work(&Bench {
            druid: druid.clone(),
            etcd: etcd.clone(),
            dir: std::path::absolute(scratch.path())?,
            divide: options.divide.max(1),
            runs: options.runs.max(1),
            local_only: options.local_only,
        })
    };
    if !options.history_only {
        for mib in &options.mib {
            for &data in &options.data {
                in_new_directory(&|bench| peers::run(bench, data, (mib << 20) / bench.divide))?;
            }
        }
    }
    if !options.peers_only && !options.history_only {
        in_new_directory(&sidecar::run)?;
    }
    if !options.peers_only {
        in_new_directory(&churn::run)?;
        in_new_directory(&long_chain::run)?;
    }
    Ok(ExitCode::SUCCESS)
}

impl Bench {
    fn druid(&self, subcommand: &str) -> Command {
        let mut druid = Command::new(&self.druid);
        druid.arg(subcommand);
        druid
    }

    /// Returns the command that stores one full snapshot. The caller appends the store.
    fn full_snapshot(&self, etcd: &Etcd) -> Command {
        let mut snapshot = self.druid("snapshot");
        snapshot.args(["--once=full", "--endpoints", &etcd.url]);
        snapshot
    }

    /// Starts capturing delta snapshots, with a memory limit of 100 MiB.
    fn capture(&self, store: &Path, etcd: &Etcd, period: &str) -> Result<Process> {
        let mut capture = self.druid("snapshot");
        capture
            .arg(store)
            .args(["--endpoints", &etcd.url, "--delta-snapshot-period", period])
            .arg(format!("--delta-snapshot-memory-limit={}", 100 << 20))
            .args(["--schedule", "0 0 1 1 *", "--snapstore-temp-directory"])
            .arg(&self.dir)
            .stderr(Stdio::null());
        Ok(Process::start(&mut capture)?)
    }

    /// Returns the command that compacts a store. Compaction adds a snapshot, so it works on a copy in an empty directory.
    fn compact_copy(&self, store: &Path, copy: &Path) -> Result<Command> {
        fs::create_dir(copy.join("v2"))?;
        for file in snapshots(store) {
            fs::hard_link(file.path(), copy.join("v2").join(file.file_name()))?;
        }

        let mut compact = self.druid("compact");
        compact.arg(copy);
        Ok(compact)
    }

    /// Runs `druid bulk` and returns its summary.
    fn bulk(&self, etcd: &Etcd, flags: &[String]) -> Result<String> {
        let mut bulk = self.druid("bulk");
        Ok(command::output(
            bulk.args(["--endpoint", &etcd.url]).args(flags),
        )?)
    }
}

/// Returns the snapshot files of a Local store.
fn snapshots(store: &Path) -> Vec<fs::DirEntry> {
    let files = fs::read_dir(store.join("v2"))
        .into_iter()
        .flatten()
        .flatten();
    files
        .filter(|it| !it.file_name().to_string_lossy().starts_with('.'))
        .collect()
}

/// Waits until a running capture has stored etcd's current revision, and returns that revision.
fn await_stored(store: &Path, etcd: &Etcd) -> Result<u64> {
    let revision = etcd.status()?.revision;
    let is_stored = || Ok(count_names(store, &format!("-{revision:08}-")) > 0);

    wait_until("the writes are stored", Duration::from_mins(10), is_stored)?;
    Ok(revision)
}

fn count_names(store: &Path, part: &str) -> usize {
    snapshots(store)
        .iter()
        .filter(|file| file.file_name().to_string_lossy().contains(part))
        .count()
}

/// Returns the size of a Local store in bytes.
fn size(store: &Path) -> Result<u64> {
    let sizes = snapshots(store)
        .into_iter()
        .map(|it| Ok(it.metadata()?.len()));
    sizes.sum()
}

fn mb(bytes: u64) -> String {
    format!("{} MB", bytes / 1_000_000)
}
