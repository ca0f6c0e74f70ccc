//! A two-wave rollout that follows `docs/guides/fleet.md`. An image with the wrong etcd binary stops both waves until it is
//! corrected. The webhook is enabled, and must admit every request of the operator and of Kubernetes' controllers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::image::{await_image_refusal, set_image};
use super::webhook::{
    WebhookGuard, assert_controllers_can_delete, assert_users_are_denied, enable_webhook,
};
use crate::operator_node::docs::Shell;
use test_support::cluster::Cluster;
use test_support::docs::blocks;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

/// The image vector states that this image contains etcd 3.5.27, but it contains 3.6.15.
const MISLABELLED: &str = "3.5.27-1";

fn in_waves_with_webhook(objects: &mut Vec<Value>) {
    enable_webhook(objects);

    let rollout = json!({
        "waves": [{ "name": "canary", "selector": { "matchLabels": { "tier": "canary" } } }],
        "stop": { "writeGap": "30s" },
    });
    let map = objects
        .iter_mut()
        .find(|it| it["metadata"]["name"] == "druid-config")
        .unwrap();
    let file = &mut map["data"]["config.yaml"];
    *file = json!(format!("{}rollout: {rollout}\n", file.as_str().unwrap()));
}

fn create_etcds(ns: &Namespace) {
    for (etcd, replicas) in [("main", 3), ("other", 1)] {
        let mut spec = ns.spec(etcd);
        (spec["upgrade"], spec["replicas"]) = (json!({}), json!(replicas));
        ns.create(etcd, &spec);
    }
    for etcd in ["main", "other"] {
        ns.await_ready(etcd);
        // Members can be ready before their first Lease renewal, and `upgrade plan` refuses the Etcd until then.
        ns.until(etcd, "has renewed all member Leases", |it| {
            (condition(it, "ClusterIDMismatch") != "Unknown").then_some(())
        });
    }
}

fn assert_evicted_pod_keeps_its_version(ns: &Namespace) {
    let before = ns.pods("main")["main-1"].clone();
    let admin = ns.operator.cluster.admin();
    eventually("main-1 is evicted", || {
        admin.evict(ns.name, "main-1", false).then_some(())
    });
    let after = eventually("main-1 is recreated", || {
        ns.pods("main")
            .remove("main-1")
            .filter(|it| it.uid != before.uid)
    });
    assert_eq!(after.image, before.image);
    ns.await_ready("main");
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
}

#[test]
#[ignore = "slow: a real kubelet runs an image with the wrong etcd, which stops a rollout of several Etcds"]
fn a_wrong_binary_is_refused_without_a_restart_and_stops_the_rollout_until_it_is_corrected() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    operator
        .cluster
        .load_mislabelled_image(MISLABELLED, "3.6.15");
    let ns = Namespace::new(operator, "fleet");
    let webhook = WebhookGuard(Arc::clone(&ns.operator));
    ns.operator.install_with(false, enable_webhook);
    create_etcds(&ns);
    let (shell, mut guide) = (Shell::new(&ns), blocks("guides/fleet.md").into_iter());
    shell.follow(guide.next());
    let untouched = ns.pods("other");
    let before = ns.pods("main");
    let writer = Writer::start(Address::plain(ns.client("main")));

    ns.operator.install_with(true, |all| {
        in_waves_with_webhook(all);
        set_image(all, "etcd-wrapper-next", &Cluster::image(MISLABELLED));
    });
    let message = await_image_refusal(&ns, &before);
    assert!(message.contains("3.6.15"), "{message}");
    shell.run(
        "kubectl druid upgrade status -A | grep 'stopped: 1 failed'",
        0,
    );
    shell.run("kubectl druid upgrade plan", 1);
    assert_evicted_pod_keeps_its_version(&ns);
    assert_eq!(ns.etcd("other")["status"]["upgrade"]["pendingVersion"], NEW);
    assert_eq!(ns.pods("other"), untouched);

    ns.operator.install_with(true, in_waves_with_webhook);
    let first = ns.await_phase("main", 1, NEW, "Succeeded");
    let second = ns.await_phase("other", 1, NEW, "Succeeded");
    assert!(
        first["finishedAt"].as_str() <= second["startedAt"].as_str(),
        "{first} {second}"
    );
    assert!(
        first["longestWriteGapMilliseconds"].as_i64() >= Some(50),
        "{first}"
    );
    writer.finish();
    shell.follow(guide);

    assert_users_are_denied(&ns);
    assert_controllers_can_delete(&ns);
    drop(webhook);
    ns.operator.install(false);
}
