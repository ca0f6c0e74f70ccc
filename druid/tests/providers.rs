//! Backs up and restores a real etcd through a server for each storage provider.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::{assert_same, restored_by, without_hourly_snapshots};
use test_support::stores::proxy::{Act, Proxy};
use test_support::stores::{
    AlibabaServer, AzureServer, BUCKET, Ceph, GoogleServer, OpenStack, S3_KEY, S3_SECRET, S3Server,
};
use test_support::tcp_proxy::{Mode, Relay, relay};
use test_support::wait::until;
use test_support::workdir::{druid, json, refused, stderr, succeed, value};

/// The settings for reaching a server, directly or through a proxy.
struct StoreAccess {
    scheme: &'static str,
    flags: Vec<String>,
    variables: Vec<(String, String)>,
    /// Variables with a wrong secret, and the expected error. `None` if the server requires no authentication.
    denied: Option<(Vec<(String, String)>, &'static str)>,
}

/// A server of one provider.
trait Server {
    /// `host:port`.
    fn address(&self) -> String;
    fn at(&self, address: &str) -> StoreAccess;
    /// Returns unexpected leftovers other than the listed snapshots.
    fn left(&self, _listed: &[String]) -> Vec<String> {
        Vec::new()
    }
}

fn owned<const N: usize>(variables: [(&str, &str); N]) -> Vec<(String, String)> {
    let own = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    own.into()
}

fn endpoint(url: &str) -> Vec<String> {
    vec![format!("--store-endpoint-override={url}")]
}

struct Azure(AzureServer);

impl Server for Azure {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        StoreAccess {
            scheme: "abs",
            flags: endpoint(&AzureServer::endpoint(address)),
            variables: self.0.variables(true),
            denied: Some((self.0.variables(false), "AuthorizationFailure")),
        }
    }
}

struct Google(GoogleServer);

impl Server for Google {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        let mut flags = endpoint(&format!("http://{address}"));
        // This server does not support multipart uploads.
        flags.push("--min-chunk-size=67108864".to_owned());
        StoreAccess {
            scheme: "gcs",
            flags,
            variables: Vec::new(),
            denied: None,
        }
    }
}

struct Swift(OpenStack);

impl Server for Swift {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        self.0.offer(&format!("http://{address}"));
        StoreAccess {
            scheme: "swift",
            flags: Vec::new(),
            variables: self.0.variables(true),
            denied: Some((self.0.variables(false), "401 Unauthorized")),
        }
    }

    fn left(&self, listed: &[String]) -> Vec<String> {
        let kept = |it: &String| listed.iter().any(|name| it.contains(name.as_str()));
        self.0
            .objects()
            .into_iter()
            .filter(|it| !kept(it))
            .collect()
    }
}

struct CephS3<'a>(&'a Ceph);

impl Server for CephS3<'_> {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        StoreAccess {
            scheme: "s3",
            flags: Vec::new(),
            variables: self.0.s3_variables(address, S3_SECRET),
            denied: Some((
                self.0.s3_variables(address, "wrong"),
                "SignatureDoesNotMatch",
            )),
        }
    }
}

struct CephSwift<'a>(&'a Ceph);

impl Server for CephSwift<'_> {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        StoreAccess {
            scheme: "swift",
            flags: Vec::new(),
            variables: self.0.swift_variables(address),
            denied: None,
        }
    }

    fn left(&self, listed: &[String]) -> Vec<String> {
        let mut objects = self.0.objects();
        objects.retain(|key| !listed.iter().any(|name| key.contains(name.as_str())));
        objects
    }
}

struct Alibaba(AlibabaServer);

impl Alibaba {
    fn variables(&self, address: &str, right: bool) -> Vec<(String, String)> {
        let mut variables = self.0.variables(right);
        let proxy = format!("http://{address}");
        variables.push(("HTTP_PROXY".to_owned(), proxy));
        variables
    }
}

