//! A kube-apiserver's Etcd on three nodes is upgraded, rolled back and drained, with every pod replaced each time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::operator::api_server::ApiServer;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, enabled};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator};
use test_support::wait::poll;

use super::WRITES_PER_SECOND;
use crate::operator_node::evictions::spread_spec;

/// Three pods can each wait for the DNS cache, and then for a link that only one end confirms.
const UPDATE_TIMEOUT: Duration = Duration::from_mins(8);

#[test]
#[ignore = "slow: CoreDNS returns the previous addresses of replaced pods, on three nodes"]
fn upgrade_rollback_and_drains_keep_the_quorum_with_a_dns_cache() {
    upgrade_roll_back_and_drain(true);
}

#[test]
#[ignore = "a benchmark: the durations without a DNS cache, for comparison"]
fn upgrade_rollback_and_drains_without_a_dns_cache() {
    upgrade_roll_back_and_drain(false);
}

fn upgrade_roll_back_and_drain(has_dns_cache: bool) {
    let _alone = Operator::alone();
    let Some(cluster) = Cluster::three_nodes() else {
        return;
    };
    let ns = Namespace::new(Arc::new(Operator::on(cluster)), "drains");
    ns.operator.install(false);

    // An in-place restart would keep the pod's address. Gardener's RBAC permissions do not allow one.
    let mut spec = spread_spec(&ns);
    spec["upgrade"] = json!({ "enabled": false, "replacePods": true });
    ns.ready("main", &spec);

    let mut server = ApiServer::start(&ns, "main", None, WRITES_PER_SECOND);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let _dns = has_dns_cache.then(|| ns.operator.cluster.use_gardener_dns());

    let mut measure = |name: &str, change: &dyn Fn()| {
        let started = Instant::now();
        let report = server.measure(change);
        eprintln!("{name} took {:.0?}: {report}", started.elapsed());

        writer.check_gap(name);
        assert_eq!(report.lost_leader_elections, 0, "{name}: {report}");
    };
    measure("the upgrade", &|| change_version(&ns, 1, NEW));
    measure("the rollback", &|| change_version(&ns, 2, OLD));
    measure("the drains", &|| drain_all_nodes(&ns));

    server.finish();
    writer.finish();
}

fn change_version(ns: &Namespace, attempt: i64, version: &str) {
    ns.patch("main", &enabled(version == NEW));
    poll(UPDATE_TIMEOUT, Duration::from_secs(1), version, || {
        let upgrade = ns.etcd("main")["status"]["upgrade"].take();
        (upgrade["record"]["attempt"] == attempt && upgrade["phase"] == "Succeeded").then_some(())
    });
    assert_eq!(ns.versions("main", None), [version.to_owned()].into());
}

/// Each drain starts at once, so only the disruption budget delays it.
fn drain_all_nodes(ns: &Namespace) {
    for node in ns.list("nodes") {
        let name = node["metadata"]["name"].as_str().unwrap();
        ns.kubectl(&["drain", name, "--delete-emptydir-data", "--timeout=5m"]);
        ns.kubectl(&["uncordon", name]);
    }
    ns.await_ready("main");
}
