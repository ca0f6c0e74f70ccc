//! Real etcd processes on loopback, killed on drop.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::wait::until;

/// Changes one byte of a value in a member's database, as a faulty disk would. A running etcd maps the file, so it sees
/// the change too.
pub fn alter_database(data_dir: &Path, value: &str) {
    let path = data_dir.join("member/snap/db");
    let offsets = || {
        let bytes = std::fs::read(&path).unwrap();
        let found = (0_u64..)
            .zip(bytes.windows(value.len()))
            .filter(|(_, it)| *it == value.as_bytes());
        found.map(|(offset, _)| offset).collect::<Vec<_>>()
    };
    until("the value is in the database", || !offsets().is_empty());
    let file = File::options().write(true).open(&path).unwrap();
    // An open transaction can write its own copy of the page afterwards.
    until("every copy is altered", || {
        for offset in offsets() {
            file.write_all_at(b"#", offset).unwrap();
        }
        std::thread::sleep(Duration::from_millis(200));
        offsets().is_empty()
    });
}

/// Returns how often a member has computed `HashKV` itself, according to its metrics.
pub fn hashes_in_etcd(metrics: &str) -> u64 {
    let mut lines = metrics.lines();
    let count = lines.find_map(|it| it.strip_prefix("etcd_mvcc_hash_rev_duration_seconds_count "));
    count.unwrap().parse().unwrap()
}

/// Asserts that machine-readable fields exist. Each is a JSON pointer without the leading slash.
#[track_caller]
pub fn keeps(report: &serde_json::Value, fields: &str) {
    for field in fields.split_whitespace() {
        let found = report.pointer(&format!("/{field}"));
        assert!(found.is_some(), "{field} is gone: {report}");
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    V3_4_34,
    V3_5_27,
    V3_5_34,
    V3_6_15,
    V3_7_2,
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    token: String,
    dir: TempDir,
}

pub struct Node {
    pub name: String,
    pub release: Release,
    pub client_url: String,
    pub peer_url: String,
    pub data: PathBuf,
    pub extra: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
}

impl Release {
    pub fn path(self) -> PathBuf {
        match self {
            Self::V3_4_34 => etcd34::etcd_bin_path().unwrap().into(),
            Self::V3_5_27 => etcd35::etcd_bin_path().unwrap().into(),
            Self::V3_5_34 => testbed::etcd::path("3.5.34").unwrap(),
            Self::V3_6_15 => testbed::etcd::path("3.6.15").unwrap(),
            Self::V3_7_2 => testbed::etcd::path("3.7.2").unwrap(),
        }
    }
}

impl Cluster {
    /// Bootstraps members `m0`, `m1`, ... on these versions, and waits for them.
    pub fn start(releases: &[Release]) -> Self {
        Self::start_with(releases, "http", &[])
    }

    pub fn start_with(releases: &[Release], scheme: &str, extra: &[String]) -> Self {
        let mut cluster = Self::prepare(releases, scheme, extra);
        cluster.spawn_all();
        if scheme == "http" {
            cluster.await_health();
        } else {
            cluster.nodes.iter().for_each(Node::await_port);
        }
        cluster
    }

    /// Starts every member that was prepared or stopped.
    pub fn spawn_all(&mut self) {
        let initial = self.initial();
        for node in &mut self.nodes {
            node.begin(&initial, "new", &self.token);
        }
    }

    /// Members that are not started yet.
    pub fn prepare(releases: &[Release], scheme: &str, extra: &[String]) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("druid-preflight-")
            .tempdir()
            .unwrap();
        let ports = free_ports(releases.len() * 2);
        let nodes = releases
            .iter()
            .enumerate()
            .map(|(i, release)| Node {
                name: format!("m{i}"),
                release: *release,
                client_url: format!("{scheme}://127.0.0.1:{}", ports[2 * i]),
                peer_url: format!("http://127.0.0.1:{}", ports[2 * i + 1]),
                data: dir.path().join(format!("m{i}")),
                extra: extra.to_vec(),
                log: dir.path().join(format!("m{i}.log")),
                child: None,
            })
            .collect();
        Self {
            nodes,
            token: format!("t{}", ports[0]),
            dir,
        }
    }

    pub fn endpoints(&self) -> String {
        let urls: Vec<_> = self.nodes.iter().map(|n| n.client_url.clone()).collect();
        urls.join(",")
    }

    /// Starts a [`Self::spare`] member whose peer URL was registered with `MemberAdd`.
    pub fn join(&mut self, mut spare: Node) {
        let mut initial = self.initial();
        initial = format!("{initial},{}={}", spare.name, spare.peer_url);
        spare.begin(&initial, "existing", &self.token);
        spare.await_port();
        self.nodes.push(spare);
    }

    /// A member that is not started yet.
    pub fn spare(&self, release: Release) -> Node {
        let ports = free_ports(2);
        let name = format!("m{}", self.nodes.len());
        Node {
            release,
            client_url: format!("http://127.0.0.1:{}", ports[0]),
            peer_url: format!("http://127.0.0.1:{}", ports[1]),
            data: self.dir.path().join(&name),
            extra: Vec::new(),
            log: self.dir.path().join(format!("{name}.log")),
            child: None,
            name,
        }
    }

    /// Restarts a stopped member on the given version.
    pub fn restart(&mut self, index: usize, release: Release) {
        let (initial, token) = (self.initial(), self.token.clone());
        let node = &mut self.nodes[index];
        node.release = release;
        node.begin(&initial, "existing", &token);
        node.await_health();
    }

    pub fn await_health(&self) {
        self.nodes.iter().for_each(Node::await_health);
    }

    /// Waits until every member reports this cluster version. The leader updates it every 4 s.
    pub fn await_cluster_version(&self, minor: &str) {
        let wanted = format!("\"etcdcluster\":\"{minor}.0\"");
        for node in &self.nodes {
            until(&format!("{} says {wanted}", node.name), || {
                http_get(&node.client_url, "/version").is_some_and(|body| body.contains(&wanted))
            });
        }
    }

    /// `--initial-cluster-token`.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// `--initial-cluster`.
    pub fn initial(&self) -> String {
        let pairs: Vec<_> = self
            .nodes
            .iter()
            .map(|n| format!("{}={}", n.name, n.peer_url))
            .collect();
        pairs.join(",")
    }
}