impl Server for Alibaba {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        StoreAccess {
            scheme: "oss",
            flags: Vec::new(),
            variables: self.variables(address, true),
            denied: Some((self.variables(address, false), "SignatureDoesNotMatch")),
        }
    }

    fn left(&self, _listed: &[String]) -> Vec<String> {
        open_uploads(&self.0.s3)
    }
}

/// Starts a server for an S3-compatible provider.
enum S3Dialect {
    Amazon,
    OpenShift,
    Ecs,
}

struct S3(S3Server, S3Dialect);

impl S3 {
    fn variables(&self, address: &str, secret: &str) -> Vec<(String, String)> {
        match self.1 {
            S3Dialect::Amazon => self.0.variables_for(&format!("http://{address}"), secret),
            S3Dialect::OpenShift => {
                let fields = [
                    ("endpoint", address),
                    ("region", "us-east-1"),
                    ("accessKeyID", S3_KEY),
                    ("secretAccessKey", secret),
                    ("disableSSL", "true"),
                ];
                let directory = self.0.write_fields(secret, &fields);
                owned([("OPENSHIFT_APPLICATION_CREDENTIALS", &directory)])
            }
            S3Dialect::Ecs => owned([
                ("ECS_ENDPOINT", address),
                ("ECS_ACCESS_KEY_ID", S3_KEY),
                ("ECS_SECRET_ACCESS_KEY", secret),
                ("ECS_DISABLE_SSL", "true"),
            ]),
        }
    }
}

impl Server for S3 {
    fn address(&self) -> String {
        self.0.address().to_string()
    }

    fn at(&self, address: &str) -> StoreAccess {
        let denied = self.variables(address, "wrong");
        StoreAccess {
            scheme: match self.1 {
                S3Dialect::Amazon => "s3",
                S3Dialect::OpenShift => "ocs",
                S3Dialect::Ecs => "ecs",
            },
            flags: Vec::new(),
            variables: self.variables(address, S3_SECRET),
            denied: Some((denied, "SignatureDoesNotMatch")),
        }
    }

    fn left(&self, _listed: &[String]) -> Vec<String> {
        open_uploads(&self.0)
    }
}

fn open_uploads(server: &S3Server) -> Vec<String> {
    let open = server.open_uploads().into_iter();
    open.map(|it| it.display().to_string()).collect()
}

impl StoreAccess {
    /// Builds `druid VERB STORE` for this store.
    fn druid(&self, verb: &[&str]) -> Command {
        self.druid_below("etcd-main", verb)
    }

    /// Builds the command for another prefix.
    fn druid_below(&self, prefix: &str, verb: &[&str]) -> Command {
        let mut command = druid(verb);
        command
            .arg(format!("{}://{BUCKET}/{prefix}", self.scheme))
            .args(&self.flags)
            .envs(self.variables.iter().map(|(name, it)| (name, it)));
        command
    }

    fn once(&self, kind: &str, url: &str) -> Value {
        let command = self.druid(&["snapshot", "--output=json", "--once", kind, "-e", url]);
        json(&succeed(&mut without_hourly_snapshots(command)))
    }

    /// Returns the listed snapshot names.
    fn listed(&self) -> Vec<String> {
        let output = json(&succeed(&mut self.druid(&["inspect", "--output=json"])));
        let snapshots = output["snapshots"].as_array().unwrap();
        let key = |it: &Value| it["key"].as_str().unwrap().to_owned();
        let name = |it: &Value| key(it).rsplit('/').next().unwrap().to_owned();
        snapshots.iter().map(name).collect()
    }

    fn verified(&self) -> Value {
        json(&succeed(&mut self.druid(&["verify", "--output=json"])))
    }
}

/// Writes incompressible values of half a MiB each. Returns the revision.
fn write(url: &str, name: &str, values: i64) -> i64 {
    let large = |n: i64| {
        (0..512)
            .flat_map(|it| value(n * 512 + it))
            .collect::<Vec<u8>>()
    };
    let put = |n| gateway::put(url, &format!("{name}{n}"), &large(n));
    (0..values).map(put).max().unwrap()
}

