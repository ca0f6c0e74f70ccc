//! Somebody changes his mind, or the spec, in the middle of a roll.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::common_operator::etcd::{Address, Tls};
use crate::common_operator::space::{Pod, Space, text};
use crate::common_operator::writer::Writer;
use crate::common_operator::{NEW, OLD, Operator, eventually};

pub(crate) fn upgrade(policy: &Value) -> Value {
    json!({ "spec": { "upgrade": policy } })
}

/// Goes up, and holds the last member. Returns its name.
pub(crate) fn held(space: &Space, before: &BTreeMap<String, Pod>, tls: Option<&Tls>) -> String {
    let policy = json!({ "enabled": true, "holdLast": true });
    space.patch("main", &upgrade(&policy));
    let status = space.until("main", "holds the last member", |it| {
        let upgrade = &it["status"]["upgrade"];
        let held = upgrade["phase"] == "Paused" && upgrade["reason"] == "HeldLast";
        held.then(|| upgrade.clone())
    });
    let after = space.pods("main");
    let same = after.iter().filter(|(name, pod)| before[*name] == **pod);
    let same: Vec<_> = same.map(|(name, _)| name.clone()).collect();
    let [last] = same.as_slice() else {
        panic!("{same:?}");
    };
    assert!(text(&status["message"]).contains(last), "{status}");
    let both = [OLD.to_owned(), NEW.to_owned()];
    assert_eq!(space.versions("main", tls), both.into());
    last.clone()
}

#[test]
fn the_way_back_from_the_middle_leaves_the_member_that_was_held_alone_also_under_restricted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _works = Operator::works();
    let space = Space::new(operator, "back");
    // Nobody may have a directory of the node there, as the others have for their backups.
    let restricted = "pod-security.kubernetes.io/enforce=restricted";
    space.kubectl(&["label", "namespace", space.name, restricted]);
    let mut spec = space.spec("main");
    spec["backup"] = json!({});
    space.ready("main", &spec);
    let (before, since) = (space.pods("main"), space.mark());
    let writer = Writer::start(Address::plain(space.client("main")));
    let last = held(&space, &before, None);

    space.patch("main", &upgrade(&json!({ "enabled": false })));
    space.await_phase("main", 2, OLD, "Succeeded");
    assert_eq!(space.versions("main", None), [OLD.to_owned()].into());
    assert_eq!(space.pods("main")[&last], before[&last]);
    let after = space.pods("main");
    assert!(
        after.iter().all(|(name, it)| it.uid == before[name].uid),
        "not in place: {after:?}"
    );
    let made = space.made(since);
    assert_eq!(made.len(), 2, "{made:?}");
    assert!(made.values().all(|it| *it == 2), "{made:?}");
    writer.finish();
}

#[test]
fn what_is_changed_in_the_middle_is_there_in_the_end() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _works = Operator::works();
    let space = Space::new(operator, "edited");
    space.ready("main", &space.spec("main"));
    let (before, since) = (space.pods("main"), space.mark());
    let writer = Writer::start(Address::plain(space.client("main")));
    held(&space, &before, None);

    let memory = json!({ "requests": { "memory": "64Mi" } });
    space.patch(
        "main",
        &json!({ "spec": {
            "etcd": { "resources": memory }, "upgrade": { "holdLast": false },
        } }),
    );
    space.await_release("main", NEW);
    space.await_ready("main");
    assert_eq!(space.versions("main", None), [NEW.to_owned()].into());
    let made = space.made(since);
    assert_eq!(made.len(), 3, "{made:?}");
    assert!(made.values().all(|it| *it <= 2), "{made:?}");
    for pod in space.member_pods() {
        let containers = pod["spec"]["containers"].as_array().unwrap();
        let etcd = containers.iter().find(|it| it["name"] == "etcd").unwrap();
        assert_eq!(etcd["resources"], memory, "{}", pod["metadata"]["name"]);
    }
    // Another template is another attempt, which has a snapshot of its own.
    assert_eq!(space.tasks().len(), 2, "{:?}", space.tasks());
    writer.finish();
}

#[test]
fn an_image_that_somebody_changes_in_a_pod_is_told_and_put_back() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _works = Operator::works();
    let space = Space::new(operator, "drift");
    space.ready("main", &space.spec("main"));
    let (before, writer) = (
        space.pods("main"),
        Writer::start(Address::plain(space.client("main"))),
    );
    space.patch("main", &upgrade(&json!({ "paused": true })));
    let image = before["main-1"].image.replace(OLD, NEW);
    let patch = json!({ "spec": { "containers": [{ "name": "etcd", "image": image }] } });
    space.kubectl(&["patch", "pod", "main-1", "--patch", &patch.to_string()]);
    space.until("main", "says which release the member runs", |it| {
        let members = it["status"]["upgrade"]["members"].as_array()?;
        let changed = members.iter().find(|it| it["name"] == "main-1")?;
        (changed["version"] == NEW).then_some(())
    });

    space.patch("main", &upgrade(&json!({ "paused": false })));
    space.await_phase("main", 1, OLD, "Succeeded");
    space.await_ready("main");
    assert_eq!(space.versions("main", None), [OLD.to_owned()].into());
    let after = space.pods("main");
    for same in ["main-0", "main-2"] {
        assert_eq!(after[same], before[same]);
    }
    writer.finish();
}

#[test]
fn volumes_grow_where_their_class_lets_them_and_nothing_else_stops() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _works = Operator::works();
    let space = Space::new(operator, "grows");
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "grows" },
        "provisioner": "kubernetes.io/host-path", "allowVolumeExpansion": true,
    });
    space.operator.cluster.apply(&[class]);
    let memory = json!({ "requests": { "memory": "64Mi" } });
    let edit = json!({ "spec": {
        "storageCapacity": "2Gi", "etcd": { "resources": memory },
    } });
    for (etcd, class) in [("main", "grows"), ("fixed", "host-path")] {
        let mut spec = space.spec(etcd);
        spec["replicas"] = json!(1);
        spec["storageCapacity"] = json!("1Gi");
        spec["storageClass"] = json!(class);
        space.create(etcd, &spec);
    }
    for etcd in ["main", "fixed"] {
        space.await_ready(etcd);
        space.patch(etcd, &edit);
    }
    let asked = |etcd: &str| {
        let name = format!("{etcd}-{etcd}-0");
        let claim = space.operator.cluster.get(space.name, "pvc", &name);
        text(&claim["spec"]["resources"]["requests"]["storage"])
    };
    for etcd in ["main", "fixed"] {
        eventually("the rest of the edit is there", || {
            let pods = space.member_pods().into_iter();
            let name = format!("{etcd}-0");
            let pod = pods
                .into_iter()
                .find(|it| it["metadata"]["name"] == name.as_str())?;
            let containers = pod["spec"]["containers"].as_array()?.clone();
            let its = containers.iter().find(|it| it["name"] == "etcd")?;
            (its["resources"] == memory).then_some(())
        });
    }
    space.await_ready("main");
    assert_eq!(
        (asked("main"), asked("fixed")),
        ("2Gi".into(), "1Gi".into())
    );
    let why = space.until("fixed", "says why its volume stays as it is", |it| {
        let errors = it["status"]["lastErrors"].to_string();
        errors.contains("fixed-fixed-0").then_some(errors)
    });
    assert!(why.contains("spec.storageCapacity"), "{why}");
}
