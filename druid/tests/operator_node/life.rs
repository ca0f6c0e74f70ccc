//! The Etcd lifecycle: hibernation, drift correction, deletion, and concurrent upgrades in one namespace.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::edits::upgrade;
use test_support::operator::namespace::{Namespace, Pod};
use test_support::operator::{NEW, OLD, Operator, eventually};

fn replicas(count: u8) -> Value {
    json!({ "spec": { "replicas": count } })
}

#[test]
#[ignore = "slow: the StatefulSet controller recreates a paused member, and the kubelet upgrades three at once"]
fn single_members_keep_their_version_while_paused_and_then_upgrade_concurrently() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "singles");
    let mut without_store = ns.single("events");
    without_store["backup"] = json!({});
    ns.create("other", &ns.single("other"));
    ns.create("events", &without_store);
    ns.ready("main", &ns.single("main"));

    hibernate_and_request_a_paused_upgrade(&ns);
    ns.patch("main", &replicas(1));
    ns.await_ready("main");
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());

    recreate_stateful_set(&ns);
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
    assert!(ns.tasks().is_empty(), "{:?}", ns.tasks());

    assert_concurrent_upgrades_snapshot_only_with_a_store(&ns);
}

fn hibernate_and_request_a_paused_upgrade(ns: &Namespace) {
    ns.patch("main", &replicas(0));
    eventually("all pods have ended", || {
        ns.pods("main").is_empty().then_some(())
    });

    ns.patch(
        "main",
        &upgrade(&json!({ "enabled": true, "paused": true })),
    );
    let hibernated = ns.until("main", "is reconciled", |it| {
        let seen = it["status"]["observedGeneration"] == it["metadata"]["generation"];
        seen.then(|| it.clone())
    });
    assert_eq!(hibernated["status"]["lastOperation"]["state"], "Succeeded");

    let series = |name: &str| format!("{name}{{etcd_namespace=\"{}\",etcd=\"main\"", ns.name);
    eventually("metrics report no members", || {
        let metrics = ns.operator.metrics()?;
        let no_members = series("druid_etcd_members") + "} 0\n";
        let has_conditions = metrics.contains(&series("druid_etcd_condition"));
        (metrics.contains(&no_members) && !has_conditions).then_some(())
    });
}

fn recreate_stateful_set(ns: &Namespace) {
    let before = ns.pods("main");
    ns.kubectl(&["delete", "statefulset", "main"]);
    eventually("the pod is recreated", || {
        let pod = ns.pods("main").remove("main-0")?;
        (pod.uid != before["main-0"].uid).then_some(())
    });
    ns.await_ready("main");
}

fn assert_concurrent_upgrades_snapshot_only_with_a_store(ns: &Namespace) {
    let all = ["main", "other", "events"];
    for etcd in all {
        ns.await_ready(etcd);
    }

    let (before, since) = (all.map(|it| ns.pods(it)), ns.mark());
    for etcd in all {
        ns.patch(etcd, &upgrade(&json!({ "enabled": true, "paused": false })));
    }
    for (etcd, before) in all.into_iter().zip(&before) {
        let status = ns.await_phase(etcd, 1, NEW, "Succeeded");
        assert_eq!(status["snapshot"].is_null(), etcd == "events", "{status}");
        ns.restarted_once(etcd, before, since);
        assert_eq!(ns.versions(etcd, None), [NEW.to_owned()].into());
    }

    let tasks: Vec<_> = ns.tasks().into_keys().collect();
    assert_eq!(tasks, ["main-upgrade-1-try-1", "other-upgrade-1-try-1"]);
    assert!(ns.tasks().values().all(|it| it == "Succeeded"));
}

#[test]
fn owned_objects_are_repaired_and_are_deleted_with_their_etcd() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "heals");
    ns.ready("main", &ns.single("main"));
    let before = ns.pods("main");
    let kinds = "services,configmaps,leases,statefulsets,serviceaccounts,roles,rolebindings,\
                 poddisruptionbudgets,pods";
    let its = || {
        let of = "app.kubernetes.io/part-of=main";
        let names = ns.kubectl(&["get", kinds, "--selector", of, "-o", "name"]);
        names.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let there = its();
    for (kind, name) in [("service", "main-client"), ("configmap", "main-config")] {
        let uid = |it: &Value| it["metadata"]["uid"].clone();
        let old = uid(&ns.operator.cluster.get(ns.name, kind, name));
        ns.kubectl(&["delete", kind, name]);
        eventually("the object is recreated", || {
            let all = ns.list(kind).into_iter();
            all.into_iter()
                .find(|it| it["metadata"]["name"] == name && uid(it) != old)
        });
    }
    let config = json!({ "data": { "etcd.conf.yaml": "name: somebody" } });
    let other = json!({ "app.kubernetes.io/part-of": "somebody" });
    let selector = json!({ "spec": { "selector": other } });
    for (kind, name, edit) in [
        ("configmap", "main-config", config),
        ("service", "main-client", selector),
    ] {
        let right = ns.operator.cluster.get(ns.name, kind, name);
        let edit = ["--type=merge", "--patch", &edit.to_string()];
        ns.kubectl(&[&["patch", kind, name][..], &edit].concat());
        eventually("the edit is reverted", || {
            let now = ns.operator.cluster.get(ns.name, kind, name);
            let same = ["data", "spec"].iter().all(|it| now[it] == right[it]);
            same.then_some(())
        });
    }
    ns.await_ready("main");
    let of_it = "{etcd_namespace=\"heals\",etcd=\"main\"";
    let ready = format!("druid_etcd_members_ready{of_it}}} 1\n");
    eventually("metrics report the ready member", || {
        ns.operator.metrics()?.contains(&ready).then_some(())
    });
    assert_eq!(its(), there);
    assert_eq!(ns.pods("main"), before);

    assert_upgrade_resumes_after_pause(&ns, &before);
    ns.kubectl(&[
        "delete",
        "etcds.druid.gardener.cloud",
        "main",
        "--timeout=60s",
    ]);
    eventually("all owned objects are deleted", || {
        its().is_empty().then_some(())
    });
    eventually("its tasks are gone", || ns.tasks().is_empty().then_some(()));
    assert_eq!(ns.list("persistentvolumeclaims").len(), 1);
    eventually("the Etcd's metrics are removed", || {
        (!ns.operator.metrics()?.contains(of_it)).then_some(())
    });
}

/// Asserts that a paused upgrade restarts no member, and completes once resumed.
fn assert_upgrade_resumes_after_pause(ns: &Namespace, before: &BTreeMap<String, Pod>) {
    ns.patch(
        "main",
        &json!({ "spec": { "upgrade": { "enabled": true, "paused": true } } }),
    );
    ns.until("main", "is paused", |it| {
        (it["status"]["upgrade"]["phase"] == "Paused").then_some(())
    });
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(ns.pods("main"), *before);
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
    ns.patch(
        "main",
        &json!({ "spec": { "upgrade": { "paused": false } } }),
    );
    ns.await_phase("main", 1, NEW, "Succeeded");
}
