//! Tests of the load generator, and the etcd cluster that they run on.

mod timing;

use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tempfile::TempDir;

use super::*;
use test_support::etcd::free_ports;
use test_support::wait::until_async;

static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

const SECOND: Duration = Duration::from_secs(1);

/// A test cluster that starts on 3.4.34 and is removed on drop.
struct Cluster {
    /// Serializes the tests, because two CPUs can run only one cluster at a time.
    _turn: tokio::sync::MutexGuard<'static, ()>,
    children: Vec<Option<Child>>,
    arguments: Vec<Vec<String>>,
    clients: Vec<Client>,
    data: TempDir,
}

impl Cluster {
    async fn start(size: usize) -> Self {
        let turn = TURN.lock().await;
        let data = TempDir::new().unwrap();
        let urls: Vec<String> = free_ports(2 * size)
            .iter()
            .map(|port| format!("http://127.0.0.1:{port}"))
            .collect();
        let (client_urls, peer_urls) = urls.split_at(size);
        let initial: Vec<_> = (0..size)
            .map(|at| format!("m{at}={}", peer_urls[at]))
            .collect();
        let arguments = |at: usize| {
            let flag = |name: &str, value: &str| format!("--{name}={value}");
            let dir = data.path().join(at.to_string());
            vec![
                flag("name", &format!("m{at}")),
                flag("data-dir", dir.to_str().unwrap()),
                flag("listen-client-urls", &client_urls[at]),
                flag("advertise-client-urls", &client_urls[at]),
                flag("listen-peer-urls", &peer_urls[at]),
                flag("initial-advertise-peer-urls", &peer_urls[at]),
                flag("initial-cluster", &initial.join(",")),
                flag("logger", "zap"),
                flag("pre-vote", "true"),
            ]
        };
        let client = |url: &String| Client::new(url.parse().unwrap(), None).unwrap();
        let mut cluster = Self {
            _turn: turn,
            children: (0..size).map(|_| None).collect(),
            arguments: (0..size).map(arguments).collect(),
            clients: client_urls.iter().map(client).collect(),
            data,
        };
        let old = etcd34::etcd_bin_path().unwrap();
        (0..size).for_each(|at| cluster.run(at, old));
        for at in 0..size {
            cluster.answers(at).await;
        }
        cluster
    }

    fn run(&mut self, at: usize, etcd: &Path) {
        let mut command = Command::new(etcd);
        command.args(&self.arguments[at]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        self.children[at] = Some(command.stderr(Stdio::null()).spawn().unwrap());
    }

    async fn answers(&self, at: usize) {
        until_async("the member responds", async || {
            self.clients[at].get(b"x", true, SECOND).await.is_ok()
        })
        .await;
    }

    fn signal(&self, at: usize, signal: Signal) {
        let id = self.children[at].as_ref().unwrap().id();
        let pid = Pid::from_raw(i32::try_from(id).unwrap());
        nix::sys::signal::kill(pid, signal).unwrap();
    }

    fn end(&mut self, at: usize, signal: Signal) {
        self.signal(at, signal);
        self.children[at].take().unwrap().wait().unwrap();
    }

    async fn leader(&self) -> usize {
        for (at, client) in self.clients.iter().enumerate() {
            let status = client.status(SECOND).await.unwrap();
            if status.leader == status.id {
                return at;
            }
        }
        panic!("no leader");
    }

    fn members(&self) -> Vec<(MemberName, Client)> {
        let name = |at| MemberName(format!("m{at}"));
        let clients = self.clients.iter().cloned().enumerate();
        clients.map(|(at, client)| (name(at), client)).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[tokio::test]
async fn load_does_not_start_without_a_reachable_member() {
    let spec = LoadSpec::with_seed(1);
    let none = Load::start(Vec::new(), Service::default(), spec, Instant::now()).await;
    assert!(matches!(none, Err(Error::NoMembers)));
}

#[test]
fn total_write_rate_approximates_the_requested_rate() {
    for writes_per_second in [100, WRITES_PER_SECOND, 5000] {
        let spec = LoadSpec::with_seed(1).at(Rate { writes_per_second });
        let tried = u32::from(spec.writers) * spec.writes_per_second
            + u32::from(spec.register_clients) * spec.register_operations_per_second / 2;
        assert!(tried.abs_diff(writes_per_second) < 25, "{tried}");
    }
}

#[test]
fn fill_is_read_in_bounded_ranges_that_cover_its_prefix() {
    let spec = crate::logic::oracle::fill::FillSpec {
        keys: 5,
        value_size: 500_000,
        seed: 1,
    };
    let expected = [
        (0..2, "rehearse/fill/".to_owned()..spec.key(2)),
        (2..4, spec.key(2)..spec.key(4)),
        (4..5, spec.key(4).."rehearse/fill0".to_owned()),
    ];
    assert_eq!(evidence::fill_pages(spec).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_watch_ends_if_its_revision_is_compacted_but_not_if_it_resumes() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.clients[0].clone();
    let idle = LoadSpec {
        watchers: 1,
        ..LoadSpec::with_seed(1).at(Rate {
            writes_per_second: 0,
        })
    };
    let load = Load::start(cluster.members(), Service::default(), idle, Instant::now())
        .await
        .unwrap();
    let ended_watches = || load.shared.log.cut(load.now()).clients.watch_ends.len();
    let key = crate::logic::oracle::LOAD_PREFIX.as_bytes();

    client.put(key, b"", None, DEADLINE).await.unwrap();
    until_async("the watch is open", async || load.progress().events == 1).await;
    cluster.end(0, Signal::SIGKILL);
    cluster.run(0, etcd34::etcd_bin_path().unwrap());
    cluster.answers(0).await;
    client.put(key, b"", None, DEADLINE).await.unwrap();
    until_async("the watch resumes", async || load.progress().events == 2).await;
    assert_eq!(ended_watches(), 0);

    // The watcher does not see these writes, so its next stream starts before them.
    client.put(b"other", b"", None, DEADLINE).await.unwrap();
    let revision = client.put(b"other", b"", None, DEADLINE).await.unwrap();
    client.compact(revision, true, DEADLINE).await.unwrap();
    until_async("the watch ends", async || ended_watches() == 1).await;
}
