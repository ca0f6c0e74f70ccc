//! Missing and full volumes, which must not affect healthy members.

use std::time::Duration;

use serde_json::{Value, json};

use test_support::operator::Operator;
use test_support::operator::namespace::{Namespace, enabled, text};
use test_support::operator::writer::Writer;

#[test]
fn a_missing_volume_is_reported_with_the_warning_of_its_pvc() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "volumes");
    let mut spec = ns.single("main");
    spec["storageClass"] = json!("late");
    ns.create("main", &spec);
    let volumes = |etcd: &Value| {
        let all = etcd["status"]["conditions"].as_array()?;
        all.iter()
            .find(|it| it["type"] == "DataVolumesReady")
            .cloned()
    };
    let reported = ns.until("main", "reports the missing volume", |it| {
        volumes(it).filter(|it| it["status"] == "False")
    });
    assert_eq!(reported["reason"], "FoundWarningsForDataVolumes");
    let message = text(&reported["message"]);
    let claim = "Warning for PVC volumes/main-main-0:";
    let why = "storageclass.storage.k8s.io \"late\" not found";
    assert!(
        message.contains(claim) && message.contains(why),
        "{message}"
    );

    let class = ns.kubectl(&["get", "storageclass", "host-path", "-o", "json"]);
    let mut class: Value = serde_json::from_str(&class).unwrap();
    class["metadata"] = json!({ "name": "late" });
    ns.operator.cluster.apply(&[class]);
    ns.await_ready("main");
    ns.until("main", "has its volume", |it| {
        volumes(it).filter(|it| it["status"] == "True")
    });
    ns.kubectl(&["delete", "storageclass", "late"]);
}

/// The volume of `main-1`, on the node.
const SMALL_VOLUME: &str = "/tmp/full-1";

/// Creates three volumes, of which [`SMALL_VOLUME`] has a small file system. Returns their storage class.
pub(super) fn create_volumes_with_a_small_one(ns: &Namespace) -> &'static str {
    let class = "full";
    let cluster = &ns.operator.cluster;
    let volumes = (0..3).map(|ordinal| {
        let directory = format!("/tmp/full-{ordinal}");
        let created = cluster.on_node("mkdir", &["--mode=777", &directory]);
        assert!(created.status.success(), "{created:?}");
        if directory == SMALL_VOLUME {
            let options = [
                "-t",
                "tmpfs",
                "-o",
                "size=200m,mode=777",
                "tmpfs",
                SMALL_VOLUME,
            ];
            let created = cluster.on_node("mount", &options);
            assert!(created.status.success(), "{created:?}");
        }
        json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": { "name": format!("full-{ordinal}") },
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "capacity": { "storage": "16Gi" },
                "claimRef": { "namespace": ns.name, "name": format!("main-main-{ordinal}") },
                "hostPath": { "path": directory },
                "persistentVolumeReclaimPolicy": "Retain",
                "storageClassName": class,
            },
        })
    });
    cluster.apply(&volumes.collect::<Vec<_>>());
    class
}

/// Fills the small volume, requests an upgrade, and frees the volume again.
pub(super) fn assert_full_volume_stops_only_its_own_member(ns: &Namespace, writer: &Writer) {
    let (before, since) = (ns.pods("main"), ns.mark());
    let ballast = format!("{SMALL_VOLUME}/ballast");
    let of = format!("of={ballast}");
    let node = |program: &str, args: &[&str]| ns.operator.cluster.on_node(program, args);
    let filled = node("dd", &["if=/dev/zero", &of, "bs=64k"]);
    assert!(String::from_utf8_lossy(&filled.stderr).contains("No space left"));
    ns.await_unready("main-1");

    ns.patch("main", &enabled(true));
    ns.await_refusal("main", "main-1");
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(ns.first_restart(since), None);
    let now = ns.pods("main");
    for healthy in ["main-0", "main-2"] {
        assert_eq!(now[healthy], before[healthy]);
    }
    writer.await_more();

    let removed = node("rm", &[&ballast]);
    assert!(removed.status.success(), "{removed:?}");
}
