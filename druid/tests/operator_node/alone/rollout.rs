//! Two waves by the guide to fleets: an image that is nowhere stops the second one, until it is there.

use serde_json::{Value, json};

use super::image::{costs_one_member_a_restart_and_no_more, nowhere};
use crate::common_manual::blocks;
use crate::common_operator::etcd::Address;
use crate::common_operator::namespace::Namespace;
use crate::common_operator::writer::Writer;
use crate::common_operator::{NEW, Operator};
use crate::operator_node::docs::Shell;

fn in_waves(objects: &mut [Value]) {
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

#[test]
fn a_bad_image_costs_one_member_a_restart_and_its_wave_stops_the_rest_until_it_is_acknowledged() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "fleet");
    for (etcd, replicas) in [("main", 3), ("other", 1)] {
        let mut spec = ns.spec(etcd);
        (spec["upgrade"], spec["replicas"]) = (json!({}), json!(replicas));
        ns.create(etcd, &spec);
    }
    ns.await_ready("main");
    ns.await_ready("other");
    let (shell, mut guide) = (Shell::new(&ns), blocks("fleet.md").into_iter());
    shell.follow(guide.next());
    let untouched = ns.pods("other");
    let (before, since) = (ns.pods("main"), ns.mark());
    let writer = Writer::start(Address::plain(ns.client("main")));

    ns.operator.install_with(true, |all| {
        in_waves(all);
        nowhere(all, "etcd-wrapper-next");
    });
    costs_one_member_a_restart_and_no_more(&ns, &before, since);
    writer.finish();
    shell.run(
        "kubectl druid upgrade status -A | grep 'stopped: 1 failed'",
        0,
    );
    shell.run("kubectl druid upgrade plan", 1);
    ns.operator.install_with(true, |all| in_waves(all));
    assert_eq!(ns.etcd("other")["status"]["upgrade"]["pendingVersion"], NEW);
    assert_eq!(ns.pods("other"), untouched);

    shell.run("kubectl druid upgrade acknowledge main", 0);
    let first = ns.await_phase("main", 2, NEW, "Succeeded");
    let second = ns.await_phase("other", 1, NEW, "Succeeded");
    assert!(
        first["finishedAt"].as_str() <= second["startedAt"].as_str(),
        "{first} {second}"
    );
    assert!(
        first["longestWriteGapMilliseconds"].as_i64() >= Some(50),
        "{first}"
    );
    shell.follow(guide);
    let operator = std::sync::Arc::clone(&ns.operator);
    drop(ns);
    operator.install(false);
}
