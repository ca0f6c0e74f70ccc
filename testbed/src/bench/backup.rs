//! `cargo xtask bench backup`: measures the speed and memory usage of backup and restore.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use thiserror::Error;

use super::process::Process;
use xtask::command::{self, CommandError, Profile, build_druid};
use xtask::etcd;

/// Options of `cargo xtask bench backup`.
#[derive(clap::Args)]
pub(crate) struct Backup {
    /// Divide the data sizes by N for a quicker run
    #[arg(long, default_value_t = 1, value_name = "N")]
    divide: u64,
    /// Directory for the backup stores and databases. Requires about 3 GB
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Number of runs per measurement
    #[arg(long, default_value_t = 3, value_name = "N")]
    runs: usize,
}

#[derive(Debug, Error)]
pub(crate) enum BenchError {
    #[error("{what}: {source}")]
    Io {
        what: String,
        source: std::io::Error,
    },
    #[error("`{line}` failed; its output is above")]
    Failed { line: String },
    #[error("etcd did not start within 20 s")]
    NoEtcd,
    #[error("the sidecar took no full snapshot within 60 s")]
    NoFull,
    #[error("expected revision {revision} in the backup store, found {found:?}")]
    Dropped { revision: u64, found: Option<u64> },
    #[error("cannot parse the output of `druid verify`: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Etcd(#[from] etcd::EtcdError),
}

fn io(what: &str) -> impl FnOnce(std::io::Error) -> BenchError {
    let what = what.to_owned();
    move |source| BenchError::Io { what, source }
}

/// Write counts for the full snapshot, the delta snapshots and the large database. etcd-backup-restore was measured
/// with the same counts.
const BASE: u64 = 50_000;
const EVENTS: u64 = 188_168;
const LARGE: u64 = 300_000;
/// Puts per second while delta snapshots are captured.
const RATE: u64 = 8_000;
/// `--delta-snapshot-memory-limit`: 100 MiB.
const LIMIT: u64 = 100 << 20;

/// How long the sidecar idles before its memory is measured.
const IDLE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
struct Cost {
    took: Duration,
    peak_kib: u64,
}

struct Bench {
    druid: PathBuf,
    etcd: PathBuf,
    dir: PathBuf,
    divide: u64,
    runs: usize,
}

/// Runs the benchmarks and prints a Markdown table.
pub(crate) fn run(options: &Backup) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let scratch = match &options.dir {
        Some(dir) => tempfile::tempdir_in(dir),
        None => tempfile::tempdir(),
    }
    .map_err(io("temporary directory"))?;
    let [_, (_, etcd)] = etcd::workspace_binaries()?;
    let bench = Bench {
        druid: build_druid(Profile::Release)?,
        etcd,
        dir: scratch.path().to_owned(),
        divide: options.divide.max(1),
        runs: options.runs.max(1),
    };
    println!("| workload | measured | etcdbrctl |");
    println!("|---|---|---|");
    bench.restore_set()?;
    bench.large()?;
    bench.idle()?;
    Ok(ExitCode::SUCCESS)
}

impl Bench {
    /// Captures delta snapshots at a fixed write rate, then restores and compacts them.
    fn restore_set(&self) -> Result<(), BenchError> {
        let store = self.dir.join("set");
        let etcd = Etcd::start(&self.etcd, &self.dir.join("etcd-set"))?;
        self.bulk(&etcd, BASE, BASE, 0)?;
        self.druid(&["snapshot", "--once", "full"], &store, &etcd)?;
        let mut capture = self.snapshotter(&store, &etcd)?;
        let rate = self.bulk(&etcd, EVENTS, BASE, RATE)?;
        let memory = capture.memory();
        let ended = terminate(&mut capture)?;
        drop(etcd);
        let compressed = size(&store)?;
        self.holds(&store, 1 + BASE / self.divide + EVENTS / self.divide)?;
        row(
            "delta capture, limit 100 MiB",
            &format!(
                "{memory}; {rate}; flushed on SIGTERM in {:.1} s",
                ended.as_secs_f64()
            ),
            "519 MB",
        );
        let mut verify = Command::new(&self.druid);
        verify.arg("verify").arg(&store);
        let cost = measure(&mut verify)?;
        row("verify", &cost.words(), "-");
        let restored = self.median(|number| {
            let mut restore = Command::new(&self.druid);
            restore.arg("restore").arg(&store).arg("--data-dir");
            restore.arg(self.dir.join(format!("restored-{number}")));
            restore
        })?;
        row(
            &format!(
                "restore, {} k + {} k events, {} compressed",
                BASE / self.divide / 1000,
                EVENTS / self.divide / 1000,
                mb(compressed)
            ),
            &restored.words(),
            "33.6 s, 705 MB",
        );
        let compacted = self.median(|_| {
            let mut compact = Command::new(&self.druid);
            compact.arg("compact").arg(self.copy(&store));
            compact
        })?;
        row(
            "compact, including verification",
            &compacted.words(),
            "33.6 s and more",
        );
        Ok(())
    }

