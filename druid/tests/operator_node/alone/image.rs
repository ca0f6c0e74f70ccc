//! An image that is not there: one member finds out, or those of a cluster that is yet to come up.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::common_operator::audit::Mark;
use crate::common_operator::namespace::{Namespace, Pod, condition, text};
use crate::common_operator::{NEW, OLD, Operator, eventually};

/// Gives a release an image of etcd that is nowhere.
pub(super) fn nowhere(objects: &mut [Value], name: &str) {
    // Nothing listens there.
    in_registry(objects, name, "127.0.0.1:1");
}

/// Gives a release an image of etcd in this registry.
pub(super) fn in_registry(objects: &mut [Value], name: &str, registry: &str) {
    change_images(objects, |all| {
        let next = all.iter_mut().find(|it| it["name"] == name).unwrap();
        next["ref"] = json!(format!("{registry}/druid:etcd-3.5.27"));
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
    // The operator reads it at its start.
    let is = |it: &&mut Value| it["kind"] == "Deployment";
    let deployment = objects.iter_mut().find(is).unwrap();
    let annotations = &mut deployment["spec"]["template"]["metadata"]["annotations"];
    annotations["checksum/images"] = json!("changed");
}

/// `before`: the pods of the Etcd `main` before it was to go to a release whose image is nowhere.
pub(super) fn costs_one_member_a_restart_and_no_more(
    ns: &Namespace,
    before: &BTreeMap<String, Pod>,
    since: Mark,
) {
    let upgrade = ns.await_phase("main", 1, NEW, "RolledBack");
    assert!(
        text(&upgrade["message"]).contains("ErrImagePull")
            || text(&upgrade["message"]).contains("ImagePullBackOff"),
        "{upgrade}"
    );
    ns.await_event("Warning", "UpgradeRolledBack");
    let replaced = ns.await_event("Normal", "PodReplaced");
    assert!(
        text(&replaced["note"]).contains("ImageCheckFailed"),
        "{replaced}"
    );
    let after = ns.pods("main");
    let other: Vec<_> = after
        .iter()
        .filter(|(name, it)| before[*name] != **it)
        .collect();
    assert_eq!(other.len(), 1, "{after:?}");
    assert!(
        after.values().all(|it| it.image.ends_with(OLD)),
        "{after:?}"
    );
    // Once for the new release, once back.
    assert_eq!(ns.restarts_since(since).get(other[0].0), Some(&2));
    assert_eq!(condition(&ns.etcd("main"), "UpgradeComplete"), "False");
    eventually("it is well", || {
        (condition(&ns.etcd("main"), "AllMembersReady") == "True").then_some(())
    });
}

#[test]
fn pods_that_wait_for_an_image_are_made_anew_once_another_is_named() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "stranded");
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