impl Node {
    /// Starts the member without waiting for it. Kills its previous process, if that is still running.
    pub fn begin(&mut self, initial: &str, state: &str, token: &str) {
        self.kill();
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .unwrap();
        let mut command = Command::new(self.release.path());
        command
            .args(["--name", &self.name])
            .arg("--data-dir")
            .arg(&self.data)
            .args(["--listen-client-urls", &self.client_url])
            .args(["--advertise-client-urls", &self.client_url])
            .args(["--listen-peer-urls", &self.peer_url])
            .args(["--initial-advertise-peer-urls", &self.peer_url])
            .args(["--initial-cluster", initial])
            .args(["--initial-cluster-state", state])
            .args(["--initial-cluster-token", token])
            .args(["--heartbeat-interval=50", "--election-timeout=500"])
            .args(["--logger=zap", "--log-level=warn"])
            .args(&self.extra)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    /// Sends a signal. After SIGSTOP, waits until the process has stopped.
    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().unwrap();
        let pid = Pid::from_raw(child.id().try_into().unwrap());
        kill(pid, signal).unwrap();
        if signal == Signal::SIGSTOP {
            waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        }
    }

    pub fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        self.await_end();
        self.child = None;
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub fn has_exited(&mut self) -> bool {
        self.child
            .as_mut()
            .is_none_or(|child| child.try_wait().unwrap().is_some())
    }

    /// Waits until the process exits.
    pub fn await_end(&mut self) {
        let child = self.child.as_mut().unwrap();
        until("it ends", || child.try_wait().unwrap().is_some());
    }

    pub fn await_health(&self) {
        until(&format!("{} is healthy", self.name), || {
            http_get(&self.client_url, "/health").is_some_and(|body| body.contains("\"true\""))
        });
    }

    fn await_port(&self) {
        let address = self.client_url.split_once("://").unwrap().1;
        until(&format!("{} listens", self.name), || {
            TcpStream::connect(address).is_ok()
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            let tail: Vec<_> = log.lines().rev().take(5).collect();
            eprintln!("--- {} said last:", self.name);
            tail.iter().rev().for_each(|line| eprintln!("{line}"));
        }
    }
}

/// Returns unused ports.
pub fn free_ports(count: usize) -> Vec<u16> {
    (0..count)
        .flat_map(|_| testbed::cluster::ports::free::<1>().unwrap())
        .collect()
}

pub fn http_get(url: &str, path: &str) -> Option<String> {
    let address = url.split_once("://")?.1;
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    Some(text)
}
