//! How a member stops, as its clients see it.

use std::fs;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use druid_common::web::{HttpClient, Trust};
use druid_etcd::{Client, Tls};
use druid_sidecar_core::fence;
use druid_sidecar_core::shutdown::SERVICE_REMOVAL_TIME;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use test_support::ca::Authority;
use test_support::etcd::Release::{self, V3_4_34, V3_5_27, V3_6_15, V3_7_2};
use test_support::sidecar::backed::{await_based, is_covered, terminate_server};
use test_support::sidecar::{Pod, Pods, send};
use test_support::wait::{until, until_async};

const TIMEOUT: Duration = Duration::from_secs(20);

struct Cluster {
    pods: Pods,
    tls: Tls,
}

impl Cluster {
    fn new(release: Release, members: usize) -> Self {
        Self {
            pods: Pods::new(release, members),
            tls: Tls::default(),
        }
    }

    /// Serves clients with TLS, and requires no certificate from them.
    fn with_tls(mut self) -> Self {
        let authority = Authority::new();
        let (certificate, key) = authority.issue(&["127.0.0.1".to_owned()]);
        let directory = self.pods.dir.path().to_owned();
        let write = |name: &str, content: &str| {
            fs::write(directory.join(name), content).unwrap();
            directory.join(name)
        };
        let ca = write("ca.crt", &authority.pem);

        for member in &mut self.pods.members {
            member.client_tls = true;
            member
                .server_args
                .push(format!("--cacert={}", ca.display()));
        }
        self.pods.mount(self.pods.members.len());
        self.pods.mounted["client-transport-security"] = json!({
            "cert-file": write("tls.crt", &certificate),
            "key-file": write("tls.key", &key),
            "server-ca-file": ca,
        });
        self.tls.ca = Some(ca);
        self
    }

    /// Sets kubelet's environment variable. Without a namespace, the sidecar connects to no API server.
    fn in_pods(mut self) -> Self {
        for member in &mut self.pods.members {
            member.environment =
                vec![("KUBERNETES_SERVICE_HOST".to_owned(), "127.0.0.1".to_owned())];
            member.namespace.clear();
        }
        self
    }

    fn with_store(mut self) -> Self {
        let container = self.pods.dir.path().join("backups");
        for member in &mut self.pods.members {
            member.store = container.join("main/v2");
            member.server_args.extend([
                "--storage-provider=Local".to_owned(),
                format!("--store-container={}", container.display()),
                "--store-prefix=main".to_owned(),
                format!("--snapstore-temp-directory={}/temp", member.home.display()),
                "--delta-snapshot-period=1h".to_owned(),
            ]);
        }
        self
    }

    /// Starts the members, and moves the leader to the front.
    async fn start(mut self) -> Self {
        self.pods.mounted["pre-vote"] = json!(true);
        self.pods.write_mounted();
        self.pods.members.iter_mut().for_each(Pod::start);
        for member in &self.pods.members {
            until("etcd is ready", || {
                member.log("etcd").contains("etcd is ready")
            });
        }

        for index in 1..self.pods.members.len() {
            if self.leads(index).await {
                self.pods.members.swap(0, index);
            }
        }
        self
    }

    fn client(&self, index: usize) -> Client {
        let endpoint = self.pods.members[index].client_url().parse().unwrap();
        Client::new(endpoint, self.tls.read().unwrap().as_ref()).unwrap()
    }

    async fn leads(&self, index: usize) -> bool {
        let status = self.client(index).status(TIMEOUT).await.unwrap();
        status.leader == status.id
    }

    /// Stops the follower while a write on it waits for the frozen leader, and returns the result of the write.
    async fn write_during_stop(&mut self) -> Result<i64, druid_etcd::Error> {
        let client = self.client(1);
        let leader = Pid::from_raw(self.pods.members[0].etcd_pid());
        let follower = &mut self.pods.members[1];
        client.put(b"connect", b"", None, TIMEOUT).await.unwrap();

        freeze(leader);
        let stop = async {
            until_async("the write is in flight", async || {
                let metrics = client.http().metrics(TIMEOUT).await.unwrap();
                !String::from_utf8_lossy(&metrics).contains("etcd_server_proposals_pending 0")
            })
            .await;
            follower.signal_etcd(Signal::SIGTERM);
            until_async("the client port is closed", async || {
                !accepts_connections(follower)
            })
            .await;

            // An etcd that aborts its requests has done so by now.
            tokio::time::sleep(Duration::from_millis(100)).await;
            kill(leader, Signal::SIGCONT).unwrap();
        };
        let (written, ()) = tokio::join!(client.put(b"key", b"value", None, TIMEOUT), stop);

        assert_eq!(follower.etcd_ended().code(), Some(0));
        assert_eq!(follower.marked().as_deref(), Some("terminated"));
        written
    }

