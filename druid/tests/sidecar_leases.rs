//! Tests of the Leases of `druid server` against a real API server.

mod hibernation;
mod own_backups;
mod recovery;
mod relay;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::druid_binary;
use test_support::etcd::Release::{self, V3_4_34, V3_5_27};
use test_support::sidecar::backed::{
    ask, await_based, call, is_covered, put, terminate_server, with_store,
};
use test_support::sidecar::{Pod, Pods, get};
use test_support::tcp_proxy::{Mode, relay};
use test_support::wait::until;

const TLS_ENABLED: &str = "member.etcd.gardener.cloud/tls-enabled";

/// The flags that the operator passes.
const FLAGS: [&str; 5] = [
    "--enable-member-lease-renewal=true",
    "--k8s-heartbeat-duration=1s",
    "--enable-snapshot-lease-renewal=true",
    "--full-snapshot-lease-name=a-full-snap",
    "--delta-snapshot-lease-name=a-delta-snap",
];

/// A namespace and what is in it.
struct Namespace {
    cluster: Arc<Cluster>,
    name: &'static str,
}

impl Namespace {
    fn new(name: &'static str) -> Self {
        let cluster = Cluster::shared();
        cluster.kubectl(&["create", "namespace", name]);
        Self { cluster, name }
    }

    /// Creates Leases without a holder, as the operator does.
    fn make(&self, names: &[&str]) {
        let lease = |name: &&str| {
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": {"name": name, "namespace": self.name}, "spec": {}})
        };
        let items: Vec<_> = names.iter().map(lease).collect();
        self.cluster.apply(&items);
    }

    /// All leases by name.
    fn leases(&self) -> BTreeMap<String, Value> {
        let all = self.cluster.list(self.name, "leases").into_iter();
        all.map(|it| (it["metadata"]["name"].as_str().unwrap().to_owned(), it))
            .collect()
    }

