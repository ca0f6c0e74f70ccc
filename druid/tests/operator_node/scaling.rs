//! Scaling in and out under write load.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::json;

use super::large::{OFFLOADED_BYTES, assert_no_hash_in_etcd};
use test_support::operator::Operator;
use test_support::operator::etcd::{Address, fill};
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

/// Connects to the client Service repeatedly during an operation, and asserts that no connection is refused.
fn without_refused_connections<T: Send>(ns: &Namespace, operation: impl FnOnce() -> T + Send) -> T {
    let service = SocketAddr::new(ns.client("main"), 2379);
    std::thread::scope(|scope| {
        let running = scope.spawn(operation);
        let mut refused = 0;
        while !running.is_finished() {
            let connected = TcpStream::connect_timeout(&service, Duration::from_secs(1));
            if connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                refused += 1;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        assert_eq!(refused, 0);
        running.join().unwrap()
    })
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
    fill(&Address::plain(ns.client("main")), OFFLOADED_BYTES);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let mut took = vec![without_refused_connections(&ns, || scale(&ns, 3))];
    assert_no_hash_in_etcd(&ns, "main");
    writer.await_more();
    assert_eq!(volumes(&ns), ["0", "1", "2", "3", "4"]);
    let deletes = json!({ "whenScaled": "Delete" });
    let deletes = json!({ "spec": { "persistentVolumeClaimRetentionPolicy": deletes } });
    ns.patch("main", &deletes);
    took.push(without_refused_connections(&ns, || scale(&ns, 1)));
    writer.await_more();
    // The remaining member is not restarted.
    assert_eq!(ns.pods("main")["main-0"], before["main-0"]);
    assert_eq!(volumes(&ns), ["0", "3", "4"]);
    took.push(scale(&ns, 3));
    writer.await_more();
    writer.check_gap(&format!("5, 3, 1 and 3 members in {took:.1?}"));
    writer.finish();
}

/// Limits the number of PVCs in the namespace, and waits until the limit is enforced.
fn limit_volumes(ns: &Namespace, limit: usize) {
    let hard = json!({ "persistentvolumeclaims": limit.to_string() });
    ns.operator.cluster.apply(&[json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": { "name": "volumes", "namespace": ns.name },
        "spec": { "hard": hard },
    })]);
    ns.until("main", "has an enforced quota", |_| {
        let status = ns.list("resourcequotas").pop()?["status"].take();
        (status["hard"] == hard && status["used"].is_object()).then_some(())
    });
}

/// Scales out to three while a quota admits only `admitted` members, and waits until these serve and the scale-out has
/// stalled.
fn stall_scale_out(ns: &Namespace, admitted: usize) {
    limit_volumes(ns, admitted);
    ns.patch("main", &json!({ "spec": { "replicas": 3 } }));
    ns.until("main", "has stalled", |it| {
        let mut conditions = it["status"]["conditions"].as_array()?.iter();
        let is_stalled = conditions.any(|it| it["reason"] == "ScaleOutStalled");
        (is_stalled && it["status"]["readyReplicas"] == admitted).then_some(())
    });
}

fn await_budget(ns: &Namespace, min_available: usize) {
    ns.until("main", "has a budget for its voters", |_| {
        let budget = ns.list("poddisruptionbudgets").pop()?;
        (budget["spec"]["minAvailable"] == min_available).then_some(())
    });
}

#[test]
#[ignore = "slow: a quota withholds PVCs, the CRD admits the revert, and etcd shrinks from two voters to one"]
fn a_stalled_scale_out_is_reverted_before_and_after_a_member_has_joined() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "stalls");
    ns.ready("main", &ns.single("main"));
    let writer = Writer::start(Address::plain(ns.client("main")));

    // A single voter has no quorum to protect, so it may be drained. Two voters need each other.
    for (admitted, min_available) in [(1, 0), (2, 2)] {
        stall_scale_out(&ns, admitted);
        await_budget(&ns, min_available);

        scale(&ns, 1);
        ns.await_ready("main");
        writer.await_more();
    }
    writer.finish();
}