    async fn assert_gateway_is_unusable(&self) {
        let http =
            HttpClient::new(&Trust::of_file(self.tls.ca.as_ref().unwrap()).unwrap()).unwrap();
        let url = self.pods.members[0].client_url();

        let put = http::Request::post(format!("{url}/v3/kv/put")).body(r#"{"key":"eA=="}"#.into());
        let response = http.send(put.unwrap(), TIMEOUT).await.unwrap();
        assert!(!response.status.is_success(), "{}", response.text());
        assert_eq!(self.client(0).revision(TIMEOUT).await.unwrap(), 1);

        let health = http.get(&format!("{url}/health"), TIMEOUT).await.unwrap();
        assert!(health.status.is_success());
    }
}

/// Returns once all threads have stopped. On a busy machine, they can run on after the signal.
fn freeze(process: Pid) {
    kill(process, Signal::SIGSTOP).unwrap();
    until("the process is stopped", || {
        let mut threads = fs::read_dir(format!("/proc/{process}/task")).unwrap();
        threads.all(|thread| {
            let status = fs::read_to_string(thread.unwrap().path().join("status"));
            status.is_ok_and(|status| status.contains("(stopped)"))
        })
    });
}

fn accepts_connections(member: &Pod) -> bool {
    TcpStream::connect(("127.0.0.1", member.client)).is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_in_flight_finishes_without_tls() {
    for release in [V3_4_34, V3_5_27, V3_6_15, V3_7_2] {
        let mut cluster = Cluster::new(release, 2).start().await;
        let written = cluster.write_during_stop().await;
        assert!(written.is_ok(), "{release:?}: {written:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_in_flight_finishes_with_tls_from_3_5_and_the_gateway_stays_unusable() {
    for release in [V3_4_34, V3_5_27, V3_6_15, V3_7_2] {
        let mut cluster = Cluster::new(release, 2).with_tls().start().await;
        cluster.assert_gateway_is_unusable().await;

        let written = cluster.write_during_stop().await;
        assert_eq!(
            written.is_ok(),
            release != V3_4_34,
            "{release:?}: {written:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_leaves_the_service_and_transfers_leadership_before_it_closes_its_port() {
    let cluster = Cluster::new(V3_4_34, 2).in_pods().start().await;
    let leader = &cluster.pods.members[0];

    let signaled = Instant::now();
    leader.signal_etcd(Signal::SIGTERM);
    until("/readyz fails", || !leader.is_ready());
    cluster
        .client(0)
        .put(b"key", b"", None, TIMEOUT)
        .await
        .unwrap();

    until("the client port is closed", || !accepts_connections(leader));
    assert!(signaled.elapsed() >= SERVICE_REMOVAL_TIME);
    assert!(leader.log("etcd").contains("leadership transferred"));
    assert!(cluster.leads(1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_and_a_fenced_member_stop_at_once() {
    let single = Cluster::new(V3_5_27, 1).in_pods().start().await;
    single.pods.members[0].signal_etcd(Signal::SIGTERM);

    let fenced = Cluster::new(V3_5_27, 2).in_pods().start().await;
    send(fenced.pods.members[0].wrapper, "POST", "/stop").unwrap();

    for mut cluster in [single, fenced] {
        let member = &mut cluster.pods.members[0];
        assert_eq!(member.etcd_ended().code(), Some(0));
        assert!(!member.log("etcd").contains("leaving the client Service"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_etcd_that_does_not_stop_is_killed() {
    let mut cluster = Cluster::new(V3_5_27, 1).in_pods().start().await;
    let member = &mut cluster.pods.members[0];
    kill(Pid::from_raw(member.etcd_pid()), Signal::SIGSTOP).unwrap();

    fs::write(member.data_dir().join(fence::MARKER), "").unwrap();
    assert_eq!(member.etcd_ended().code(), Some(0));
    assert_eq!(member.marked(), None, "the next start validates all data");

    member.start_etcd();
    member.await_ready();
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_after_the_deletion_of_all_pods_are_backed_up() {
    let cluster = Cluster::new(V3_5_27, 2)
        .in_pods()
        .with_store()
        .start()
        .await;
    let leader = &cluster.pods.members[0];
    await_based(leader);

    // The signals for etcd are late, so the members serve for longer than they usually do.
    for member in &cluster.pods.members {
        let sidecar = member.server.as_ref().unwrap().id();
        kill(Pid::from_raw(sidecar.cast_signed()), Signal::SIGTERM).unwrap();
    }
    tokio::time::sleep(SERVICE_REMOVAL_TIME).await;
    for member in &cluster.pods.members {
        member.signal_etcd(Signal::SIGTERM);
    }
    tokio::time::sleep(SERVICE_REMOVAL_TIME / 2).await;
    let revision = cluster
        .client(1)
        .put(b"key", b"", None, TIMEOUT)
        .await
        .unwrap();

    until("the write is backed up", || is_covered(leader, revision));
}

/// In an in-place restart, kubelet stops one container at a time, so etcd keeps running until the sidecar has exited.
#[tokio::test(flavor = "multi_thread")]
async fn the_sidecar_of_a_former_leader_or_a_single_member_does_not_wait_for_etcd() {
    let start = async |members| {
        let cluster = Cluster::new(V3_5_27, members).in_pods().with_store();
        let cluster = cluster.start().await;
        await_based(&cluster.pods.members[0]);
        cluster
    };
    let single = start(1).await;
    let deposed = start(2).await;
    let successor = deposed.client(1).status(TIMEOUT).await.unwrap().id;
    let leader = deposed.client(0);
    leader.move_leader(successor, TIMEOUT).await.unwrap();

    for mut cluster in [deposed, single] {
        let member = &mut cluster.pods.members[0];
        terminate_server(member);
        assert!(!member.log("server").contains("waiting for etcd to stop"));
    }
}
