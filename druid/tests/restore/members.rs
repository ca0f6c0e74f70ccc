//! Which member and which cluster `druid restore` creates.

use std::process::Command;

use serde_json::Value;
use test_support::docs::run_in;
use test_support::etcd::{Cluster, Node, Release};
use test_support::etcd_gateway as gateway;
use test_support::workdir::{DELTA, FULL, Workdir, druid, genuine, json, refused, stderr, succeed};

use super::revision;

const BUMP: i64 = 1_000_000_000;

fn restore_into(workdir: &Workdir, node: &Node) -> Command {
    let mut command = druid(&[
        "restore",
        &workdir.text("store"),
        "--output=json",
        "--data-dir",
    ]);
    command.arg(&node.data);
    command
}

fn restore_member(workdir: &Workdir, cluster: &Cluster, index: usize, flags: &[&str]) -> Value {
    let node = &cluster.nodes[index];
    let mut command = restore_into(workdir, node);
    command
        .args([
            "--name",
            &node.name,
            "--initial-cluster",
            &cluster.initial(),
        ])
        .args(["--initial-advertise-peer-urls", &node.peer_url])
        .args(["--initial-cluster-token", cluster.token()])
        .args(flags);
    json(&succeed(&mut command))
}

#[test]
fn members_form_a_cluster_only_with_the_same_data() {
    let workdir = Workdir::genuine();
    let mut cluster = Cluster::prepare(&[Release::V3_5_27; 3], "http", &[]);
    let cluster_id = |index, flags: &[&str]| {
        restore_member(&workdir, &cluster, index, flags)["cluster_id"].take()
    };

    let mut ids = Vec::new();
    for flags in [
        &["--to-revision=101"][..],
        &["--to-revision=101", "--bump-revision=0"],
        &["--bump-revision=0"],
        &["--bump-revision=1000"],
        &["--lease-ttl=7"],
        &["--bump-revision=0", "--raft-index=0"],
        &[],
    ] {
        let id = cluster_id(0, flags);
        assert!(!ids.contains(&id), "{flags:?}");
        assert_eq!(cluster_id(1, flags), id, "{flags:?}");
        ids.push(id);
    }

    // etcdutl's ID does not depend on the data.
    let like_etcdutl = ["--to-revision=101", "--bump-revision=0", "--raft-index=0"];
    assert_eq!(cluster_id(2, &like_etcdutl), ids[5]);

    cluster_id(2, &[]);
    cluster.spawn_all();
    cluster.await_health();
    assert_eq!(revision(&cluster.nodes[2]), 102 + BUMP);
}

#[test]
fn printed_commands_restore_the_same_data_although_a_delta_arrives() {
    let workdir = Workdir::new();
    workdir.put(FULL, &genuine(FULL));
    let mut cluster = Cluster::prepare(&[Release::V3_5_27; 3], "http", &[]);
    let first = restore_member(&workdir, &cluster, 0, &[]);

    workdir.put(DELTA, &genuine(DELTA));
    for command in first["other_members"].as_array().unwrap() {
        run_in(&workdir.path(""), command.as_str().unwrap(), 0);
    }

    cluster.spawn_all();
    cluster.await_health();
    let keys = gateway::everything(&cluster.nodes[0].client_url);
    for node in &cluster.nodes {
        assert_eq!(revision(node), 101 + BUMP);
        assert!(gateway::everything(&node.client_url) == keys);
    }
}

#[test]
fn single_member_keeps_its_identity_and_reuses_no_revision() {
    let workdir = Workdir::genuine();
    let mut cluster = Cluster::prepare(&[Release::V3_5_27], "http", &[]);
    restore_member(&workdir, &cluster, 0, &[]);
    cluster.spawn_all();
    cluster.await_health();
    let lost = gateway::put(&cluster.nodes[0].client_url, "lost", b"write");
    cluster.nodes[0].stop();

    let node = &cluster.nodes[0];
    let again = json(&succeed(&mut restore_into(&workdir, node)));
    assert_eq!(again["initial_cluster"], cluster.initial());
    assert_eq!(again["revision"], lost + BUMP);

    std::fs::write(node.data.join("member/snap/db"), "no database").unwrap();
    let unreadable = json(&succeed(&mut restore_into(&workdir, node)));
    assert_eq!(
        unreadable["initial_cluster"],
        "default=http://localhost:2380"
    );
}

#[test]
fn member_of_a_larger_cluster_is_not_restored_alone() {
    let workdir = Workdir::genuine();
    let cluster = Cluster::prepare(&[Release::V3_5_27; 3], "http", &[]);
    restore_member(&workdir, &cluster, 1, &[]);

    let node = &cluster.nodes[1];
    refused(&mut restore_into(&workdir, node), "a cluster of 3 members");

    let refusal = stderr(&restore_into(&workdir, node).output().unwrap());
    let (_, command) = refusal.split_once("start with: ").unwrap();
    assert!(
        command.contains(&format!("--name {}", node.name)) && command.contains("--raft-index"),
        "{command}"
    );
    run_in(&workdir.path(""), command.trim(), 0);
}