    /// `spec.holderIdentity`; empty if there is none.
    fn holder(&self, name: &str) -> String {
        let lease = self.leases().remove(name).unwrap_or_default();
        lease["spec"]["holderIdentity"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    fn await_holder(&self, name: &str, wanted: &str) {
        let mut holder = String::new();
        let what = format!("{name} says {wanted}");
        let began = Instant::now();
        while holder != wanted {
            holder = self.holder(name);
            assert!(
                began.elapsed() < Duration::from_secs(20),
                "{what}, not {holder:?}"
            );
        }
    }

    /// Requests for one lease that the API server answered, refusals too.
    fn requests(&self, name: &str) -> usize {
        let audit = fs::read_to_string(self.cluster.audit_log()).unwrap();
        let path = format!("/namespaces/{}/leases/{name}\"", self.name);
        audit.lines().filter(|it| it.contains(&path)).count()
    }

    /// The same for patches only: the relay reads a Lease that it may not watch.
    fn patches(&self, name: &str) -> usize {
        let audit = fs::read_to_string(self.cluster.audit_log()).unwrap();
        let path = format!("/namespaces/{}/leases/{name}\"", self.name);
        let is_patch = |it: &&str| it.contains(&path) && it.contains(r#""verb":"patch""#);
        audit.lines().filter(is_patch).count()
    }

    /// Grants a service account `verb` on Leases.
    fn allow(&self, account: &str, verb: &str) {
        let rule = "--resource=leases.coordination.k8s.io";
        let verbs = format!("--verb={verb}");
        let role = ["create", "role", verb, &verbs, rule, "-n", self.name];
        self.cluster.kubectl(&role);
        let (role, whom) = (
            format!("--role={verb}"),
            format!("--serviceaccount={}:{account}", self.name),
        );
        let bind = ["create", "rolebinding", verb, &role, &whom, "-n", self.name];
        self.cluster.kubectl(&bind);
    }
}

/// A kubeconfig of files, for an API server behind another address.
pub(crate) fn kubeconfig(cluster: &Cluster, dir: &Path, server: &str, user: &Value) -> PathBuf {
    let path = dir.join("kubeconfig");
    let text = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
        "clusters": [{"name": "k",
            "cluster": {"server": server, "certificate-authority": cluster.ca()}}],
        "users": [{"name": "u", "user": user}],
    });
    fs::write(&path, text.to_string()).unwrap();
    path
}

fn hexadecimal(number: &Value) -> String {
    let number: u64 = number.as_str().unwrap().parse().unwrap();
    format!("{number:x}")
}

/// Returns `MEMBER:CLUSTER` as reported by etcd.
fn identity(member: &Pod) -> String {
    let header = &call(member, "/v3/maintenance/status", &json!({}))["header"];
    let (id, cluster) = (&header["member_id"], &header["cluster_id"]);
    format!("{}:{}", hexadecimal(id), hexadecimal(cluster))
}

fn three_with_one_store(namespace: &Namespace) -> Pods {
    with_one_store(namespace, V3_5_27, 3)
}

fn with_one_store(namespace: &Namespace, release: Release, members: usize) -> Pods {
    let mut pods = Pods::new(release, members);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.write_mounted();
    let shared = pods.dir.path().join("bkp").display().to_string();
    for member in &mut pods.members {
        namespace.name.clone_into(&mut member.namespace);
        member.kubeconfig = Some(namespace.cluster.kubeconfig());
        member.server_args = vec![
            "--storage-provider=Local".to_owned(),
            format!("--store-container={shared}"),
            "--store-prefix=etcd-main".to_owned(),
            format!("--snapstore-temp-directory={}/temp", member.home.display()),
            "--delta-snapshot-period=1h".to_owned(),
        ];
        member.server_args.extend(FLAGS.map(str::to_owned));
    }
    pods
}

fn leads(pods: &Pods) -> usize {
    let mut found = None;
    until("one leads", || {
        found = pods.members.iter().position(Pod::leads);
        found.is_some()
    });
    found.unwrap()
}

fn renewed(leases: &BTreeMap<String, Value>, name: &str) -> String {
    let renewed = leases[name]["spec"]["renewTime"].as_str();
    renewed.unwrap().to_owned()
}

#[test]
fn leases_report_the_leader_and_the_snapshot_revisions() {
    let namespace = Namespace::new("lead");
    let mut pods = three_with_one_store(&namespace);
    let all = ["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"];
    namespace.make(&all);
    pods.members.iter_mut().for_each(Pod::start_server);
    until("all listen", || {
        let listens = |it: &Pod| get(it.sidecar, "/healthz").is_some();
        pods.members.iter().all(listens)
    });
    std::thread::sleep(Duration::from_millis(1200));
    for (name, lease) in namespace.leases() {
        assert_eq!(
            lease["spec"],
            json!({}),
            "{name}: no renewal while the role is unknown"
        );
    }

    pods.members.iter_mut().for_each(Pod::start_etcd);
    pods.members.iter().for_each(Pod::await_ready);
    let first = leads(&pods);
    for (index, member) in pods.members.iter().enumerate() {
        let role = if index == first { "Leader" } else { "Member" };
        namespace.await_holder(&member.name, &format!("{}:{role}", identity(member)));
    }
    let before = namespace.leases();
    assert_eq!(
        before["a-0"]["metadata"]["annotations"][TLS_ENABLED],
        "false"
    );
    until("all are renewed", || {
        let now = namespace.leases();
        let newer = |it: &Pod| renewed(&now, &it.name) > renewed(&before, &it.name);
        pods.members.iter().all(newer)
    });

    let leader = &pods.members[first];
    let full = &ask(leader, "/snapshot/full");
    let last = full["lastRevision"].to_string();
    namespace.await_holder("a-full-snap", &last);
    let created = full["createdOn"].as_str().unwrap().replace('Z', ".000000Z");
    // The first full snapshot has the same revision.
    until("the Lease has the time of the snapshot", || {
        renewed(&namespace.leases(), "a-full-snap") == created
    });
    namespace.await_holder("a-delta-snap", "0");
    let last = put(leader, "a", "1");
    assert_eq!(ask(leader, "/snapshot/delta")["lastRevision"], last);
    namespace.await_holder("a-delta-snap", &last.to_string());

    // The new leader's Lease shows its role, and the dead member's Lease is unchanged.
    let dead = pods.members[first].name.clone();
    pods.members[first].kill();
    let at_the_end = namespace.leases()[&dead].clone();
    let next = leads(&pods);
    assert_ne!(next, first);
    let leader = &mut pods.members[next];
    let holder = format!("{}:Leader", identity(leader));
    namespace.await_holder(&leader.name, &holder);
    put(leader, "a", "2");
    ask(leader, "/snapshot/delta");
    // The final delta snapshot is also reported.
    let last = put(leader, "a", "3");
    terminate_server(leader);
    assert_eq!(namespace.holder("a-delta-snap"), last.to_string());
    assert_eq!(namespace.leases()[&dead], at_the_end);

    // A member whose Lease shows that it has run does not bootstrap while its peers are down.
    pods.members.iter_mut().for_each(Pod::kill);
    let member = &mut pods.members[first];
    fs::remove_dir_all(member.data_dir()).unwrap();
    member.start_server();
    assert_eq!(member.initialise("full"), "Failed");
    assert!(!member.data_dir().exists());
}

#[test]
fn forbidden_or_missing_lease_is_logged_and_renewed_once_available() {
    let namespace = Namespace::new("forbidden");
    let mut pods = with_store(V3_4_34, &FLAGS);
    let dir = pods.dir.path().to_owned();
    let member = &mut pods.members[0];
    member.namespace = namespace.name.to_owned();
    let (cluster, server) = (&namespace.cluster, namespace.cluster.server());
    let user = json!({"tokenFile": "token"});
    member.kubeconfig = Some(kubeconfig(cluster, &dir, server, &user));
    fs::write(dir.join("token"), "of nobody\n").unwrap();
    member.start();
    member.await_ready();
    await_based(member);
    let says = |words: &[&str]| {
        until(&format!("it says {words:?}"), || {
            let log = member.log("server");
            log.lines()
                .any(|line| words.iter().all(|word| line.contains(word)))
        });
    };
    says(&["member Lease renewal failed", "a-0", "401"]);
    says(&["full snapshot Lease renewal failed", "a-full-snap", "401"]);

    // The token is reloaded on rotation. The account initially has no permissions.
    fs::write(dir.join("token"), cluster.token(namespace.name, "agent")).unwrap();
    says(&["member Lease renewal failed", "a-0", "403", "cannot patch"]);
    put(member, "a", "1");
    ask(member, "/snapshot/delta");
    says(&["delta snapshot Lease renewal failed", "a-delta-snap", "403"]);
    let started = Instant::now();
    let (beats, before) = (namespace.patches("a-0"), namespace.requests("a-full-snap"));
    until("the renewal is retried", || {
        namespace.patches("a-0") >= beats + 3
    });
    let (beats, took) = (namespace.patches("a-0") - beats, started.elapsed());
    assert!(
        beats as u64 <= took.as_secs() + 2,
        "{beats} renewals in {took:?}"
    );
    assert_eq!(namespace.requests("a-full-snap"), before, "in {took:?}");

    namespace.allow("agent", "get");
    namespace.allow("agent", "patch");
    says(&["Lease forbidden/a-0 does not exist; the operator must create it"]);
    namespace.make(&["a-0", "a-full-snap", "a-delta-snap"]);
    says(&["member Lease renewal resumed"]);
    let last = put(member, "a", "2");
    ask(member, "/snapshot/delta");
    namespace.await_holder("a-delta-snap", &last.to_string());
    let full = &ask(member, "/snapshot/latest")["fullSnapshot"]["lastRevision"];
    namespace.await_holder("a-full-snap", &full.to_string());
    namespace.await_holder("a-0", &format!("{}:Leader", identity(member)));
    let log = member.log("server");
    let reported = log.matches("member Lease renewal failed").count();
    assert!(reported <= 6, "each reason is logged once: {log}");
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
fn api_server_outage_blocks_nothing() {
    let namespace = Namespace::new("away");
    let relay = relay(
        namespace.cluster.server().trim_start_matches("https://"),
        Mode::Down,
    );
    let mut pods = with_store(V3_5_27, &FLAGS);
    let dir = pods.dir.path().to_owned();
    namespace.make(&["a-0", "a-full-snap", "a-delta-snap"]);
    let member = &mut pods.members[0];
    member.namespace = namespace.name.to_owned();
    let cluster = &namespace.cluster;
    let user = json!({"client-certificate": cluster.certificate(), "client-key": cluster.key()});
    let server = format!("https://127.0.0.1:{}", relay.address().port());
    member.kubeconfig = Some(kubeconfig(cluster, &dir, &server, &user));
    member.start();
    member.await_ready();
    await_based(member);
    let reported = |member: &Pod| member.log("server").matches("Lease renewal failed").count();
    until("it says so", || reported(member) > 0);
    assert!(member.log("server").contains("Connection refused"));
    put(member, "a", "1");
    ask(member, "/snapshot/delta");

    relay.set_mode(Mode::Up);
    let holder = format!("{}:Leader", identity(member));
    namespace.await_holder("a-0", &holder);
    let last = put(member, "a", "2");
    ask(member, "/snapshot/delta");
    namespace.await_holder("a-delta-snap", &last.to_string());
    assert_ne!(namespace.holder("a-full-snap"), "");

    // The API server drops its connections and later recovers.
    relay.set_mode(Mode::Down);
    let before = reported(member);
    until("it says so again", || reported(member) > before);
    relay.set_mode(Mode::Up);
    let last = put(member, "a", "3");
    ask(member, "/snapshot/delta");
    namespace.await_holder("a-delta-snap", &last.to_string());

    // A hanging API server delays neither snapshots nor the shutdown.
    relay.set_mode(Mode::Mute);
    put(member, "a", "4");
    ask(member, "/snapshot/delta");
    let last = put(member, "a", "5");
    let took = terminate_server(member);
    assert!(took < Duration::from_secs(6), "{took:?}");
    assert!(is_covered(member, last), "{last}");
    let log = member.log("server");
    assert!(
        log.contains("final update of the snapshot Leases timed out"),
        "{log}"
    );
}

/// A store that etcd-backup-restore wrote, below a home directory.
fn genuine_store(home: &Path) {
    let from = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store/v2");
    let into = home.join("bkp/etcd-main/v2");
    fs::create_dir_all(&into).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), into.join(entry.file_name())).unwrap();
    }
}

