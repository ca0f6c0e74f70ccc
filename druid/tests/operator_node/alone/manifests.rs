//! The manifests in `deploy/` run the operator on a real node.

use std::time::{Duration, Instant};

use testbed::deploy::{self, NAME, NAMESPACE};

use test_support::operator::{DEPLOYMENT, Operator, get};
use test_support::wait::eventually;

const SOON: Duration = Duration::from_secs(5);

#[test]
#[ignore = "slow: the kubelet's probes accept a standby operator, and its SIGTERM hands over the Lease"]
fn the_operator_runs_from_its_manifests_and_follows_its_gate() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let cluster = &operator.cluster;
    operator.install(false);
    let first = eventually("a leader is elected", || operator.leader());
    let starts = cluster.logs(NAMESPACE, &first, NAME);
    assert!(starts.contains("UpgradeEtcdVersion=false"), "{starts}");
    // The version comes from the build's image vector, not from the built-in defaults.
    assert!(starts.contains("\"etcd_next\":\"3.5.27\""), "{starts}");

    // Installation is idempotent.
    let generation =
        || cluster.get(NAMESPACE, "deployment", NAME)["metadata"]["generation"].clone();
    let before = generation();
    operator.install(false);
    assert_eq!(generation(), before);

    operator.install(true);
    let second = eventually("a new leader is elected", || {
        operator.leader().filter(|it| *it != first)
    });
    let starts = cluster.logs(NAMESPACE, &second, NAME);
    assert!(starts.contains("UpgradeEtcdVersion=true"), "{starts}");
    let map = cluster.get(NAMESPACE, "configmap", deploy::CONFIG_MAP);
    assert_eq!(deploy::gate_of(&map), Some(true));

    let service = cluster.service(NAMESPACE, "druid-metrics");
    let gate = "kubernetes_feature_enabled{name=\"UpgradeEtcdVersion\",stage=\"ALPHA\"} 1";
    eventually("metrics are served", || {
        get(service, 8080, "/metrics").filter(|text| text.contains(gate))
    });
    stands_by(&operator, &second);
    operator.install(false);
}

fn stands_by(operator: &Operator, leads: &str) {
    let cluster = &operator.cluster;
    let kubectl = |args: &[&str]| cluster.kubectl(&[&["--namespace", NAMESPACE], args].concat());
    kubectl(&["scale", DEPLOYMENT, "--replicas=2"]);
    cluster.await_rollout(NAMESPACE, DEPLOYMENT);
    let restarts = operator.pods().into_iter().map(|pod| {
        let status = &pod["status"]["containerStatuses"][0];
        status["restartCount"].as_u64().unwrap()
    });
    assert_eq!(restarts.sum::<u64>(), 0);
    assert_eq!(operator.leader().as_deref(), Some(leads));
    kubectl(&["delete", "pod", leads, "--wait=false"]);
    let start = Instant::now();
    eventually("the standby replica is the leader", || {
        operator.leader().filter(|it| it != leads)
    });
    let took = start.elapsed();
    assert!(took < SOON, "{took:?}");
}
