//! The members of a `StatefulSet` that is scaled to zero stop at different times.

use std::time::{Duration, Instant};

use druid_sidecar_core::hibernation::{LAST_REVISION, LEADER_WAIT};
use druid_sidecar_core::shutdown::SERVICE_REMOVAL_TIME;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use test_support::etcd::Release::{V3_5_27, V3_5_34};
use test_support::sidecar::Pod;
use test_support::sidecar::backed::{ask, enable_auth, put, terminate_server};

use super::{Namespace, leads, three_with_one_store, with_one_store};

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

#[test]
fn follower_stops_at_once_although_its_status_requires_a_password() {
    let namespace = Namespace::new("hibernation-password");
    let mut pods = with_one_store(&namespace, V3_5_34, 3);
    namespace.make(&["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"]);
    create_stateful_set_without_replicas(&namespace);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    let leader = leads(&pods);
    enable_auth(&mut pods.members[leader]);

    let follower = &mut pods.members[(leader + 1) % 3];
    let signaled_at = Instant::now();
    follower.signal_etcd(Signal::SIGTERM);
    follower.etcd_ended();

    assert!(follower.log("etcd").contains("all members are stopping"));
    assert!(signaled_at.elapsed() < LEADER_WAIT);
}

#[test]
fn single_member_records_its_revision_although_etcd_has_stopped_first() {
    let namespace = Namespace::new("hibernation-single");
    let mut pods = with_one_store(&namespace, V3_5_27, 1);
    namespace.make(&["a-0", "a-full-snap", "a-delta-snap"]);
    create_stateful_set_without_replicas(&namespace);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    leads(&pods);

    let member = &mut pods.members[0];
    ask(member, "/snapshot/full");
    let last = put(member, "key", "acknowledged");
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    terminate_server(member);

    let annotations = &namespace.leases()["a-0"]["metadata"]["annotations"];
    assert_eq!(annotations[LAST_REVISION], last.to_string());
}
