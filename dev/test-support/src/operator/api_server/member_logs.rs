//! Finds leadership transfers in the logs of the etcd containers.
//!
//! A transfer takes milliseconds. Polling the members that often would add load, and could not distinguish a transfer
//! from an election after a timeout.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::Timestamp;
use tokio::runtime::Runtime;

use crate::operator::namespace::Namespace;

/// Shorter than the life of any etcd container.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// The leader abandons a transfer after the election timeout.
const MAX_TRANSFER_TIME: Duration = Duration::from_secs(1);

/// The leadership changes of a period.
#[derive(Default)]
pub(super) struct Leadership {
    transfer_starts: Vec<Timestamp>,
    /// When a member became the leader, with or without a transfer.
    pub(super) elections: Vec<Timestamp>,
}

pub(super) struct Transfer {
    pub(super) started: Timestamp,
    pub(super) ended: Timestamp,
}

impl Leadership {
    /// Reads a line in the CRI log format. Its timestamp is used because etcd 3.4 logs only whole seconds for raft.
    fn observe(&mut self, line: &str) {
        let events = if line.contains("starts to transfer leadership") {
            &mut self.transfer_starts
        } else if line.contains("became leader at term") {
            &mut self.elections
        } else {
            return;
        };
        let (timestamp, _) = line.split_once(' ').unwrap();
        events.push(timestamp.parse().unwrap());
    }

    pub(super) fn transfers(&self) -> Vec<Transfer> {
        self.transfer_starts
            .iter()
            .map(|started| self.transfer_from(*started))
            .collect()
    }

    fn transfer_from(&self, started: Timestamp) -> Transfer {
        let earliest = started - timestamp_tolerance();
        let later_elections = self.elections.iter().copied().filter(|at| *at >= earliest);
        let ended = later_elections.fold(started + MAX_TRANSFER_TIME, Timestamp::min);
        Transfer {
            started,
            ended: ended.max(started),
        }
    }
}

impl Transfer {
    pub(super) fn overlaps(&self, started: Timestamp, ended: Timestamp) -> bool {
        let tolerance = timestamp_tolerance();
        started <= self.ended + tolerance && ended >= self.started - tolerance
    }
}

/// containerd adds the timestamp when it reads a line, and the followers learn of a new leader after it has logged.
fn timestamp_tolerance() -> Duration {
    if std::env::var_os(testbed::CROWDED).is_some() {
        Duration::from_secs(1)
    } else {
        Duration::from_millis(20)
    }
}

pub(super) struct MemberLogs {
    files: Arc<Mutex<LogFiles>>,
}

impl MemberLogs {
    /// Follows the logs from their current end.
    pub(super) fn follow(runtime: &Runtime, ns: &Namespace, etcd: &str) -> Self {
        let files = Arc::new(Mutex::new(LogFiles {
            directories: ns.operator.cluster.pod_log_directories(),
            pod_prefix: format!("{}_{etcd}-", ns.name),
            by_inode: BTreeMap::new(),
        }));
        runtime.spawn(scan(Arc::clone(&files)));

        let log = Self { files };
        let past = log.end_period();
        assert!(
            !past.elections.is_empty(),
            "no member of {etcd} has logged an election"
        );
        log
    }

    /// Returns the changes that were logged since the previous call.
    pub(super) fn end_period(&self) -> Leadership {
        let mut files = self.files.lock().unwrap();
        files.open_new();

        let mut leadership = Leadership::default();
        for file in files.by_inode.values() {
            for line in BufReader::new(file).split(b'\n') {
                leadership.observe(&String::from_utf8_lossy(&line.unwrap()));
            }
        }
        leadership
    }
}

async fn scan(files: Arc<Mutex<LogFiles>>) {
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        files.lock().unwrap().open_new();
    }
}

/// The files `NAMESPACE_POD_UID/etcd/RESTART.log`. They are kept open, because the kubelet rotates and deletes them.
struct LogFiles {
    directories: Vec<PathBuf>,
    pod_prefix: String,
    by_inode: BTreeMap<u64, File>,
}

impl LogFiles {
    fn open_new(&mut self) {
        let pods = self.directories.iter().flat_map(|it| entries(it));
        let logs = pods
            .filter(|pod| {
                pod.file_name()
                    .to_string_lossy()
                    .starts_with(&self.pod_prefix)
            })
            .flat_map(|pod| entries(&pod.path().join("etcd")));

        for file in logs.filter_map(|log| File::open(log.path()).ok()) {
            let inode = file.metadata().unwrap().ino();
            self.by_inode.entry(inode).or_insert(file);
        }
    }
}

/// Ignores errors, because a pod's directory can disappear at any time.
fn entries(directory: &Path) -> impl Iterator<Item = std::fs::DirEntry> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten()
}
