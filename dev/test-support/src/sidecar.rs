//! Simulated member pods on loopback: `druid server` and `druid start-etcd` with a real etcd. The processes are killed
//! on drop.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::etcd::{Release, free_ports};
use crate::snapshotter::without_hourly_snapshots;
use crate::wait::until;

pub mod backed;

/// The members of one cluster and their shared files.
pub struct Pods {
    pub members: Vec<Pod>,
    pub mounted: Value,
    pub dir: TempDir,
}

pub struct Pod {
    pub name: String,
    pub release: Release,
    pub client: u16,
    pub peer: u16,
    pub sidecar: u16,
    pub wrapper: u16,
    pub home: PathBuf,
    pub binary: PathBuf,
    pub server_args: Vec<String>,
    pub etcd_args: Vec<String>,
    /// Whether the sidecar serves TLS.
    pub sidecar_tls: bool,
    /// Whether etcd serves its clients with TLS.
    pub client_tls: bool,
    pub service: String,
    /// `POD_NAMESPACE`.
    pub namespace: String,
    /// `KUBECONFIG`. If unset, the sidecar runs without an API server.
    pub kubeconfig: Option<PathBuf>,
    /// Additional environment variables for both processes.
    pub environment: Vec<(String, String)>,
    /// The directory of the backup store.
    pub store: PathBuf,
    /// The test's etcd authentication token.
    pub token: Option<String>,
    config: PathBuf,
    pub server: Option<Child>,
    pub etcd: Option<Child>,
}

/// A status and a body.
#[derive(Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    pub headers: String,
    pub body: String,
}

impl Pods {
    /// Prepares the members without starting them.
    pub fn new(release: Release, count: usize) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("druid-agent-")
            .tempdir()
            .unwrap();
        let ports = free_ports(count * 4);
        let members: Vec<Pod> = ports
            .chunks(4)
            .enumerate()
            .map(|(i, ports)| Pod::new(dir.path(), i, release, ports))
            .collect();
        let mut pods = Self {
            mounted: json!({}),
            members,
            dir,
        };
        pods.mount(count);
        pods
    }

    /// Writes a configuration for `count` members.
    pub fn mount(&mut self, count: usize) {
        let some = &self.members[..count];
        let by_member = |url: fn(&Pod) -> String| -> Value {
            let urls = some.iter().map(|it| (it.name.clone(), json!([url(it)])));
            Value::Object(urls.collect())
        };
        let founders: Vec<_> = some
            .iter()
            .map(|it| format!("{}={}", it.name, it.peer_url()))
            .collect();
        self.mounted = json!({
            "advertise-client-urls": by_member(Pod::client_url),
            "initial-advertise-peer-urls": by_member(Pod::peer_url),
            "initial-cluster": founders.join(","),
            "initial-cluster-state": "new",
            "initial-cluster-token": "etcd-cluster",
            "name": "etcd-config",
            "enable-grpc-gateway": false,
            "logger": "zap",
            "log-level": "info",
            "quota-backend-bytes": 8_589_934_592_u64,
            "next-cluster-version-compatible": true,
        });
        self.write_mounted();
        let urls: Vec<_> = some.iter().map(Pod::client_url).collect();
        for member in &mut self.members {
            member.service = urls.join(",");
        }
    }

    /// Writes each member's configuration with its own listeners and directory, because the members share a host.
    pub fn write_mounted(&self) {
        for member in &self.members {
            let mut file = self.mounted.clone();
            file["data-dir"] = json!(member.data_dir());
            file["listen-client-urls"] = json!(member.client_url());
            file["listen-peer-urls"] = json!(member.peer_url());
            fs::write(&member.config, file.to_string()).unwrap();
        }
    }
}

impl Pod {
    fn new(dir: &Path, index: usize, release: Release, ports: &[u16]) -> Self {
        let name = format!("a-{index}");
        let home = dir.join(&name);
        fs::create_dir_all(home.join("data")).unwrap();
        Self {
            release,
            client: ports[0],
            peer: ports[1],
            sidecar: ports[2],
            wrapper: ports[3],
            binary: release.path(),
            server_args: Vec::new(),
            etcd_args: Vec::new(),
            sidecar_tls: false,
            client_tls: false,
            service: String::new(),
            namespace: "ns".to_owned(),
            kubeconfig: None,
            environment: Vec::new(),
            store: home.join("bkp/etcd-main/v2"),
            token: None,
            config: home.join("mounted.yaml"),
            server: None,
            etcd: None,
            name,
            home,
        }
    }

    pub fn client_url(&self) -> String {
        let scheme = if self.client_tls { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.client)
    }