    /// One full snapshot of a large database.
    fn large(&self) -> Result<(), BenchError> {
        let etcd = Etcd::start(&self.etcd, &self.dir.join("etcd-large"))?;
        self.bulk(&etcd, LARGE, LARGE, 0)?;
        let database = fs::metadata(self.dir.join("etcd-large/member/snap/db"));
        let bytes = database.map_err(io("database"))?.len();
        let cost = self.median(|number| {
            let mut full = Command::new(&self.druid);
            full.args(["snapshot", "--once", "full", "--endpoints", &etcd.url]);
            full.arg(self.dir.join(format!("large-{number}")));
            full
        })?;
        let millis = u64::try_from(cost.took.as_millis())
            .unwrap_or(u64::MAX)
            .max(1);
        let rate = bytes / 1000 / millis;
        row(
            &format!("full snapshot, {} database", mb(bytes)),
            &format!(
                "{}, {rate} MB/s, {} compressed",
                cost.words(),
                mb(size(&self.dir.join("large-0"))?)
            ),
            "9.65 s, 36 MB/s, 82 MB",
        );
        Ok(())
    }

    /// Measures the sidecar of an idle member after its first full snapshot.
    fn idle(&self) -> Result<(), BenchError> {
        let etcd = Etcd::start(&self.etcd, &self.dir.join("etcd-idle"))?;
        self.bulk(&etcd, BASE, BASE, 0)?;
        let port = free_port().map_err(io("port"))?;
        let store = self.dir.join("idle/etcd-main");
        let mut server = Command::new(&self.druid);
        sidecar(&mut server, &self.dir, &etcd, port);
        let mut server = Process::start(server.stdout(Stdio::null()).stderr(Stdio::null()))?;
        let began = Instant::now();
        while !fs::read_dir(store.join("v2")).is_ok_and(|mut it| it.any(|it| is_full(&it))) {
            if began.elapsed() > Duration::from_mins(1) {
                return Err(BenchError::NoFull);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let alive = server.try_wait().map_err(io("druid server"))?.is_none();
        std::thread::sleep(IDLE);
        let resident = server.kib("VmRSS");
        if !alive || resident == 0 {
            let line = "druid server".to_owned();
            return Err(BenchError::Failed { line });
        }
        row(
            "idle sidecar after a full snapshot",
            &server.memory(),
            "62 MB",
        );
        Ok(())
    }

    /// Checks that the backup store restores to exactly `revision`.
    fn holds(&self, store: &Path, revision: u64) -> Result<(), BenchError> {
        let mut verify = Command::new(&self.druid);
        verify.args(["verify", "--output", "json"]).arg(store);
        let text: serde_json::Value = serde_json::from_str(&command::output(&mut verify)?)?;
        let found = text
            .pointer("/restore/revision")
            .and_then(serde_json::Value::as_u64);
        if found == Some(revision) {
            Ok(())
        } else {
            Err(BenchError::Dropped { revision, found })
        }
    }

    fn druid(&self, args: &[&str], store: &Path, etcd: &Etcd) -> Result<(), BenchError> {
        let mut druid = Command::new(&self.druid);
        druid.args(args).arg(store).args(["--endpoints", &etcd.url]);
        measure(&mut druid).map(drop)
    }

    fn snapshotter(&self, store: &Path, etcd: &Etcd) -> Result<Process, BenchError> {
        let mut capture = Command::new(&self.druid);
        capture
            .arg("snapshot")
            .arg(store)
            .args(["--endpoints", &etcd.url, "--delta-snapshot-period", "1h"])
            .arg(format!("--delta-snapshot-memory-limit={LIMIT}"))
            .args(["--schedule", "0 0 1 1 *", "--snapstore-temp-directory"])
            .arg(&self.dir)
            .stderr(Stdio::null());
        let child = Process::start(&mut capture)?;
        // Give the process time to list the store and open its watch.
        std::thread::sleep(Duration::from_secs(2));
        Ok(child)
    }

    /// Writes keys and returns the achieved rate.
    fn bulk(&self, etcd: &Etcd, puts: u64, keys: u64, rate: u64) -> Result<String, BenchError> {
        let mut bulk = Command::new(&self.druid);
        bulk.args(["bulk", "--endpoint", &etcd.url])
            .arg(format!("--puts={}", puts / self.divide))
            .arg(format!("--keys={}", (keys / self.divide).max(1)))
            .arg(format!("--rate={rate}"));
        let text = command::output(&mut bulk)?;
        let words = text.split(", ").nth(1).unwrap_or_default();
        Ok(words.replace("a second", "puts/s"))
    }

    /// Copies a store so that every run starts from the same state.
    fn copy(&self, store: &Path) -> PathBuf {
        let copy = self.dir.join("copy");
        let _ = fs::remove_dir_all(&copy);
        let into = copy.join("v2");
        let _ = fs::create_dir_all(&into);
        for file in fs::read_dir(store.join("v2"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let _ = fs::hard_link(file.path(), into.join(file.file_name()));
        }
        copy
    }

    /// Returns the median duration and the highest peak RSS of all runs.
    fn median(&self, make: impl Fn(usize) -> Command) -> Result<Cost, BenchError> {
        let mut costs = Vec::new();
        for number in 0..self.runs {
            costs.push(measure(&mut make(number))?);
        }
        costs.sort_by_key(|cost| cost.took);
        let peak_kib = costs.iter().map(|cost| cost.peak_kib).max().unwrap_or(0);
        let took = costs
            .get(costs.len() / 2)
            .map_or(Duration::ZERO, |cost| cost.took);
        Ok(Cost { took, peak_kib })
    }
}

impl Cost {
    fn words(&self) -> String {
        format!(
            "{:.2} s, {} peak RSS",
            self.took.as_secs_f64(),
            mib(self.peak_kib)
        )
    }
}

/// One member on free ports.
struct Etcd {
    _process: Process,
    url: String,
}

/// Configures `command` as a sidecar with the backup store `dir/idle`.
fn sidecar(command: &mut Command, dir: &Path, etcd: &Etcd, port: u16) {
    let flag = |name: &str, value: &Path| format!("--{name}={}", value.display());
    command
        .arg("server")
        .env("HOME", dir)
        .env("POD_NAME", "default")
        .env("POD_NAMESPACE", "default")
        .env_remove("KUBECONFIG")
        .arg(format!("--server-port={port}"))
        .arg(format!("--endpoints={}", etcd.url))
        .arg(format!("--service-endpoints={}", etcd.url))
        .args(["--insecure-transport=true", "--delta-snapshot-period=10s"])
        .args(["--storage-provider=Local", "--store-container=idle"])
        .arg("--store-prefix=etcd-main")
        .arg(flag("data-dir", &dir.join("etcd-idle")))
        .arg(flag("snapstore-temp-directory", &dir.join("deltas")));
}

impl Etcd {
    fn start(program: &Path, data: &Path) -> Result<Self, BenchError> {
        let client = free_port().map_err(io("port"))?;
        let peer = free_port().map_err(io("port"))?;
        let (url, peer) = (
            format!("http://127.0.0.1:{client}"),
            format!("http://127.0.0.1:{peer}"),
        );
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
            .args([
                "--unsafe-no-fsync",
                "--quota-backend-bytes=8589934592",
                "--log-level=error",
            ])
            .stderr(Stdio::null());
        let etcd = Self {
            _process: Process::start(&mut command)?,
            url,
        };
        let began = Instant::now();
        while std::net::TcpStream::connect(("127.0.0.1", client)).is_err() {
            if began.elapsed() > Duration::from_secs(20) {
                return Err(BenchError::NoEtcd);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(etcd)
    }
}

fn free_port() -> std::io::Result<u16> {
    crate::cluster::ports::free().map(|[port]| port)
}

fn is_full(entry: &std::io::Result<fs::DirEntry>) -> bool {
    let name = entry.as_ref().map(fs::DirEntry::file_name);
    name.is_ok_and(|it| it.to_string_lossy().starts_with("Full-"))
}

/// Runs a command to completion and samples its peak RSS.
fn measure(command: &mut Command) -> Result<Cost, BenchError> {
    let line = command::line(command);
    let began = Instant::now();
    let mut child = Process::start(command.stdout(Stdio::null()))?;
    let mut peak_kib = 0;
    loop {
        peak_kib = peak_kib.max(child.kib("VmHWM"));
        if let Some(status) = child.try_wait().map_err(io(&line))? {
            let took = began.elapsed();
            return if status.success() {
                Ok(Cost { took, peak_kib })
            } else {
                Err(BenchError::Failed { line })
            };
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Sends SIGTERM and returns the shutdown time.
fn terminate(process: &mut Process) -> Result<Duration, BenchError> {
    let began = Instant::now();
    let status = process.terminate().map_err(io("druid snapshot"))?;
    if status.success() {
        Ok(began.elapsed())
    } else {
        let line = "druid snapshot".to_owned();
        Err(BenchError::Failed { line })
    }
}

/// Returns the size of a store in bytes.
fn size(store: &Path) -> Result<u64, BenchError> {
    let mut bytes = 0;
    for file in fs::read_dir(store.join("v2")).map_err(io("store"))? {
        bytes += file
            .and_then(|file| file.metadata())
            .map_err(io("store"))?
            .len();
    }
    Ok(bytes)
}

fn row(work: &str, measured: &str, other: &str) {
    println!("| {work} | {measured} | {other} |");
}

fn mib(kib: u64) -> String {
    format!("{} MiB", kib / 1024)
}

fn mb(bytes: u64) -> String {
    format!("{} MB", bytes / 1_000_000)
}
