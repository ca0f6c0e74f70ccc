//! Images that are missing, or that contain another etcd version than the image vector states.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use test_support::cluster::Cluster;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, Pod, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

/// Points an image vector entry to an image that cannot be pulled.
fn nowhere(objects: &mut [Value], name: &str) {
    // Nothing listens there.
    in_registry(objects, name, "127.0.0.1:1");
}

/// Points an image vector entry to the given registry.
pub(super) fn in_registry(objects: &mut [Value], name: &str, registry: &str) {
    set_image(objects, name, &format!("{registry}/druid:etcd-3.5.27"));
}

/// Changes one entry of the image vector, and keeps its `etcdVersion`.
pub(super) fn set_image(objects: &mut [Value], name: &str, image: &str) {
    change_images(objects, |all| {
        let entry = all.iter_mut().find(|it| it["name"] == name).unwrap();
        entry["ref"] = json!(image);
    });
}

/// Changes the image vector among the operator's objects.
pub(super) fn change_images(objects: &mut [Value], change: impl FnOnce(&mut Vec<Value>)) {
    let map = |it: &&mut Value| it["metadata"]["name"] == "druid-images";
    let map = objects.iter_mut().find(map).unwrap();
    let mut images: Value =
        serde_json::from_str(map["data"]["images.yaml"].as_str().unwrap()).unwrap();
    change(images["images"].as_array_mut().unwrap());
    map["data"]["images.yaml"] = json!(images.to_string());
    // The operator reads the image vector only at startup.
    let is = |it: &&mut Value| it["kind"] == "Deployment";
    let deployment = objects.iter_mut().find(is).unwrap();
    let annotations = &mut deployment["spec"]["template"]["metadata"]["annotations"];
    annotations["checksum/images"] = json!("changed");
}

/// Waits until the upgrade of the Etcd `main` is refused for its image, and checks that the pods in `before` still
/// serve without a restart. Returns the message.
pub(super) fn await_image_refusal(ns: &Namespace, before: &BTreeMap<String, Pod>) -> String {
    let upgrade = ns.await_phase("main", 1, NEW, "Refused");
    assert_eq!(upgrade["reason"], "ImageUnusable", "{upgrade}");
    assert_eq!(ns.pods("main"), *before);
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
    assert_eq!(condition(&ns.etcd("main"), "AllMembersReady"), "True");
    let set = ns.operator.cluster.get(ns.name, "statefulset", "main");
    let etcd = &set["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(etcd["image"], before["main-0"].image);
    text(&upgrade["message"])
}

#[test]
#[ignore = "slow: a new Etcd starts on an image that contains another patch version than its entry declares"]
fn new_etcd_with_a_mislabeled_image_is_reported_and_repaired() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "mislabeled");
    ns.operator.cluster.load_images(&["3.5.34"]);
    ns.operator.install_with(true, |all| {
        set_image(all, "etcd-wrapper-next", &Cluster::image("3.5.34"));
    });
    let mut spec = ns.spec("main");
    spec.as_object_mut().unwrap().remove("upgrade");
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));

    let upgrade = ns.await_phase("main", 1, NEW, "Refused");
    assert_eq!(upgrade["reason"], "ImageUnusable", "{upgrade}");
    assert_eq!(upgrade["revisions"][0]["version"], "3.5.34", "{upgrade}");

    ns.operator.install(true);
    ns.await_release("main", NEW);
    assert_eq!(ns.versions("main", None), [NEW.to_owned()].into());
    writer.finish();
    ns.operator.install(false);
}

/// Creates the single-member Etcd `main` with an image that cannot be pulled, and then corrects the image vector.
pub(super) fn assert_pod_without_its_image_is_recreated_when_the_image_changes(ns: &Namespace) {
    ns.operator
        .install_with(false, |all| nowhere(all, "etcd-wrapper"));
    ns.create("main", &ns.single("main"));
    eventually("its pods wait for their image", || {
        let pods = ns.list("pods");
        let waits = |pod: &Value| {
            let all = pod["status"]["containerStatuses"].as_array();
            let mut all = all.into_iter().flatten();
            all.any(|it| text(&it["state"]["waiting"]["reason"]).contains("ImagePull"))
        };
        (pods.len() == 1 && pods.iter().all(waits)).then_some(())
    });

    let before = ns.pods("main");
    ns.operator.install(false);
    ns.await_ready("main");
    let after = ns.pods("main");
    assert!(
        after.iter().all(|(name, it)| it.uid != before[name].uid),
        "{after:?}"
    );
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
}
