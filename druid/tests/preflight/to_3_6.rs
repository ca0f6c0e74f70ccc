//! Reproduces known blockers of an upgrade to 3.6 with real etcd binaries, then detects and repairs them, and upgrades.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use druid_etcd_format::bolt::walk;
use serde_json::{Value, json};

use super::{CommandOutput, ask, gateway};
use test_support::etcd::Cluster;
use test_support::etcd::Release::{self, V3_4_34, V3_5_27, V3_5_34, V3_6_15};
use test_support::wait::until;

pub(super) fn to_3_6(cluster: &Cluster, more: &[&str]) -> CommandOutput {
    with_data_dirs(cluster, "3.6.15", more)
}

pub(super) fn with_data_dirs(cluster: &Cluster, to: &str, more: &[&str]) -> CommandOutput {
    let dirs = cluster
        .nodes
        .iter()
        .flat_map(|it| ["--data-dir", it.data.to_str().unwrap()]);
    let words: Vec<_> = dirs.chain(more.iter().copied()).collect();
    ask(&cluster.endpoints(), to, &words)
}

pub(super) fn call(cluster: &Cluster, path: &str, body: &Value) -> Value {
    gateway(&cluster.nodes[0].client_url, path, body)
}

pub(super) fn roll(cluster: &mut Cluster, to: Release) {
    for at in 0..cluster.nodes.len() {
        cluster.nodes[at].stop();
        cluster.restart(at, to);
    }
    cluster.await_health();
}

/// Retries a membership change, which etcd rejects for some seconds after a member has started.
pub(super) fn change_members(cluster: &Cluster, verb: &str, body: &Value) -> Value {
    let mut answer = Value::Null;
    until(verb, || {
        answer = call(cluster, &format!("/v3/cluster/member/{verb}"), body);
        answer["header"].is_object()
    });
    answer
}

/// Adds a voter with an empty data directory.
pub(super) fn grow(cluster: &mut Cluster, release: Release) {
    let mut spare = cluster.spare(release);
    spare.data.set_extension("joined");
    let learner = json!({ "peerURLs": [spare.peer_url], "isLearner": true });
    let added = change_members(cluster, "add", &learner);
    cluster.join(spare);
    change_members(cluster, "promote", &json!({ "ID": added["member"]["ID"] }));
    cluster.await_health();
}

/// Removes the member at this position.
pub(super) fn remove(cluster: &mut Cluster, at: usize) {
    let node = cluster.nodes.remove(at);
    let status = gateway(&node.client_url, "/v3/maintenance/status", &json!({}));
    change_members(
        cluster,
        "remove",
        &json!({ "ID": status["header"]["member_id"] }),
    );
    cluster.await_health();
}

/// Asserts that the preflight passes, and that the upgrade to 3.6 preserves the members and the data.
pub(super) fn upgrades(mut cluster: Cluster) {
    call(
        &cluster,
        "/v3/kv/put",
        &json!({ "key": "YQ==", "value": "Yg==" }),
    );
    to_3_6(&cluster, &[]).allowed();
    cluster.nodes.iter_mut().for_each(|it| it.extra.clear());
    roll(&mut cluster, V3_6_15);
    let listed = call(&cluster, "/v3/cluster/member/list", &json!({}));
    assert_eq!(
        listed["members"].as_array().unwrap().len(),
        cluster.nodes.len(),
        "{listed}"
    );
    assert_eq!(
        call(&cluster, "/v3/kv/range", &json!({ "key": "YQ==" }))["kvs"][0]["value"],
        "Yg=="
    );
}

#[test]
fn zombie_member_is_detected_and_removed_by_3_5_34() {
    // As `etcdctl snapshot restore` of 3.4 leaves it: a new member on a database that still has the old one.
    let mut old = Cluster::start(&[V3_4_34]);
    old.nodes[0].stop();
    let mut cluster = Cluster::prepare(&[V3_4_34], "http", &[]);
    let [from, to] = [&old, &cluster].map(|it| it.nodes[0].data.join("member/snap"));
    std::fs::create_dir_all(&to).unwrap();
    std::fs::copy(from.join("db"), to.join("db")).unwrap();
    cluster.spawn_all();
    cluster.await_health();
    call(&cluster, "/v3/kv/put", &json!({ "key": "YQ==" }));
    assert_eq!(
        to_3_6(&cluster, &[]).refused("ZombieMember")["member"],
        "m0"
    );
    roll(&mut cluster, V3_5_34);
    cluster.await_cluster_version("3.5");
    upgrades(cluster);
}

#[test]
fn lost_learner_flag_is_detected_and_repaired_on_request() {
    let mut cluster = Cluster::start(&[V3_5_27]);
    let spare = cluster.spare(V3_5_27);
    let urls = json!([spare.peer_url]);
    let mut id = Value::Null;
    until("it is added", || {
        let added = call(
            &cluster,
            "/v3/cluster/member/add",
            &json!({ "peerURLs": urls, "isLearner": true }),
        );
        id = added["member"]["ID"].clone();
        !id.is_null()
    });
    cluster.join(spare);
    call(
        &cluster,
        "/v3/cluster/member/update",
        &json!({ "ID": id, "peerURLs": urls }),
    );
    // 3.5.34 would replay that without the fault, but not from behind a raft snapshot.
    cluster
        .nodes
        .iter_mut()
        .for_each(|it| it.extra = vec!["--snapshot-count=1".to_owned()]);
    roll(&mut cluster, V3_5_27);
    roll(&mut cluster, V3_5_34);
    let unseen = ask(&cluster.endpoints(), "3.6.15", &[]);
    unseen.allowed();
    assert!(
        unseen.stdout.contains("not checked on m0, m1"),
        "{}",
        unseen.stdout
    );
    let found = to_3_6(&cluster, &[]);
    assert_eq!(found.refused_only("LearnerFlagLost")["member"], "m1");
    let repaired = to_3_6(&cluster, &["--repair"]);
    assert_eq!(
        repaired.stderr,
        format!("repair: {}\n", found.json["repairs"][0].as_str().unwrap())
    );
    cluster.nodes.pop().unwrap().await_end();
    grow(&mut cluster, V3_5_34);
    upgrades(cluster);
}

