//! Runs `druid snapshot` against a real etcd.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::etcd::{Cluster, Release};
use crate::etcd_gateway as gateway;
use crate::wait::until;
use crate::workdir::{Workdir, druid, succeed, value};

/// One member with some data, and a directory for a backup store.
pub struct Live {
    pub etcd: Cluster,
    pub workdir: Workdir,
}

impl Live {
    pub fn start(release: Release) -> Self {
        let live = Self {
            etcd: Cluster::start(&[release]),
            workdir: Workdir::new(),
        };
        live.write(300);
        live
    }

    /// Writes this many KiB of poorly compressible values. Returns the revision.
    pub fn write(&self, kibibytes: i64) -> i64 {
        let url = self.url();
        let write = |n| gateway::put(url, &format!("k{n}"), STANDARD.encode(value(n)).as_bytes());
        (0..kibibytes).map(write).max().unwrap()
    }

    pub fn url(&self) -> &str {
        &self.etcd.nodes[0].client_url
    }

    pub fn store(&self) -> PathBuf {
        self.workdir.path("store")
    }

    pub fn snapshot(&self, more: &[&str]) -> Command {
        let store = self.workdir.text("store");
        let mut command = druid(&["snapshot", &store, "--endpoints", self.url()]);
        command.args(more);
        without_hourly_snapshots(command)
    }

    /// Takes one snapshot with `--once`, and asserts that it succeeds.
    pub fn once(&self, kind: &str) {
        succeed(&mut self.snapshot(&["--once", kind]));
    }

    /// Starts the snapshotter, and waits until it handles termination signals.
    pub fn running(&self, more: &[&str]) -> Running {
        let log = self.workdir.path("log");
        let mut command = self.snapshot(more);
        command.stderr(File::create(&log).unwrap());
        let running = Running {
            child: command.spawn().unwrap(),
            log,
        };
        until("it takes snapshots", || {
            running.log().contains("snapshotter started")
        });
        running
    }
}

/// Replaces the default schedule of `druid snapshot` or `druid server`, which adds a full snapshot to each test that runs
/// across a full hour.
pub fn without_hourly_snapshots(mut command: Command) -> Command {
    // `--once full` warns about a schedule.
    let needs_no_schedule = command.get_args().any(|argument| {
        let argument = argument.to_string_lossy();
        argument.starts_with("--schedule") || matches!(&*argument, "full" | "--once=full")
    });

    if !needs_no_schedule {
        command.arg("--schedule=0 0 1 1 *");
    }
    command
}

/// Restores a backup store, and starts a member on the result. The revision is not bumped, so that the history can be
/// compared.
pub fn restored(store: &Path, release: Release) -> Cluster {
    restored_by(druid(&["restore", store.to_str().unwrap()]), release)
}

/// Like [`restored`], with a prepared restore command.
pub fn restored_by(mut restore: Command, release: Release) -> Cluster {
    let is_bump = |argument: &OsStr| argument.to_string_lossy().starts_with("--bump-revision");
    if !restore.get_args().any(is_bump) {
        restore.arg("--bump-revision=0");
    }
    restored_with_defaults(restore, release)
}

/// Adds only the member's identity to the command, and starts that member.
pub fn restored_with_defaults(mut restore: Command, release: Release) -> Cluster {
    let mut cluster = Cluster::prepare(&[release], "http", &[]);
    let (initial, token) = (cluster.initial(), cluster.token().to_owned());
    let node = &cluster.nodes[0];
    restore
        .args(["--name", &node.name, "--initial-cluster", &initial])
        .args(["--initial-advertise-peer-urls", &node.peer_url])
        .args(["--initial-cluster-token", &token, "--data-dir"])
        .arg(&node.data);
    succeed(&mut restore);
    cluster.spawn_all();
    cluster.await_health();
    cluster
}

/// Asserts that both clusters have the same keys, revisions and hash.
pub fn assert_same(one: &Cluster, other: &Cluster, revision: i64) {
    let [one, other] = [one, other].map(|it| &it.nodes[0]);
    let keys = gateway::everything(&one.client_url);
    assert!(!keys.is_empty() && keys == gateway::everything(&other.client_url));
    let hash = gateway::hash_kv(&one.peer_url, revision);
    assert_eq!(hash, gateway::hash_kv(&other.peer_url, revision));
}

/// A long-running `druid snapshot` process, killed on drop.
pub struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Terminates the process gracefully, and waits until it exits.
    pub fn stop(self) {
        self.stop_with(0);
    }

    /// Like [`Self::stop`], with the expected exit code. Returns the log.
    pub fn stop_with(mut self, code: i32) -> String {
        let pid = Pid::from_raw(self.child.id().try_into().unwrap());
        kill(pid, Signal::SIGTERM).unwrap();
        // A failing upload is retried for a minute.
        let deadline = Instant::now() + Duration::from_secs(if code == 0 { 20 } else { 80 });
        while self.child.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "still running: {}", self.log());
            std::thread::sleep(Duration::from_millis(30));
        }
        assert_eq!(
            self.child.wait().unwrap().code(),
            Some(code),
            "{}",
            self.log()
        );
        self.log()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