/// Exercises every use of a backup store through one provider.
fn goes_there_and_back(server: &dyn Server, release: Release) {
    let etcd = Cluster::start(&[release]);
    let url = etcd.nodes[0].client_url.clone();
    let relay = relay(&server.address(), Mode::Up);
    let store = server.at(&format!("127.0.0.1:{}", relay.address().port()));
    assert_eq!(store.listed(), Vec::<String>::new());

    assert_store_check_passes(&store);

    // A full snapshot of three parts of 5 MiB, a delta of two, and one of less than one.
    write(&url, "a", 22);
    let full = store.once("full", &url);
    write(&url, "b", 11);
    let delta = store.once("delta", &url);
    let last = gateway::put(&url, "c", b"last");
    store.once("delta", &url);
    for (taken, parts) in [(full, 2), (delta, 1)] {
        let bytes = taken["bytes"].as_u64().unwrap();
        assert!(bytes > parts * (5 << 20), "{taken}");
    }
    let listed = store.listed();
    assert_eq!(listed.len(), 3, "{listed:?}");
    let verified = store.verified();
    assert_eq!(verified["restore"]["revision"], last, "{verified}");

    is_patient(&store, &relay);
    assert_wrong_secret_is_denied(&store);
    let restored = restored_by(store.druid(&["restore"]), release);
    assert_same(&etcd, &restored, last);
    drop(restored);

    let last = collects(
        &store,
        &url,
        &etcd.nodes[0].data.with_extension("snapshots"),
    );
    let listed = store.listed();
    assert!(
        listed.len() == 1 && listed[0].starts_with("Full-"),
        "{listed:?}"
    );
    let mut left = server.left(&listed);
    left.retain(|it| it != "etcd-main/timelines/1.from-1.json");
    assert_eq!(left, Vec::<String>::new());
    assert_eq!(store.verified()["restore"]["revision"], last);
}

fn assert_store_check_passes(store: &StoreAccess) {
    let report = json(&succeed(
        &mut store.druid(&["check-store", "--output=json"]),
    ));
    let checks = report["checks"].as_array().unwrap();
    assert!(
        checks.len() == 8 && checks.iter().all(|it| it["status"] == "Passed"),
        "{report:#}"
    );
}

fn assert_wrong_secret_is_denied(store: &StoreAccess) {
    if let Some((variables, output)) = &store.denied {
        let mut inspect = store.druid(&["inspect"]);
        inspect.envs(variables.iter().map(|(name, it)| (name, it)));
        refused(&mut inspect, "access denied");
        refused(&mut inspect, output);
    }
}

/// Simulates a store that is busy, then hangs, and finally responds.
fn is_patient(store: &StoreAccess, relay: &Relay) {
    relay.set_mode(Mode::Busy);
    let verify = begin(store.druid(&["verify"]));
    until("it was asked", || relay.refused() > 0);
    relay.set_mode(Mode::Mute);
    std::thread::sleep(std::time::Duration::from_secs(1));
    relay.set_mode(Mode::Up);
    let output = verify.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
}

/// Takes one full snapshot more than retention allows and waits for garbage collection. Returns its revision.
fn collects(store: &StoreAccess, url: &str, log: &Path) -> i64 {
    let last = gateway::put(url, "d", b"last");
    let mut snapshot = without_hourly_snapshots(store.druid(&["snapshot", "--endpoints", url]));
    snapshot
        .args(["--garbage-collection-period=1100ms", "--max-backups=1"])
        .arg("--garbage-collection-policy=LimitBased")
        .stderr(File::create(log).unwrap());
    store.once("full", url);
    let mut running = KillOnDrop(snapshot.spawn().unwrap());
    // The timeout applies to each deletion, because Swift shares the CPUs with other tests.
    let mut left = usize::MAX;
    while left > 1 {
        let before = left;
        until("an expired snapshot is deleted", || {
            left = store.listed().len();
            left < before
        });
    }
    assert_eq!(running.0.try_wait().unwrap(), None);
    last
}

