//! Scaling in and out under write load.

use std::time::{Duration, Instant};

use serde_json::json;

use test_support::operator::Operator;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::writer::Writer;

/// Sets the replica count and waits until scaling is complete. Returns the elapsed time.
fn scale(ns: &Namespace, members: usize) -> Duration {
    let since = Instant::now();
    ns.patch("main", &json!({ "spec": { "replicas": members } }));
    ns.until("main", "has finished scaling", |it| {
        let followed = it["status"]["observedGeneration"] == it["metadata"]["generation"];
        let done = condition(it, "ScaleOperationComplete") == "True";
        (followed && done).then_some(())
    });
    assert_eq!(ns.pods("main").len(), members);
    since.elapsed()
}

/// Returns the ordinals of the existing PVCs.
fn volumes(ns: &Namespace) -> Vec<String> {
    let claims = ns.list("persistentvolumeclaims").into_iter();
    let names = claims.filter_map(|it| Some(it["metadata"]["name"].as_str()?.to_owned()));
    let mut all: Vec<_> = names
        .filter_map(|it| Some(it.rsplit_once('-')?.1.to_owned()))
        .collect();
    all.sort();
    all
}

#[test]
fn scaling_from_five_to_three_to_one_to_three_loses_no_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "scales");
    let mut spec = ns.spec("main");
    spec["replicas"] = json!(5);
    ns.ready("main", &spec);
    let before = ns.pods("main");
    let writer = Writer::start(Address::plain(ns.client("main")));
    let mut took = vec![scale(&ns, 3)];
    writer.await_more();
    assert_eq!(volumes(&ns), ["0", "1", "2", "3", "4"]);
    let deletes = json!({ "whenScaled": "Delete" });
    let deletes = json!({ "spec": { "persistentVolumeClaimRetentionPolicy": deletes } });
    ns.patch("main", &deletes);
    took.push(scale(&ns, 1));
    writer.await_more();
    // The remaining member is not restarted.
    assert_eq!(ns.pods("main")["main-0"], before["main-0"]);
    assert_eq!(volumes(&ns), ["0", "3", "4"]);
    took.push(scale(&ns, 3));
    writer.await_more();
    writer.check_gap(&format!("5, 3, 1 and 3 members in {took:.1?}"));
    writer.finish();
}
