//! The members of a `StatefulSet` that is scaled to zero stop at different times.

use std::time::Duration;

use druid_sidecar_core::hibernation::LAST_REVISION;
use druid_sidecar_core::shutdown::SERVICE_REMOVAL_TIME;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use test_support::sidecar::Pod;
use test_support::sidecar::backed::{ask, put};

use super::{Namespace, leads, three_with_one_store};

fn create_stateful_set_without_replicas(namespace: &Namespace) {
    let labels = json!({ "app": "a" });
    namespace.cluster.apply(&[json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": { "name": "a", "namespace": namespace.name },
        "spec": {
            "replicas": 0, "serviceName": "a", "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{ "name": "etcd", "image": "unused" }] },
            },
        },
    })]);
}

/// Signals both containers, as kubelet does.
fn delete_pod(member: &Pod) {
    let sidecar = member.server.as_ref().unwrap().id();
    kill(Pid::from_raw(sidecar.cast_signed()), Signal::SIGTERM).unwrap();
    member.signal_etcd(Signal::SIGTERM);
}

#[test]
fn leader_stops_last_and_backs_up_the_writes_to_late_followers() {
    let namespace = Namespace::new("hibernation");
    let mut pods = three_with_one_store(&namespace);
    namespace.make(&["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"]);
    create_stateful_set_without_replicas(&namespace);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);

    let first = leads(&pods);
    let leader = &pods.members[first];
    let followers = [1, 2].map(|offset| &pods.members[(first + offset) % 3]);
    ask(leader, "/snapshot/full");

    // In a restart, the leader would have transferred leadership and stopped by then.
    delete_pod(leader);
    std::thread::sleep(SERVICE_REMOVAL_TIME + Duration::from_secs(1));
    let last = put(followers[0], "key", "acknowledged");
    followers.into_iter().for_each(delete_pod);

    namespace.await_holder("a-delta-snap", &last.to_string());
    let lease = &namespace.leases()[&leader.name];
    assert_eq!(
        lease["metadata"]["annotations"][LAST_REVISION],
        last.to_string()
    );
}