fn begin(mut command: Command) -> Child {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// Killed when dropped.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "slow: an Azure Blob server assembles snapshots from blocks, and rejects a wrong key"]
fn azure_backup_round_trips() {
    if let Some(server) = AzureServer::start() {
        goes_there_and_back(&Azure(server), V3_4_34);
    }
}

#[test]
#[ignore = "slow: a GCS server stores, lists and deletes the snapshots of a real etcd"]
fn google_backup_round_trips() {
    goes_there_and_back(&Google(GoogleServer::start()), V3_5_27);
}

#[test]
#[ignore = "slow: Keystone checks both kinds of credentials, and Swift stores and deletes segments"]
fn swift_backup_round_trips_with_user_and_application_credentials() {
    if let Some(server) = OpenStack::start() {
        takes_an_application(&server);
        goes_there_and_back(&Swift(server), V3_5_27);
    }
}

fn takes_an_application(server: &OpenStack) {
    let reached = StoreAccess {
        scheme: "swift",
        flags: Vec::new(),
        variables: server.application(),
        denied: None,
    };
    assert_eq!(reached.listed(), Vec::<String>::new());
    let wrong = ("OS_APPLICATION_CREDENTIAL_SECRET", "wrong");
    refused(
        reached.druid(&["inspect"]).env(wrong.0, wrong.1),
        "access denied (401",
    );
}

#[test]
#[ignore = "slow: Ceph's S3 gateway checks the signatures, and assembles the multipart uploads"]
fn ceph_s3_backup_round_trips() {
    if let Some(ceph) = Ceph::start() {
        goes_there_and_back(&CephS3(&ceph), V3_5_27);
    }
}

#[test]
#[ignore = "slow: Ceph's Swift gateway assembles segmented snapshots, and deletes their segments"]
fn ceph_swift_backup_round_trips() {
    if let Some(ceph) = Ceph::start() {
        goes_there_and_back(&CephSwift(&ceph), V3_5_27);
    }
}

#[test]
#[ignore = "slow: Ceph assembles a snapshot of over 1 GiB from its parts, through S3 and Swift"]
fn ceph_stores_a_large_backup_through_both_apis() {
    let Some(ceph) = Ceph::start() else { return };
    let etcd = Cluster::start(&[V3_5_27]);
    let node = &etcd.nodes[0];
    write(&node.client_url, "large", 2048);

    let servers: [&dyn Server; 2] = [&CephS3(&ceph), &CephSwift(&ceph)];
    for server in servers {
        let store = server.at(&server.address());
        let snapshot = |kind| {
            let verb = ["snapshot", "--output=json", "--once", kind];
            let mut command = without_hourly_snapshots(store.druid_below(store.scheme, &verb));
            json(&succeed(command.args(["--endpoints", &node.client_url])))
        };
        assert!(snapshot("full")["bytes"].as_u64().unwrap() > 1 << 30);
        write(&node.client_url, store.scheme, 24);
        snapshot("delta");
        let last = gateway::put(&node.client_url, "last", b"last");
        snapshot("delta");

        let restored = restored_by(store.druid_below(store.scheme, &["restore"]), V3_5_27);

        assert_eq!(
            gateway::hash_kv(&restored.nodes[0].peer_url, last),
            gateway::hash_kv(&node.peer_url, last)
        );
    }
}

#[test]
fn amazon_backup_round_trips() {
    goes_there_and_back(&S3(S3Server::start(), S3Dialect::Amazon), V3_4_34);
}

/// These providers differ from Amazon's only in how the account is read.
#[test]
fn openshift_and_ecs_accounts_pass_the_store_check() {
    // Requests to ECS are always signed for this region.
    let ecs = S3(S3Server::start_in("US-Standard"), S3Dialect::Ecs);
    let openshift = S3(S3Server::start(), S3Dialect::OpenShift);

    for server in [ecs, openshift] {
        let store = server.at(&server.address());
        assert_store_check_passes(&store);
        assert_wrong_secret_is_denied(&store);

        assert_eq!(store.listed(), Vec::<String>::new());
        assert_eq!(server.left(&[]), Vec::<String>::new());
    }
}

#[test]
#[ignore = "slow: an OSS server checks the signatures of a whole backup cycle, with multipart uploads"]
fn alibaba_backup_round_trips() {
    let server = AlibabaServer::start(AlibabaServer::REGION);
    goes_there_and_back(&Alibaba(server), V3_5_27);
}

#[test]
#[ignore = "slow: Alibaba's SDK reads the objects that druid wrote, and writes objects that druid restores"]
fn alibabas_own_client_reads_and_writes_the_same_objects() {
    let server = Alibaba(AlibabaServer::start(""));
    let store = server.at(&server.address());
    let etcd = Cluster::start(&[V3_4_34]);
    let url = etcd.nodes[0].client_url.clone();
    write(&url, "a", 22);
    store.once("full", &url);
    write(&url, "b", 11);
    store.once("delta", &url);
    let last = gateway::put(&url, "c", b"last");
    store.once("delta", &url);

    let copied = server.0.copy("etcd-main/", "copied/");
    // Three snapshots and the record of their timeline.
    assert_eq!(copied.len(), 4, "{copied:?}");
    let restored = restored_by(store.druid_below("copied", &["restore"]), V3_4_34);
    assert_same(&etcd, &restored, last);
}

#[test]
fn check_store_reports_a_lock_and_wrong_credentials() {
    let server = S3(S3Server::start_locked(), S3Dialect::Amazon);
    let store = server.at(&server.address());
    let report = json(&succeed(&mut store.druid(&["check-store", "-ojson"])));
    assert!(
        report["locked"] == true && report["versioning"] == "Enabled",
        "{report:#}"
    );
    assert_eq!(store.listed(), [""; 0]);
    let denied = store
        .druid(&["check-store"])
        .envs(store.denied.clone().unwrap().0)
        .output()
        .unwrap();
    assert_eq!(denied.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&denied.stdout).contains("SignatureDoesNotMatch"));
}

