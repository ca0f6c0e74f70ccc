//! What goes wrong on the way: no snapshot, a member that is down, an operator that is
//! killed. Members that are well stay so.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::common_operator::etcd::Address;
use crate::common_operator::namespace::{Namespace, condition, enabled, text};
use crate::common_operator::writer::Writer;
use crate::common_operator::{NEW, Operator, STATUS_LAG, eventually};

/// Nobody waits so long for a write if no member goes, not on a busy machine either.
const UNTOUCHED: Duration = Duration::from_secs(3);

/// A store that nobody can write to, as long as there is this.
struct Closed(PathBuf);

impl Closed {
    fn new(bucket: PathBuf) -> Self {
        allow(&bucket, 0o500);
        Self(bucket)
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        allow(&self.0, 0o700);
    }
}

/// Of a directory and all in it.
fn allow(directory: &Path, mode: u32) {
    std::fs::set_permissions(directory, PermissionsExt::from_mode(mode)).unwrap();
    for entry in std::fs::read_dir(directory).unwrap().flatten() {
        if entry.path().is_dir() {
            allow(&entry.path(), mode);
        }
    }
}

#[test]
fn three_failed_snapshots_halt_an_upgrade_until_somebody_says_that_he_has_seen_it() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "halt");
    ns.ready("main", &ns.spec("main"));
    let (before, since) = (ns.pods("main"), ns.mark());
    let closed = Closed::new(ns.bucket("main"));
    ns.patch("main", &enabled(true));
    eventually("the third snapshot has failed", || {
        (ns.tasks().get("main-upgrade-1-try-3")? == "Failed").then_some(())
    });
    let failed = Instant::now();
    let upgrade = ns.await_phase("main", 1, NEW, "Blocked");
    let took = failed.elapsed();
    println!("told {took:?} after the third failure");
    assert!(took < STATUS_LAG, "{took:?}");
    assert_eq!(upgrade["attempts"], 3);
    assert_eq!(upgrade["reason"], "SnapshotFailed");
    let etcd = ns.etcd("main");
    assert_eq!(condition(&etcd, "UpgradeComplete"), "False");
    assert_eq!(condition(&etcd, "Ready"), "True");
    ns.await_event("Warning", "UpgradeHalted");
    let halted = "druid_upgrade_halted{etcd_namespace=\"halt\",etcd=\"main\"} 1";
    eventually("the numbers tell of it", || {
        ns.operator.metrics()?.contains(halted).then_some(())
    });
    let tasks = ns.tasks();
    assert_eq!(tasks.len(), 3, "{tasks:?}");
    assert!(tasks.values().all(|it| it == "Failed"), "{tasks:?}");
    assert_eq!(ns.pods("main"), before);
    assert_eq!(ns.first_restart(since), None);

    // That it could go on now is not enough.
    drop(closed);
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(ns.etcd("main")["status"]["upgrade"]["phase"], "Blocked");
    assert_eq!(ns.tasks(), tasks);
    let annotation = "druid.gardener.cloud/acknowledge-upgrade-halt";
    ns.patch(
        "main",
        &json!({ "metadata": { "annotations": { annotation: "1" } } }),
    );
    // The sidecar takes its time after so many failures.
    let task = "main-upgrade-2-try-1";
    eventually("the snapshot is taken", || {
        (ns.tasks().get(task)? == "Succeeded").then_some(())
    });
    ns.await_phase("main", 2, NEW, "Succeeded");
    ns.restarted_once("main", &before, since);
    assert_eq!(ns.tasks().len(), 4);
}

#[test]
fn with_a_member_down_nobody_is_touched_until_it_is_back() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "down");
    ns.ready("main", &ns.spec("main"));
    let (before, since) = (ns.pods("main"), ns.mark());
    ns.signal_etcd("main-1", Signal::SIGSTOP);
    ns.await_unready("main-1");
    let writer = Writer::start(Address::plain(ns.client("main")));
    writer.gap();
    ns.patch("main", &enabled(true));
    let why = ns.await_refusal("main", "main-1");
    assert!(why["reason"].is_string(), "{why}");
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(ns.first_restart(since), None);
    assert_eq!(ns.pods("main"), before);
    writer.await_more();
    // It would be the time of an election and more.
    let gap = writer.gap();
    assert!(gap < UNTOUCHED, "{gap:?}");

    ns.signal_etcd("main-1", Signal::SIGCONT);
    ns.await_release("main", NEW);
    ns.restarted_once("main", &before, since);
    writer.finish();
}

#[test]
fn an_operator_that_is_killed_again_and_again_comes_to_the_same_end() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "killed");
    ns.ready("main", &ns.spec("main"));
    let (before, since) = (ns.pods("main"), ns.mark());
    let writer = Writer::start(Address::plain(ns.client("main")));
    ns.patch("main", &enabled(true));
    // Each time as soon as it has done something more.
    for done in 0..3 {
        eventually("a member goes", || {
            (!ns.tasks().is_empty() && ns.restarts_since(since).len() >= done).then_some(())
        });
        ns.operator.kill();
    }
    ns.await_phase("main", 1, NEW, "Succeeded");
    ns.restarted_once("main", &before, since);
    assert_eq!(ns.tasks().len(), 1, "{:?}", ns.tasks());
    assert_eq!(ns.tasks()["main-upgrade-1-try-1"], "Succeeded");
    writer.finish();
}

