//! Somebody changes his mind, or the spec, in the middle of a roll.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use test_support::operator::etcd::{Address, Tls};
use test_support::operator::namespace::{Namespace, Pod, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

pub(crate) fn upgrade(policy: &Value) -> Value {
    json!({ "spec": { "upgrade": policy } })
}

/// Goes up, and holds the last member. Returns its name.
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
fn a_changed_image_is_put_back_and_the_way_back_leaves_the_held_member_alone_under_restricted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "back");
    // Nobody may have a directory of the node there, as the others have for their backups.
    let restricted = "pod-security.kubernetes.io/enforce=restricted";
    ns.kubectl(&["label", "namespace", ns.name, restricted]);
    let mut spec = ns.spec("main");
    spec["backup"] = json!({});
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    an_image_that_somebody_changes_in_a_pod_is_told_and_put_back(&ns);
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

fn an_image_that_somebody_changes_in_a_pod_is_told_and_put_back(ns: &Namespace) {
    let before = ns.pods("main");
    ns.patch("main", &upgrade(&json!({ "paused": true })));
    let image = before["main-1"].image.replace(OLD, NEW);
    let patch = json!({ "spec": { "containers": [{ "name": "etcd", "image": image }] } });
    ns.kubectl(&["patch", "pod", "main-1", "--patch", &patch.to_string()]);
    ns.until("main", "says which release the member runs", |it| {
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
fn what_is_changed_in_the_middle_is_there_in_the_end() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "edited");
    ns.ready("main", &ns.spec("main"));
    let (before, since) = (ns.pods("main"), ns.mark());
    let writer = Writer::start(Address::plain(ns.client("main")));
    held(&ns, &before, None);

    let memory = json!({ "requests": { "memory": "64Mi" } });
    ns.patch(
        "main",
        &json!({ "spec": {
            "etcd": { "resources": memory }, "upgrade": { "holdLast": false },
        } }),
    );
    ns.await_release("main", NEW);
    ns.await_ready("main");
    assert_eq!(ns.versions("main", None), [NEW.to_owned()].into());
    let created = ns.restarts_since(since);
    assert_eq!(created.len(), 3, "{created:?}");
    assert!(created.values().all(|it| *it <= 2), "{created:?}");
    for pod in ns.member_pods() {
        let containers = pod["spec"]["containers"].as_array().unwrap();
        let etcd = containers.iter().find(|it| it["name"] == "etcd").unwrap();
        assert_eq!(etcd["resources"], memory, "{}", pod["metadata"]["name"]);
    }
    // Another template is another attempt, which has a snapshot of its own.
    assert_eq!(ns.tasks().len(), 2, "{:?}", ns.tasks());
    writer.finish();
}

#[test]
fn volumes_grow_where_their_class_lets_them_and_nothing_else_stops() {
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
        eventually("the rest of the edit is there", || {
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
    let why = ns.until("fixed", "says why its volume stays as it is", |it| {
        let errors = it["status"]["lastErrors"].to_string();
        errors.contains("fixed-fixed-0").then_some(errors)
    });
    assert!(why.contains("spec.storageCapacity"), "{why}");
}
