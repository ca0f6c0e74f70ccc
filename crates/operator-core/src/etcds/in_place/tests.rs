//! Tests for `etcds::in_place`.

use druid_api::names;
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::problem::Diagnostic as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::etcds::{MemberTemplate, NEXT, Process, incarnation, process};
use crate::render::file_checksum;

fn at(seconds: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)
}

fn read<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn template(release: &str) -> Value {
    json!({
        "metadata": { "annotations": { names::CONFIG_CHECKSUM: file_checksum(release) } },
        "spec": { "containers": [{ "name": "etcd", "image": release }] },
    })
}

fn pod(release: &str, id: &str, restarts: i32, state: &Value) -> Pod {
    let mut pod = template(release);
    pod["status"] = json!({ "containerStatuses": [{ "name": "etcd", "containerID": id, "restartCount": restarts, "state": state }] });
    read(pod)
}

fn code(patchability: &Patchability) -> &'static str {
    match patchability {
        Patchability::Ready => "Ready",
        Patchability::Pending(_) => "Pending",
        Patchability::Never(why) => why.code(),
    }
}

#[test]
fn pod_is_patched_only_for_image_only_changes() {
    let checked = |edit: fn(&mut Value, &mut Value)| {
        let mut pod = template("old");
        let mut set =
            json!({ "updateStrategy": { "type": "OnDelete" }, "template": template("new") });
        edit(&mut pod["spec"]["containers"][0], &mut set);
        let revision = read(json!({ "data": { "spec": { "template": template("old") } } }));
        check(&read(pod), &revision, &read(json!({ "spec": set })))
    };
    assert_eq!(checked(|_, _| {}), Ok(()));
    assert_eq!(
        checked(|pod, _| pod["resources"] = json!({ "requests": { "cpu": "1" } })),
        Ok(())
    );
    assert_eq!(
        checked(|pod, _| pod["image"] = json!("mirror/old")),
        Err(Fallback::ImagesRewritten)
    );
    assert_eq!(
        checked(|pod, _| pod["imagePullPolicy"] = json!("Always")),
        Err(Fallback::PullsAlways)
    );
    assert_eq!(
        checked(|_, set| set["updateStrategy"]["type"] = json!("RollingUpdate")),
        Err(Fallback::UpdateStrategy)
    );
    let differs = Err(Fallback::TemplateDiffers);
    assert_eq!(
        checked(|_, set| set["template"]["spec"]["containers"][0]["args"] = json!(["x"])),
        differs
    );
    assert_eq!(
        checked(|_, set| set["template"]["metadata"]["labels"] = json!({ "a": "b" })),
        differs
    );
    assert_eq!(
        checked(|_, set| set["template"]["spec"]["containers"][0]["image"] = json!("old")),
        differs
    );
}

#[test]
fn patched_member_starts_and_counts_exits_from_its_new_container() {
    let running = json!({ "running": {} });
    let before = pod("old", "first", 4, &running);
    let written = patch(&before, &read(template("new")), "revision", at(0));
    let patched = |id, restarts, state: &Value| {
        let mut pod = pod("new", id, restarts, state);
        pod.metadata.annotations =
            read(json!({ names::PATCHED: written["metadata"]["annotations"][names::PATCHED] }));
        pod
    };
    let seen = |id, restarts, state: &Value| {
        process(
            Some(&patched(id, restarts, state)),
            MemberTemplate::plain(NEXT),
            2,
        )
    };
    let killed = json!({ "terminated": { "exitCode": 137, "reason": "Error" } });
    assert!(matches!(
        seen("first", 4, &running),
        Process::NotStarted { .. }
    ));
    assert!(matches!(
        seen("first", 4, &killed),
        Process::NotStarted { .. }
    ));
    assert!(matches!(
        seen(
            "first",
            4,
            &json!({ "waiting": { "reason": "ErrImagePull" } })
        ),
        Process::Failing { exits: 2, .. }
    ));
    assert!(matches!(
        seen("second", 5, &running),
        Process::Running { .. }
    ));
    assert!(matches!(
        seen("second", 5, &killed),
        Process::Failing { exits: 1, .. }
    ));
    assert!(matches!(
        seen("third", 6, &killed),
        Process::Failing { exits: 2, .. }
    ));
    let (stuck, restarted) = (
        patched("first", 4, &running),
        patched("second", 5, &running),
    );
    assert_ne!(incarnation(&stuck), incarnation(&before));
    let overdue = |pod, after| Patched::of(pod).is_overdue(pod, at(after));
    assert_eq!(
        [
            overdue(&stuck, 90),
            overdue(&stuck, 91),
            overdue(&restarted, 91)
        ],
        [false, true, false]
    );
}

#[test]
fn a_pod_is_neither_patched_nor_replaced_while_its_node_pulls() {
    let ready = Patchability::Ready;
    let pulls = Patchability::Pending("a pull".to_owned());
    let differs = Patchability::Never(Fallback::TemplateDiffers);
    let missing = Patchability::Never(Fallback::ImageCheckFailed(String::new()));
    for (pod, images, expected) in [
        (&ready, &ready, &ready),
        (&ready, &pulls, &pulls),
        (&ready, &missing, &missing),
        (&differs, &pulls, &pulls),
        (&differs, &ready, &differs),
        (&differs, &missing, &differs),
    ] {
        assert_eq!(pod.clone().with_images(images.clone()), *expected);
    }
}

#[test]
fn kubelet_config_refresh_is_requested_once() {
    let judged = |pod: &Pod, file: &str, after| {
        let (patchability, patch) = config::judge(
            pod,
            &Answered::Known(file.to_owned()),
            &read(template("new")),
            at(after),
        );
        (code(&patchability), patch)
    };
    let asked = read(judged(&Pod::default(), "old", 0).1.unwrap());
    assert_eq!(judged(&asked, "old", 15), ("Pending", None));
    assert_eq!(judged(&asked, "old", 16), ("ConfigNotMounted", None));
    assert_eq!(judged(&asked, "new", 16), ("Ready", None));
}

#[test]
fn a_pod_of_an_earlier_operator_gets_the_autoscaler_annotation_in_place() {
    let (pod, mut new): (Pod, _) = (read(template("old")), template("new"));
    new["metadata"]["annotations"][names::EVICTABLE_VOLUMES] = json!("etcd-home");
    let set = json!({ "spec": { "updateStrategy": { "type": "OnDelete" }, "template": new } });
    let revision = read(json!({ "data": { "spec": { "template": template("old") } } }));
    assert_eq!(check(&pod, &revision, &read(set)), Ok(()));
    let written = patch(&pod, &read(new), "revision", at(0));
    assert_eq!(
        written["metadata"]["annotations"][names::EVICTABLE_VOLUMES],
        "etcd-home"
    );
}