/// `druid compact` as an operator's job runs it.
fn compact(home: &Path, namespace: &Namespace, lease: &str) -> Command {
    let below = |flag: &str, name: &str| format!("--{flag}={}", home.join(name).display());
    let mut compact = Command::new(druid_binary());
    compact
        .arg("compact")
        .arg(below("data-dir", "compaction.etcd"))
        .arg(below("restoration-temp-snapshots-dir", "restoration.temp"))
        .arg(below("snapstore-temp-directory", "tmp"))
        .args([
            "--metrics-scrape-wait-duration=0s",
            "--enable-snapshot-lease-renewal=true",
            "--delta-snapshot-lease-name=a-delta-snap",
            "--embedded-etcd-quota-bytes=8589934592",
            "--etcd-defrag-timeout=15m",
            "--etcd-snapshot-timeout=15m",
            "--storage-provider=Local",
            "--store-prefix=etcd-main",
            "--store-container=bkp",
            "--output=json",
        ])
        .arg(format!("--full-snapshot-lease-name={lease}"))
        .env("HOME", home)
        .env("POD_NAME", "a-compactor-x")
        .env("POD_NAMESPACE", namespace.name)
        .env("KUBECONFIG", namespace.cluster.kubeconfig())
        .stdin(Stdio::null());
    compact
}

