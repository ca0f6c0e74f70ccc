//! Rolling updates on three nodes, beside a client that keeps evicting members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_operator_core::etcds::in_place::is_restarting;
use druid_operator_core::etcds::ready;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, enabled};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};
use test_support::wait::poll;

const DATA_BYTES: u64 = 256 << 20;
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);
/// How long the client competes with the start of an update.
const RACE: Duration = Duration::from_secs(20);

#[test]
#[ignore = "slow: the real Eviction API and disruption controller race with in-place restarts"]
fn constant_evictions_during_updates_cost_neither_the_quorum_nor_a_write() {
    let _alone = Operator::alone();
    let Some(cluster) = Cluster::three_nodes() else {
        return;
    };
    let ns = Namespace::new(Arc::new(Operator::on(cluster)), "evictions");
    ns.operator.install(false);
    ns.ready("main", &spread_spec(&ns));
    let address = Address::plain(ns.client("main"));
    etcd::fill(&address, DATA_BYTES);
    let writer = Writer::start(address);
    let _dns = ns.operator.cluster.use_gardener_dns();

    let new_quota = json!({ "spec": { "etcd": { "quota": "4Gi" } } });
    for (attempt, patch, version) in [
        (1, enabled(true), NEW),
        (2, enabled(false), OLD),
        (3, new_quota, OLD),
    ] {
        ns.await_ready("main");
        ns.patch("main", &patch);
        let started = Instant::now();
        let evicted = evict_until(&ns, || started.elapsed() > RACE);
        assert!(evicted > 0, "the budget has refused every eviction");

        // The client can win every race, so it pauses until the operator has restarted a member.
        let has_finished = |etcd: &Value| {
            let upgrade = &etcd["status"]["upgrade"];
            upgrade["record"]["attempt"] == attempt && upgrade["phase"] == "Succeeded"
        };
        ns.until("main", "restarts a member", |etcd| {
            let is_restarting = etcd["status"]["upgrade"]["record"]["current"].is_object();
            (is_restarting || has_finished(etcd)).then_some(())
        });
        evict_until(&ns, || has_finished(&ns.etcd("main")));

        eventually("the last evicted member is back", || {
            (serving_pods(&ns).len() == 3).then_some(())
        });
        assert_eq!(ns.versions("main", None), [version.to_owned()].into());
        writer.check_gap(&patch.to_string());
    }
    writer.finish();
}

/// Returns a spec with one member on each node. It has no store, because the nodes do not share a Local store.
pub(super) fn spread_spec(ns: &Namespace) -> Value {
    let mut spec = ns.spec("main");
    spec["backup"] = json!({});
    spec["schedulingConstraints"] = json!({ "topologySpreadConstraints": [{
        "maxSkew": 1,
        "topologyKey": "topology.kubernetes.io/zone",
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app": "main" } },
    }] });
    spec
}

/// Tries to evict the serving members in turn, and asserts that two always remain. Returns the number of evictions.
fn evict_until(ns: &Namespace, is_done: impl Fn() -> bool) -> usize {
    let mut requests = 0;
    let mut evictions = 0;
    poll(
        Duration::from_mins(10),
        EVICTION_INTERVAL,
        "the evictions can end",
        || {
            let serving = serving_pods(ns);
            assert!(serving.len() >= 2, "only {serving:?} are serving");

            requests += 1;
            let pod = &serving[requests % serving.len()];
            evictions += usize::from(ns.operator.cluster.admin().evict(ns.name, pod, false));
            is_done().then_some(evictions)
        },
    )
}

fn serving_pods(ns: &Namespace) -> Vec<String> {
    ns.member_pods()
        .into_iter()
        .map(|pod| serde_json::from_value::<Pod>(pod).unwrap())
        .filter(|pod| ready(pod) && !is_restarting(pod))
        .map(|pod| pod.name_any())
        .collect()
}
