//! Preflight checks for clusters with few writes or none.

use serde_json::json;

use super::to_3_6::{call, roll, to_3_6, upgrades, with_data_dirs};
use super::{ask, put, revision};
use test_support::etcd::Cluster;
use test_support::etcd::Release::{V3_4_34, V3_5_27, V3_5_34, V3_6_15, V3_7_2};

/// Three members that went to 3.5 without a write, so that each database marks two of them.
fn marked() -> Cluster {
    let mut cluster = Cluster::start(&[V3_4_34; 3]);
    roll(&mut cluster, V3_5_34);
    cluster.await_cluster_version("3.5");
    cluster
}

/// Applies the remedy of `MemberMarkedRemoved` to every member, and upgrades to 3.6.
fn repair_and_upgrade(mut cluster: Cluster) {
    put(&cluster.nodes[0].client_url, "key", "value");
    // The database of a running member is never changed.
    to_3_6(&cluster, &["--repair"]).refused("MemberMarkedRemoved");
    for at in 0..cluster.nodes.len() {
        cluster.nodes[at].stop();
        let repaired = to_3_6(&cluster, &["--repair"]);
        assert!(!repaired.stderr.contains("error"), "{}", repaired.stderr);
        cluster.restart(at, V3_5_34);
    }
    assert_eq!(
        call(&cluster, "/v3/kv/range", &json!({ "key": "a2V5" }))["count"],
        "1"
    );
    upgrades(cluster);
}

#[test]
fn removal_marks_in_every_database_are_refused_and_repaired() {
    let cluster = marked();
    assert_eq!(to_3_6(&cluster, &[]).codes(), ["MemberMarkedRemoved"; 6]);
    repair_and_upgrade(cluster);
}

#[test]
fn a_never_written_3_4_cluster_gets_a_warning_until_the_probe_write() {
    let cluster = Cluster::start(&[V3_4_34]);
    cluster.await_cluster_version("3.4");
    for (flags, warns) in [(&[][..], true), (&["--probe-writes"], false), (&[], false)] {
        let ran = ask(&cluster.endpoints(), "3.5.27", flags);
        ran.allowed();
        assert_eq!(ran.stdout.contains("never applied a write"), warns);
    }
}

#[test]
fn an_idle_compacted_cluster_passes_without_a_write() {
    let mut cluster = Cluster::start(&[V3_5_27; 3]);
    cluster.await_cluster_version("3.5");
    let url = cluster.nodes[0].client_url.clone();
    for value in ["1", "2", "3"] {
        put(&url, "key", value);
    }
    let head = revision(&url);
    call(
        &cluster,
        "/v3/kv/compaction",
        &json!({ "revision": head, "physical": true }),
    );
    ask(&cluster.endpoints(), "3.5.34", &[]).allowed();
    // The restart drops the hash that the member cached during the compaction.
    cluster.nodes[1].stop();
    cluster.restart(1, V3_5_27);
    ask(&cluster.endpoints(), "3.5.34", &[]).allowed();
    assert_eq!(revision(&url), head);
}

#[test]
fn v2_entries_stop_3_7_until_a_raft_snapshot_is_forced() {
    let flags = ["--snapshot-count=500".to_owned()];
    let mut cluster = Cluster::start_with(&[V3_5_34], "http", &flags);
    cluster.await_cluster_version("3.5");
    roll(&mut cluster, V3_6_15);
    cluster.await_cluster_version("3.6");
    let unread = ask(&cluster.endpoints(), "3.7.2", &[]);
    assert!(
        unread.stdout.contains("block etcd 3.7"),
        "{}",
        unread.stdout
    );
    with_data_dirs(&cluster, "3.7.2", &[]).refused_only("RaftSnapshotRequired");
    cluster.nodes[0].stop();
    cluster.nodes[0].release = V3_7_2;
    cluster.spawn_all();
    cluster.nodes[0].await_end();
    cluster.restart(0, V3_6_15);
    with_data_dirs(&cluster, "3.7.2", &["--repair"]).allowed();
    roll(&mut cluster, V3_7_2);
}

mod slow {
    use super::super::to_3_6::{grow, remove};
    use super::*;

    #[test]
    #[ignore = "slow: etcd 3.5 marks live members as removed when it replays a scale-out of 3.4"]
    fn removal_marks_after_a_scale_out_on_3_4_are_repaired() {
        let mut cluster = Cluster::start(&[V3_4_34]);
        put(&cluster.nodes[0].client_url, "old", "value");
        grow(&mut cluster, V3_4_34);
        grow(&mut cluster, V3_4_34);
        roll(&mut cluster, V3_5_34);
        cluster.await_cluster_version("3.5");
        repair_and_upgrade(cluster);
    }

    #[test]
    #[ignore = "slow: etcd 3.6 starts on the repaired database of a marked member that has no peers"]
    fn the_removal_mark_of_the_only_member_is_repaired() {
        let mut cluster = marked();
        let found = to_3_6(&cluster, &[]).json;
        let refusals = found["refusals"].to_string();
        let is_marked =
            |at: &usize| refusals.contains(found["members"][*at]["id"].as_str().unwrap());
        cluster.nodes.swap(0, (0..3).find(is_marked).unwrap());
        remove(&mut cluster, 2);
        remove(&mut cluster, 1);
        repair_and_upgrade(cluster);
    }
}