#[test]
fn compaction_renews_the_full_snapshot_lease() {
    let namespace = Namespace::new("compact");
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    genuine_store(home);
    namespace.make(&["a-full-snap", "a-delta-snap"]);
    let run = |command: &mut Command| {
        let output = command.output().unwrap();
        let reply = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(0), "{reply}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        (report, reply)
    };
    let (report, reply) = run(&mut compact(home, &namespace, "a-full-snap"));
    assert_eq!(
        (reply.as_str(), &report["lease_renewed"]),
        ("", &json!(true))
    );
    let leases = namespace.leases();
    let spec = &leases["a-full-snap"]["spec"];
    assert_eq!(spec["holderIdentity"], report["revision"].to_string());
    let object = report["object"].as_str().unwrap();
    let seconds = object.trim_end_matches(".gz").rsplit_once('-').unwrap().1;
    let created = jiff::Timestamp::from_second(seconds.parse().unwrap()).unwrap();
    let renewed: jiff::Timestamp = spec["renewTime"].as_str().unwrap().parse().unwrap();
    assert_eq!(renewed, created);
    assert_eq!(leases["a-delta-snap"]["spec"], json!({}));

    // A missing Lease is only a warning.
    let (report, reply) = run(&mut compact(home, &namespace, "another"));
    assert_eq!(report["lease_renewed"], false);
    assert!(
        reply.contains("Lease compact/another does not exist"),
        "{reply}"
    );
    let (_, reply) = run(compact(home, &namespace, "a-full-snap").env_remove("POD_NAMESPACE"));
    assert!(reply.contains("no API server is configured"), "{reply}");
    let refused = compact(home, &namespace, "a-full-snap")
        .env("KUBECONFIG", home.join("nowhere"))
        .output()
        .unwrap();
    assert_eq!(refused.status.code(), Some(1));
    let reply = String::from_utf8(refused.stderr).unwrap();
    assert!(reply.contains("--enable-snapshot-lease-renewal") && reply.contains("nowhere"));
}

#[test]
fn a_snapshot_request_to_a_hung_leader_can_be_retried_on_its_successor() {
    let namespace = Namespace::new("hung");
    let mut pods = three_with_one_store(&namespace);
    namespace.make(&["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"]);
    for member in &mut pods.members {
        member
            .server_args
            .push("--etcd-connection-timeout=5m".to_owned());
        member.start();
    }
    pods.members.iter().for_each(Pod::await_ready);
    let leader = &pods.members[leads(&pods)];
    ask(leader, "/snapshot/full");

    // The sidecar takes its member for the leader until a poll has timed out.
    kill(Pid::from_raw(leader.etcd_pid()), Signal::SIGSTOP).unwrap();
    let reply = leader.ask("/snapshot/full");
    assert_eq!(reply.status, 503, "{}", reply.body);
    ask(&pods.members[leads(&pods)], "/snapshot/full");
}
