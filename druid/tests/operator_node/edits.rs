//! Changes to the spec or to pods, including during a rolling update.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use test_support::operator::etcd::{Address, Tls};
use test_support::operator::namespace::{Namespace, Pod, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

pub(crate) fn upgrade(policy: &Value) -> Value {
    json!({ "spec": { "upgrade": policy } })
}

/// Starts an upgrade with `holdLast`. Returns the name of the held member.
pub(crate) fn held(ns: &Namespace, before: &BTreeMap<String, Pod>, tls: Option<&Tls>) -> String {
    let policy = json!({ "enabled": true, "holdLast": true });
    ns.patch("main", &upgrade(&policy));
    let status = ns.until("main", "holds the last member", |it| {
        let upgrade = &it["status"]["upgrade"];
        let held = upgrade["phase"] == "Paused" && upgrade["reason"] == "HeldLast";
        held.then(|| upgrade.clone())
    });
    let after = ns.pods("main");
    let same = after.iter().filter(|(name, pod)| before[*name] == **pod);
    let same: Vec<_> = same.map(|(name, _)| name.clone()).collect();
    let [last] = same.as_slice() else {
        panic!("{same:?}");
    };
    assert!(text(&status["message"]).contains(last), "{status}");
    let both = [OLD.to_owned(), NEW.to_owned()];
    assert_eq!(ns.versions("main", tls), both.into());
    last.clone()
}

#[test]
#[ignore = "slow: Pod Security admission allows in-place restarts, and etcd 3.4 rejoins a mixed cluster"]
fn an_edited_image_is_reverted_and_rollback_skips_the_held_member_under_restricted_pod_security() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "back");
    // The restricted profile forbids the hostPath volume that a local backup store requires.
    let restricted = "pod-security.kubernetes.io/enforce=restricted";
    ns.kubectl(&["label", "namespace", ns.name, restricted]);
    let mut spec = ns.spec("main");
    spec["backup"] = json!({});
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    assert_edited_image_is_reported_and_reverted(&ns);
    let (before, since) = (ns.pods("main"), ns.mark());
    let last = held(&ns, &before, None);

    ns.patch("main", &upgrade(&json!({ "enabled": false })));
    ns.await_phase("main", 3, OLD, "Succeeded");
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
    assert_eq!(ns.pods("main")[&last], before[&last]);
    let after = ns.pods("main");
    assert!(
        after.iter().all(|(name, it)| it.uid == before[name].uid),
        "not in place: {after:?}"
    );
    let created = ns.restarts_since(since);
    assert_eq!(created.len(), 2, "{created:?}");
    assert!(created.values().all(|it| *it == 2), "{created:?}");
    writer.finish();
}

fn assert_edited_image_is_reported_and_reverted(ns: &Namespace) {
    let before = ns.pods("main");
    ns.patch("main", &upgrade(&json!({ "paused": true })));
    let image = before["main-1"].image.replace(OLD, NEW);
    let patch = json!({ "spec": { "containers": [{ "name": "etcd", "image": image }] } });
    ns.kubectl(&["patch", "pod", "main-1", "--patch", &patch.to_string()]);
    ns.until("main", "reports the member's version", |it| {
        let members = it["status"]["upgrade"]["members"].as_array()?;
        let changed = members.iter().find(|it| it["name"] == "main-1")?;
        (changed["version"] == NEW).then_some(())
    });

    ns.patch("main", &upgrade(&json!({ "paused": false })));
    ns.await_phase("main", 1, OLD, "Succeeded");
    ns.await_ready("main");
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
    let after = ns.pods("main");
    for same in ["main-0", "main-2"] {
        assert_eq!(after[same], before[same]);
    }
}

#[test]
fn volumes_expand_if_their_class_allows_and_other_changes_apply_regardless() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "grows");
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "grows" },
        "provisioner": "kubernetes.io/host-path", "allowVolumeExpansion": true,
    });
    ns.operator.cluster.apply(&[class]);
    let memory = json!({ "requests": { "memory": "64Mi" } });
    let edit = json!({ "spec": {
        "storageCapacity": "2Gi", "etcd": { "resources": memory },
    } });
    for (etcd, class) in [("main", "grows"), ("fixed", "host-path")] {
        let mut spec = ns.single(etcd);
        spec["storageCapacity"] = json!("1Gi");
        spec["storageClass"] = json!(class);
        ns.create(etcd, &spec);
    }
    for etcd in ["main", "fixed"] {
        ns.await_ready(etcd);
        ns.patch(etcd, &edit);
    }
    let asked = |etcd: &str| {
        let name = format!("{etcd}-{etcd}-0");
        let claim = ns.operator.cluster.get(ns.name, "pvc", &name);
        text(&claim["spec"]["resources"]["requests"]["storage"])
    };
    for etcd in ["main", "fixed"] {
        eventually("the resource requests are applied", || {
            let pods = ns.member_pods().into_iter();
            let name = format!("{etcd}-0");
            let pod = pods
                .into_iter()
                .find(|it| it["metadata"]["name"] == name.as_str())?;
            let containers = pod["spec"]["containers"].as_array()?.clone();
            let its = containers.iter().find(|it| it["name"] == "etcd")?;
            (its["resources"] == memory).then_some(())
        });
    }
    ns.await_ready("main");
    assert_eq!(
        (asked("main"), asked("fixed")),
        ("2Gi".into(), "1Gi".into())
    );
    let why = ns.until("fixed", "reports why its PVC cannot expand", |it| {
        let errors = it["status"]["lastErrors"].to_string();
        errors.contains("fixed-fixed-0").then_some(errors)
    });
    assert!(why.contains("spec.storageCapacity"), "{why}");
}