fn v2(cluster: &Cluster, method: &str) {
    let address = cluster.nodes[0].client_url.split_once("://").unwrap().1;
    let mut stream = TcpStream::connect(address).unwrap();
    write!(
        stream,
        "{method} /v2/keys/old?value=1 HTTP/1.0\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("\"action\""), "{answer}");
}

#[test]
fn v2_data_is_found_in_log_and_snapshot_and_only_what_was_deleted_is_cleared() {
    let flags = ["--enable-v2", "--snapshot-count=500"].map(str::to_owned);
    let cluster = Cluster::start_with(&[V3_5_34; 3], "http", &flags);
    cluster.await_cluster_version("3.5");
    let revision =
        || call(&cluster, "/v3/maintenance/status", &json!({}))["header"]["revision"].clone();
    let before = revision();
    v2(&cluster, "PUT");
    let found = to_3_6(&cluster, &[]);
    assert_eq!(found.codes(), ["V2Data"; 3]);
    assert!(found.stdout.contains("the WAL of m0"), "{}", found.stdout);
    let kept = to_3_6(&cluster, &["--repair"]);
    assert!(
        kept.stdout.contains("the raft snapshot of m0"),
        "{}",
        kept.stdout
    );
    assert_eq!((kept.exit, &kept.json["repairs"]), (3, &json!([])));
    v2(&cluster, "DELETE");
    to_3_6(&cluster, &["--repair"]).allowed();
    assert_eq!(revision(), before);
    upgrades(cluster);
}

#[test]
fn kubeadm_flags_are_checked_and_a_wrong_directory_is_reported() {
    let cluster = Cluster::start(&[V3_6_15]);
    cluster.await_cluster_version("3.6");
    let dir = tempfile::tempdir().unwrap();
    let manifest = dir.path().join("etcd.yaml");
    let command = [
        "etcd",
        "--data-dir=/var/lib/etcd",
        "--peer-cert-file=/a",
        "--experimental-initial-corrupt-check=true",
    ];
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [{ "name": "etcd", "command": command }] } });
    std::fs::write(&manifest, pod.to_string()).unwrap();
    let [manifest, empty] = [&manifest, dir.path()].map(|it| it.to_str().unwrap());
    let ran = ask(
        &cluster.endpoints(),
        "3.7.2",
        &["--config", manifest, "--data-dir", empty],
    );
    assert_eq!(
        ran.refused_only("ConfigKeyUnsupported")["remedy"],
        "remove `--experimental-initial-corrupt-check`, and add `InitialCorruptCheck=true` to `--feature-gates`"
    );
    assert!(
        ran.json["unknowns"]
            .to_string()
            .contains("member/snap/db does not exist"),
        "{}",
        ran.stdout
    );
}

/// Overwrites a JSON value in a member's database with a shorter one. Current etcd versions no longer cause these
/// faults. The member is idle, so it writes no page meanwhile.
fn overwrite(cluster: &Cluster, at: usize, containing: &str, edit: impl Fn(Value) -> Value) {
    use std::os::unix::fs::FileExt as _;
    let path = cluster.nodes[at].data.join("member/snap/db");
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    walk(std::fs::read(&path).unwrap().as_slice(), |row| {
        if !String::from_utf8_lossy(row.value).contains(containing) {
            return Ok(());
        }
        let mut value = edit(serde_json::from_slice(row.value)?)
            .to_string()
            .into_bytes();
        value.resize(row.value.len(), b' ');
        file.write_all_at(&value, row.value_at)
    })
    .unwrap();
}

#[test]
fn a_lost_promotion_is_repaired_by_a_rolling_restart() {
    let mut cluster = Cluster::start(&[V3_5_34; 3]);
    cluster.await_cluster_version("3.5");
    cluster.nodes[2].stop();
    overwrite(
        &cluster,
        2,
        r#""name":"m1""#,
        |it| json!({ "id": it["id"], "peerURLs": it["peerURLs"], "isLearner": true }),
    );
    cluster.restart(2, V3_5_34);
    assert_eq!(
        to_3_6(&cluster, &[]).refused_only("PromotionLost")["member"],
        "m2"
    );
    roll(&mut cluster, V3_5_34);
    upgrades(cluster);
}

#[test]
fn differing_raft_members_are_repaired_by_replacing_the_member() {
    let mut cluster = Cluster::start(&[V3_5_34; 3]);
    cluster.await_cluster_version("3.5");
    to_3_6(&cluster, &[]).allowed();
    overwrite(&cluster, 2, "voters", |_| json!({ "voters": [1] }));
    assert_eq!(
        to_3_6(&cluster, &[]).refused_only("RaftMembersDiffer")["member"],
        "m2"
    );
    remove(&mut cluster, 2);
    grow(&mut cluster, V3_5_34);
    upgrades(cluster);
}