#[test]
fn check_store_fails_if_the_newest_backup_has_a_gap() {
    let root = tempfile::tempdir().unwrap();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store/v2");
    succeed(Command::new("cp").args(["-r", sample]).arg(root.path()));
    let check = || druid(&["check-store", root.path().to_str().unwrap()]);
    let snapshots = std::fs::read_dir(sample).unwrap().count();

    succeed(&mut check());
    assert_eq!(
        std::fs::read_dir(root.path().join("v2")).unwrap().count(),
        snapshots
    );

    let after_gap = root.path().join("v2/Incr-00009000-00009001-1795400000.gz");
    std::fs::write(after_gap, "x").unwrap();
    let failed = check().output().unwrap();
    assert_eq!(failed.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&failed.stdout).contains("are missing"));
}

#[test]
#[ignore = "benchmark: see docs/development.md"]
fn upload_with_latency() {
    let (etcd, server) = (
        Cluster::start(&[V3_5_27]),
        S3(S3Server::start(), S3Dialect::Amazon),
    );
    let (url, runtime) = (
        &etcd.nodes[0].client_url,
        tokio::runtime::Runtime::new().unwrap(),
    );
    write(url, "a", 512);
    for (millis, parallel) in [(0, "5"), (50, "5"), (50, "1")].repeat(5) {
        let proxy = runtime.block_on(Proxy::start(&server.0, move |_| Act::Delay(millis)));
        let store = server.at(proxy.url().trim_start_matches("http://"));
        let mut command = store.druid(&[
            "snapshot",
            "--once=full",
            "--compress-snapshots=false",
            "-e",
            url,
        ]);
        command.args(["--max-parallel-chunk-uploads", parallel]);
        let (began, mut child, mut peak) = (std::time::Instant::now(), begin(command), None);
        while child.try_wait().unwrap().is_none() {
            let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
            let mut words = status.split_whitespace().skip_while(|it| *it != "RssAnon:");
            peak = peak.max(words.nth(1).and_then(|it| it.parse::<u64>().ok()));
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        assert!(child.wait().unwrap().success());
        println!(
            "{millis} ms, {parallel} parts: {:.2?}, {} MiB",
            began.elapsed(),
            peak.unwrap() >> 10
        );
    }
}