    pub fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.peer)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.home.join("data/new.etcd")
    }

    pub fn marker(&self) -> PathBuf {
        self.home.join("data/exit_code")
    }

    pub fn marked(&self) -> Option<String> {
        fs::read_to_string(self.marker()).ok()
    }

    pub fn log(&self, which: &str) -> String {
        fs::read_to_string(self.home.join(format!("{which}.log"))).unwrap_or_default()
    }

    fn command(&self, which: &str) -> Command {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home.join(format!("{which}.log")))
            .unwrap();
        let mut command = Command::new(crate::druid_binary());
        command
            .env("HOME", &self.home)
            .env("ETCD_CONF", &self.config)
            .env("POD_NAME", &self.name)
            .env("POD_NAMESPACE", &self.namespace)
            .env_remove("KUBECONFIG")
            .env_remove("KUBERNETES_SERVICE_HOST")
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        command
    }

    pub fn start_server(&mut self) {
        let mut command = self.command("server");
        if let Some(kubeconfig) = &self.kubeconfig {
            command.env("KUBECONFIG", kubeconfig);
        }
        command
            .arg("server")
            .arg(format!("--server-port={}", self.sidecar))
            .arg(format!("--service-endpoints={}", self.service))
            .arg(format!("--data-dir={}", self.data_dir().display()))
            .args([
                "--reelection-period=1s",
                "--insecure-transport=true",
                "--log-level=4",
            ])
            .args(&self.server_args);
        if !self
            .server_args
            .iter()
            .any(|arg| arg.starts_with("--endpoints"))
        {
            command.arg(format!("--endpoints={}", self.client_url()));
        }
        self.server = Some(without_hourly_snapshots(command).spawn().unwrap());
    }

    pub fn start_etcd(&mut self) {
        let mut command = self.command("etcd");
        command
            .arg("start-etcd")
            // Flags accept one or two dashes.
            .arg(format!(
                "-backup-restore-host-port=127.0.0.1:{}",
                self.sidecar
            ))
            .arg("--etcd-server-name=127.0.0.1")
            .arg(format!("--backup-restore-tls-enabled={}", self.sidecar_tls))
            .arg(format!("--etcd-client-port={}", self.client))
            .arg(format!("--etcd-wrapper-port={}", self.wrapper))
            .arg(format!("--exit-code-file={}", self.marker().display()))
            .env("ETCD_BINARY", &self.binary)
            .args(&self.etcd_args);
        self.etcd = Some(command.spawn().unwrap());
    }

    pub fn start(&mut self) {
        self.start_server();
        self.start_etcd();
    }

    pub fn await_ready(&self) {
        until(&format!("{} is ready", self.name), || self.is_ready());
    }

    pub fn is_ready(&self) -> bool {
        get(self.wrapper, "/readyz").is_some_and(|reply| reply.status == 200)
    }

    pub fn leads(&self) -> bool {
        get(self.sidecar, "/healthz").is_some_and(|reply| reply.status == 200)
    }

    pub fn ask(&self, path: &str) -> Reply {
        get(self.sidecar, path).unwrap()
    }

    /// Starts initialization, waits until it has finished, and returns `/initialization/status`.
    pub fn initialise(&self, mode: &str) -> String {
        until("the server listens", || {
            get(self.sidecar, "/healthz").is_some()
        });
        let start = self.ask(&format!("/initialization/start?mode={mode}"));
        assert_eq!((start.status, start.body.as_str()), (200, ""));
        let mut status = String::new();
        until("the initialisation is over", || {
            status = self.ask("/initialization/status").body;
            status != "Progress" && status != "New"
        });
        status
    }

    pub fn signal_etcd(&self, signal: Signal) {
        let pid = self.etcd.as_ref().unwrap().id();
        kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
    }

    pub fn etcd_ended(&mut self) -> ExitStatus {
        let etcd = self.etcd.as_mut().unwrap();
        let mut status = None;
        until("start-etcd has ended", || {
            status = etcd.try_wait().unwrap();
            status.is_some()
        });
        self.etcd = None;
        status.unwrap()
    }

    /// Returns etcd's PID from the log.
    pub fn etcd_pid(&self) -> i32 {
        let log = self.log("etcd");
        let line = log
            .lines()
            .rfind(|line| line.contains("etcd was started"))
            .unwrap();
        line.rsplit_once("pid=").unwrap().1.trim().parse().unwrap()
    }

    pub fn kill(&mut self) {
        // Kill the sidecar first, or it would upload a final delta snapshot when etcd exits.
        for child in [&mut self.server, &mut self.etcd] {
            if let Some(mut child) = child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            for which in ["server", "etcd"] {
                let log = self.log(which);
                let tail: Vec<_> = log.lines().rev().take(8).collect();
                eprintln!("--- {} of {} said last:", which, self.name);
                // Truncate etcd's long log lines.
                tail.iter()
                    .rev()
                    .for_each(|line| eprintln!("{}", line.chars().take(240).collect::<String>()));
            }
        }
    }
}

pub fn is_alive(pid: i32) -> bool {
    kill(Pid::from_raw(pid), None).is_ok()
}

pub fn get(port: u16, path: &str) -> Option<Reply> {
    send(port, "GET", path)
}

pub fn send(port: u16, method: &str, path: &str) -> Option<Reply> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream
        .set_read_timeout(Some(Duration::from_secs(30)))
        .ok()?;
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    )
    .ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let (headers, body) = text.split_once("\r\n\r\n")?;
    let status = headers.split(' ').nth(1)?.parse().ok()?;
    Some(Reply {
        status,
        headers: headers.to_ascii_lowercase(),
        body: body.to_owned(),
    })
}

/// Returns how long the condition takes to become true.
pub fn time(what: &str, so: impl FnMut() -> bool) -> Duration {
    let began = Instant::now();
    until(what, so);
    began.elapsed()
}
