//! The operator crashes after writes to the API server during an upgrade and a rollback. Each member is still restarted
//! once per direction, and only one snapshot is taken.

use std::ops::RangeInclusive;

use serde_json::{Value, json};

use test_support::operator::audit::{self, Mark};
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::{NEW, OLD, Operator};

#[derive(Clone, Copy, Debug)]
enum CrashPoint {
    /// After every n writes.
    Every(u32),
    /// Once, after n writes.
    Once(u32),
}

impl CrashPoint {
    fn arm(self, objects: &mut [Value]) {
        let (name, count) = match self {
            Self::Every(count) => ("DRUID_TEST_DIES_EVERY_WRITES", count),
            Self::Once(count) => ("DRUID_TEST_DIES_AFTER_WRITES", count),
        };
        let deployment = objects.iter_mut().find(|it| it["kind"] == "Deployment");
        let pod = &mut deployment.unwrap()["spec"]["template"]["spec"];
        let env = pod["containers"][0]["env"].as_array_mut().unwrap();
        env.push(json!({ "name": name, "value": count.to_string() }));
    }
}

/// Returns the restart count of each member and the number of tasks that the operator created.
fn acts(ns: &Namespace, since: Mark) -> ([usize; 3], usize) {
    let cluster = &ns.operator.cluster;
    let mut done = audit::of_operator(cluster, since, ns.name);
    done.retain(|it| it.code < 300);
    let done = |verb: &'static str, resource: &'static str| {
        let all = done.iter();
        all.filter(move |it| it.verb == verb && it.resource == resource)
    };
    let restarts = ["main-0", "main-1", "main-2"].map(|pod| {
        let object = cluster.get(ns.name, "pod", pod);
        let containers = object["status"]["containerStatuses"].as_array().unwrap();
        let etcd = containers.iter().find(|it| it["name"] == "etcd").unwrap();
        let in_place = usize::try_from(etcd["restartCount"].as_u64().unwrap()).unwrap();
        in_place + done("delete", "pods").filter(|it| it.name == pod).count()
    });
    (restarts, done("create", "etcdopstasks").count())
}

/// Sets the feature gate on a crashing operator and waits for the target version. Returns the restart count of each
/// member and the number of requested snapshots.
fn switched(ns: &Namespace, gate: bool, dies: CrashPoint) -> ([usize; 3], usize) {
    let since = ns.mark();
    let (before, _) = acts(ns, since);
    ns.operator.install_with(gate, |all| dies.arm(all));
    ns.await_release("main", if gate { NEW } else { OLD });
    let (after, tasks) = acts(ns, since);
    ([0, 1, 2].map(|it| after[it] - before[it]), tasks)
}

fn both_ways(ns: &Namespace, points: impl IntoIterator<Item = CrashPoint>) {
    let mut spec = ns.spec("main");
    // Without `spec.upgrade`, the Etcd follows the feature gate.
    spec.as_object_mut().unwrap().remove("upgrade");
    ns.ready("main", &spec);
    ns.until("main", "reports the first snapshot", |it| {
        (condition(it, "BackupReady") == "True").then_some(())
    });
    for dies in points {
        assert_eq!(switched(ns, true, dies), ([1; 3], 1), "up, {dies:?}");
        assert_eq!(switched(ns, false, dies), ([1; 3], 0), "back, {dies:?}");
    }
    ns.operator.install(false);
}

#[test]
#[ignore = "slow: the kubelet restarts members in place while the operator is in CrashLoopBackOff"]
fn repeated_operator_crashes_restart_each_member_once() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "crashes");
    // A restart takes three writes: the state ConfigMap, the status and the pod.
    both_ways(&ns, [3, 4].map(CrashPoint::Every));
}

/// Runs an upgrade and a rollback for each write. The writes are divided among three tests, and thereby among shards.
fn crash_after_each_write(namespace: &'static str, writes: RangeInclusive<u32>) {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, namespace);
    both_ways(&ns, writes.map(CrashPoint::Once));
}

#[test]
#[ignore = "nightly: 16 rolling updates"]
fn an_operator_crash_after_an_early_write_restarts_each_member_once() {
    crash_after_each_write("early-crash", 1..=8);
}

#[test]
#[ignore = "nightly: 16 rolling updates"]
fn an_operator_crash_after_a_middle_write_restarts_each_member_once() {
    crash_after_each_write("middle-crash", 9..=16);
}

#[test]
#[ignore = "nightly: 16 rolling updates"]
fn an_operator_crash_after_a_late_write_restarts_each_member_once() {
    crash_after_each_write("late-crash", 17..=24);
}
