//! Manual rollbacks that need etcd's downgrade job.

use serde_json::json;

use super::ask;
use super::to_3_6::call;
use test_support::etcd::Cluster;
use test_support::etcd::Release::{self, V3_5_34, V3_6_15, V3_7_2};
use test_support::wait::until;

fn follows_the_advice(members: &[Release], from: &str, target: Release, to: &str) {
    let mut cluster = Cluster::start(members);
    cluster.await_cluster_version(from);
    let (endpoints, minor) = (cluster.endpoints(), &to[..3]);
    let without = ask(&endpoints, to, &[]);
    let remedy = without.refused_only("DowngradeNotEnabled")["remedy"].to_string();
    assert!(remedy.contains(&format!("etcdctl downgrade enable {minor}")));
    let job = json!({ "action": "ENABLE", "version": minor });
    call(&cluster, "/v3/maintenance/downgrade", &job);
    for at in 0..members.len() {
        until("the rollback is allowed", || {
            let ran = ask(&endpoints, to, &[]);
            assert!(!ran.stdout.contains("cancel"), "{}", ran.stdout);
            ran.exit == 0
        });
        cluster.nodes[at].stop();
        cluster.restart(at, target);
    }
}

#[test]
fn a_rollback_from_3_6_is_allowed_only_with_the_downgrade_job() {
    follows_the_advice(&[V3_6_15; 3], "3.6", V3_5_34, "3.5.34");
}

#[test]
fn a_rollback_from_3_7_is_allowed_only_with_the_downgrade_job() {
    follows_the_advice(&[V3_7_2], "3.7", V3_6_15, "3.6.15");
}