#[test]
fn a_volume_that_is_not_there_is_told_with_what_kubernetes_says_of_it() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "volumes");
    let mut spec = ns.spec("main");
    spec["replicas"] = json!(1);
    spec["storageClass"] = json!("late");
    ns.create("main", &spec);
    let volumes = |etcd: &Value| {
        let all = etcd["status"]["conditions"].as_array()?;
        all.iter()
            .find(|it| it["type"] == "DataVolumesReady")
            .cloned()
    };
    let reported = ns.until("main", "tells of its volumes", |it| {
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

#[test]
fn a_quorum_that_is_lost_and_comes_back_is_told_at_once_and_not_before() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "quorum");
    ns.ready("main", &ns.spec("main"));
    let reported = |all: &str, quorum: &str| {
        ns.until("main", "tells of its members", |it| {
            let output = [condition(it, "AllMembersReady"), condition(it, "Ready")];
            (output == [all, quorum]).then_some(())
        });
    };
    ns.signal_etcd("main-2", Signal::SIGSTOP);
    ns.await_unready("main-2");
    reported("False", "True");
    // Two of three are a quorum, however long that goes on.
    std::thread::sleep(STATUS_LAG);
    assert_eq!(condition(&ns.etcd("main"), "Ready"), "True");

    ns.signal_etcd("main-1", Signal::SIGSTOP);
    ns.await_unready("main-1");
    let since = Instant::now();
    reported("False", "False");
    let took = since.elapsed();
    println!("told {took:?} after the pods were not ready");
    assert!(took < STATUS_LAG, "{took:?}");

    ns.signal_etcd("main-1", Signal::SIGCONT);
    ns.signal_etcd("main-2", Signal::SIGCONT);
    eventually("all pods are ready", || {
        let pods = ns.list("pods");
        let ready = |it: &Value| condition(it, "Ready") == "True";
        pods.iter().all(ready).then_some(())
    });
    let since = Instant::now();
    reported("True", "True");
    let took = since.elapsed();
    println!("told {took:?} after the pods were ready");
    assert!(took < STATUS_LAG, "{took:?}");
}

#[test]
fn with_sidecars_that_answer_nobody_no_pod_is_touched_until_they_do() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "mute");
    ns.ready("main", &ns.spec("main"));
    let (before, since) = (ns.pods("main"), ns.mark());
    for pod in before.keys() {
        ns.signal_sidecar(pod, Signal::SIGSTOP);
    }
    ns.patch("main", &enabled(true));
    // Whether a snapshot could be verified is asked before one is taken.
    let why = ns.until("main", "is told why it waits", |it| {
        let upgrade = &it["status"]["upgrade"];
        let waits = upgrade["reason"] == "PreflightUnknown";
        waits.then(|| text(&upgrade["message"]))
    });
    assert!(why.contains("no answer within"), "{why}");
    assert!(ns.tasks().is_empty(), "{:?}", ns.tasks());
    assert_eq!(ns.pods("main"), before);
    assert_eq!(ns.first_restart(since), None);
    for pod in before.keys() {
        ns.signal_sidecar(pod, Signal::SIGCONT);
    }
    ns.await_phase("main", 1, NEW, "Succeeded");
    ns.restarted_once("main", &before, since);
    let taken = ns.tasks().into_values().filter(|it| it == "Succeeded");
    assert_eq!(taken.count(), 1, "{:?}", ns.tasks());
}

/// Volumes of a class of their own, that of one member on a small file system.
fn small_volumes(ns: &Namespace, small: &str) {
    let cluster = &ns.operator.cluster;
    let volumes = (0..3).map(|ordinal| {
        let directory = format!("/tmp/full-{ordinal}");
        let created = cluster.on_node("mkdir", &["--mode=777", &directory]);
        assert!(created.status.success(), "{created:?}");
        if directory == small {
            let options = ["-t", "tmpfs", "-o", "size=200m,mode=777", "tmpfs", small];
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
                "storageClassName": "full",
            },
        })
    });
    cluster.apply(&volumes.collect::<Vec<_>>());
}

#[test]
fn a_volume_that_is_full_stops_its_member_and_no_other() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "full");
    let small = "/tmp/full-1";
    small_volumes(&ns, small);
    let mut spec = ns.spec("main");
    spec["storageClass"] = json!("full");
    ns.ready("main", &spec);
    let (before, since) = (ns.pods("main"), ns.mark());
    let writer = Writer::start(Address::plain(ns.client("main")));
    let ballast = format!("{small}/ballast");
    let of = format!("of={ballast}");
    let node = |program: &str, args: &[&str]| ns.operator.cluster.on_node(program, args);
    let filled = node("dd", &["if=/dev/zero", &of, "bs=64k"]);
    assert!(String::from_utf8_lossy(&filled.stderr).contains("No space left"));
    ns.await_unready("main-1");

    ns.patch("main", &enabled(true));
    let why = ns.await_refusal("main", "main-1");
    println!("{}", why["message"]);
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(ns.first_restart(since), None);
    let now = ns.pods("main");
    for healthy in ["main-0", "main-2"] {
        assert_eq!(now[healthy], before[healthy]);
    }
    writer.await_more();

    let removed = node("rm", &[&ballast]);
    assert!(removed.status.success(), "{removed:?}");
    ns.await_release("main", NEW);
    writer.finish();
}
