//! Compaction and defragmentation of a serving cluster, and snapshot compaction.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::druid_binary;
use test_support::operator::get;

use crate::operator_node::copies;
use crate::operator_node::tasks::{await_success, create};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, TASKS, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};

/// The number of 100 KiB values written across four keys.
const PIECES: usize = 400;

pub(crate) fn fragment(address: &Address) {
    let value = "x".repeat(100 << 10);
    etcd::block(async {
        let channel = address.channel();
        for piece in 0..PIECES {
            let key = format!("large/{}", piece % 4);
            eventually_put(&channel, &key, &value).await;
        }
    });
}

/// Retries the write, because a disk stall can exceed the request timeout.
async fn eventually_put(channel: &tonic::transport::Channel, key: &str, value: &str) {
    for _ in 0..10 {
        if etcd::put(channel, key, value).await.is_ok() {
            return;
        }
    }
    panic!("{key} was not written");
}

fn terms(ns: &Namespace) -> Vec<u64> {
    let pods = ns.pods("main");
    let address = |pod: &String| Address::plain(ns.operator.cluster.pod(ns.name, pod));
    pods.keys()
        .map(|it| etcd::term(&address(it)).unwrap())
        .collect()
}

/// Asserts that the history was compacted and each member is reported as defragmented. Checks the reclaimed space only
/// with `once`: after an operator crash, a member may be defragmented twice, and the second run is reported.
pub(crate) fn assert_maintained(status: &Value, once: bool) {
    let result = &status["result"];
    let members = result["members"].as_array().unwrap();
    let mut names: Vec<_> = members.iter().map(|it| text(&it["name"])).collect();
    names.sort();
    assert_eq!(names, ["main-0", "main-1", "main-2"], "{status:#}");
    for member in members {
        let bytes = |which: &str| member[which].as_u64().unwrap();
        assert!(bytes("bytesAfter") < 16 << 20, "{status:#}");
        assert!(!once || bytes("bytesBefore") > 40 << 20, "{status:#}");
    }
    let reclaimed = result["reclaimedBytes"].as_i64().unwrap();
    assert!(!once || reclaimed > 70 << 20, "{status:#}");
    assert!(
        result["compactedRevision"].as_u64().unwrap() >= 400,
        "{status:#}"
    );
}

pub(crate) fn both() -> Value {
    json!({ "onDemandMaintenance": { "etcdCompaction": true, "etcdDefragmentation": true } })
}

#[test]
fn defragmentation_under_load_reclaims_space_with_one_election() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "maintained");
    ns.ready("main", &ns.spec("main"));
    let address = Address::plain(ns.client("main"));
    fragment(&address);
    let (pods, before) = (ns.pods("main"), terms(&ns));
    let writer = Writer::start(address);
    let full = json!({ "onDemandSnapshot": { "type": "full" } });
    create(&ns, "first", &full);
    create(&ns, "second", &both());
    await_success(&ns, "first");
    writer.gap();
    let status = await_success(&ns, "second");
    let gap = writer.gap();
    assert_maintained(&status, true);
    assert_eq!(ns.pods("main"), pods, "a pod was restarted");
    let after = terms(&ns);
    // A disk stall longer than the election timeout can cause another election.
    let stalled = gap > Duration::from_secs(1);
    assert!(
        stalled || after.iter().all(|it| *it == before[0] + 1),
        "{before:?} {after:?} {gap:?}"
    );
    eprintln!(
        "no write was acknowledged for {} ms at most",
        gap.as_millis()
    );
    let events = ns.await_event("Normal", "Succeeded");
    assert!(!events.is_null());
    writer.finish();
    ns.await_ready("main");
    assert_compaction_reaches_the_latest_write(&ns);
    let revision = is_healthy(&ns);
    is_restorable(&ns, revision);
}

/// The write is too recent for a periodic delta snapshot, so the task has to take its own.
fn assert_compaction_reaches_the_latest_write(ns: &Namespace) {
    let address = Address::plain(ns.client("main"));
    let written = eventually("the key is written", || {
        etcd::block(async { etcd::put(&address.channel(), "latest", "1").await.ok() })
    });

    let compaction = json!({ "onDemandMaintenance": { "etcdCompaction": true } });
    create(ns, "latest", &compaction);
    let status = await_success(ns, "latest");
    assert_eq!(status["result"]["compactedRevision"], written, "{status:#}");
}

#[test]
#[ignore = "slow: the garbage collector deletes a task's Job, and etcd reports free space to the schedule"]
fn snapshot_compaction_and_scheduled_defragmentation_run_as_tasks() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "compacted");
    let mut spec = ns.single("main");
    spec["etcd"]["defragmentationSchedule"] = json!("* * * * *");
    ns.ready("main", &spec);
    let address = Address::plain(ns.client("main"));
    // etcd updates the size in use only when it commits a write, so the schedule needs this writer too.
    let writer = Writer::start(address.clone());

    let delta = create_free_space(&ns, &address);
    // This step runs while the schedule waits for the next full minute.
    assert_snapshot_compaction_runs_in_a_job_that_is_deleted_with_its_task(&ns, &delta);
    assert_scheduled_defragmentation_counts_in_the_sidecars_metrics(&ns);
    writer.finish();
}

/// Overwrites a large value and compacts its history. Returns the delta snapshot that precedes the compaction.
fn create_free_space(ns: &Namespace, address: &Address) -> Value {
    let value = "x".repeat(100 << 10);
    for _ in 0..40 {
        etcd::block(async { eventually_put(&address.channel(), "key", &value).await });
    }

    create(
        ns,
        "delta",
        &json!({ "onDemandSnapshot": { "type": "delta" } }),
    );
    let delta = await_success(ns, "delta")["result"]["snapshot"].clone();

    let compaction = json!({ "onDemandMaintenance": { "etcdCompaction": true } });
    create(ns, "history", &compaction);
    await_success(ns, "history");
    delta
}

fn assert_snapshot_compaction_runs_in_a_job_that_is_deleted_with_its_task(
    ns: &Namespace,
    delta: &Value,
) {
    create(
        ns,
        "compaction",
        &json!({ "onDemandSnapshotCompaction": {} }),
    );
    let status = await_success(ns, "compaction");
    let created = &status["result"]["snapshot"];
    assert!(text(&created["name"]).starts_with("Full-"), "{status:#}");
    assert!(
        created["revision"].as_i64().unwrap() >= delta["revision"].as_i64().unwrap(),
        "{status:#} {delta}"
    );
    let name = text(&created["name"]);
    let file = walk(&ns.bucket("main"), |it| it == name);
    assert!(file, "{status:#}");

    let jobs = || ns.list("jobs.batch");
    assert_eq!(jobs().len(), 1, "{:?}", jobs());

    // The finished Job does not block the next task.
    create(ns, "again", &json!({ "onDemandSnapshotCompaction": {} }));
    await_success(ns, "again");
    assert_eq!(jobs().len(), 1, "{:?}", jobs());

    ns.kubectl(&["delete", TASKS, "compaction"]);
    assert_eq!(jobs().len(), 1, "{:?}", jobs());
    ns.kubectl(&["delete", TASKS, "again"]);
    eventually("the Job is deleted with its task", || {
        jobs().is_empty().then_some(())
    });
}

fn assert_scheduled_defragmentation_counts_in_the_sidecars_metrics(ns: &Namespace) {
    let task = eventually("the schedule causes a task", || {
        ns.tasks()
            .into_keys()
            .find(|it| it.starts_with("main-scheduled-defrag-"))
    });
    let status = await_success(ns, &task);
    assert!(
        status["result"]["reclaimedBytes"].as_i64() > Some(1 << 20),
        "{status:#}"
    );

    let metrics = eventually("the sidecar responds", || {
        get(ns.operator.cluster.pod(ns.name, "main-0"), 8080, "/metrics")
    });
    let mut counts = metrics
        .lines()
        .filter(|it| it.starts_with("etcdbr_defragmentation_duration_seconds_count"));
    assert!(
        counts.any(|it| it.contains("succeeded=\"true\"") && it.ends_with(" 1")),
        "{metrics}"
    );
}

/// Checks `kubectl druid restore-plan`, which queries the sidecar through the API server.
fn is_restorable(ns: &Namespace, covered: i64) {
    let cluster = &ns.operator.cluster;
    let plan = eventually("restore-plan succeeds", || {
        let mut druid = Command::new(druid_binary());
        druid.args([
            "kubectl",
            "-n",
            ns.name,
            "restore-plan",
            "main",
            "-o",
            "json",
        ]);
        let output = druid.arg("--kubeconfig").arg(cluster.kubeconfig()).output();
        let output = output.unwrap();
        // The leader may have just changed.
        output
            .status
            .success()
            .then(|| serde_json::from_slice::<Value>(&output.stdout).unwrap())
    });
    assert_eq!(plan["source"], "sidecar", "{plan:#}");
    assert!(plan["restoredSize"].is_u64(), "{plan:#}");
    assert!(
        text(&plan["full"]["known"]["name"]).starts_with("Full-"),
        "{plan:#}"
    );
    assert!(plan["size"]["known"].as_u64().unwrap() > 0, "{plan:#}");
    assert!(
        plan["revision"]["known"].as_i64().unwrap() >= covered,
        "{plan:#}"
    );
}

/// Asserts that `kubectl druid doctor` reaches the members through their sidecars and finds no problem. Returns the
/// last revision that the backup covers.
fn is_healthy(ns: &Namespace) -> i64 {
    let cluster = &ns.operator.cluster;
    let report = eventually("the doctor finds nothing", || {
        let mut druid = Command::new(druid_binary());
        druid.args(["kubectl", "-n", ns.name, "doctor", "main", "-o", "json"]);
        let output = druid
            .arg("--kubeconfig")
            .arg(cluster.kubeconfig())
            .output()
            .unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        // A delta snapshot may be late for a moment.
        output.status.success().then_some(report)
    });
    let leaders = report["members"].as_array().unwrap().iter();
    let leaders = leaders.filter(|it| it["role"]["known"] == "leader");
    assert_eq!(leaders.count(), 1, "{report:#}");
    assert_eq!(report["cluster"]["alarms"], json!({ "known": [] }));
    assert_eq!(
        report["cluster"]["clusterVersion"],
        json!({ "known": "3.4" })
    );
    let databases = report["databases"]["known"].as_array().unwrap();
    assert_eq!(databases.len(), 3, "{report:#}");
    assert!(
        databases.iter().all(|it| it["quota"].is_u64()),
        "{report:#}"
    );
    assert!(
        report["backups"]["revisionsBehind"]["known"].is_u64(),
        "{report:#}"
    );
    let covered = &report["backups"]["coveredRevision"]["known"];
    covered.as_i64().unwrap()
}

#[test]
fn snapshots_are_compacted_automatically_at_the_event_threshold_and_can_be_copied() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "many");
    let mut spec = ns.single("main");
    // A periodic delta snapshot would leave the task nothing to store.
    spec["backup"]["deltaSnapshotPeriod"] = json!("1h");
    spec["backup"]["snapshotCompaction"] = json!({
        "eventsThreshold": 50, "resources": { "requests": { "cpu": "10m", "memory": "64Mi" } },
    });
    ns.ready("main", &spec);
    // Writes before the first full snapshot would not appear in a delta snapshot.
    ns.until("main", "is backed up", |it| {
        (condition(it, "BackupReady") == "True").then_some(())
    });
    let pods = ns.pods("main");
    let address = Address::plain(ns.client("main"));
    etcd::block(async {
        let channel = address.channel();
        for key in 0..60 {
            eventually_put(&channel, &format!("key/{key}"), "value").await;
        }
    });
    create(
        &ns,
        "delta",
        &json!({ "onDemandSnapshot": { "type": "delta" } }),
    );
    let delta = await_success(&ns, "delta")["result"]["snapshot"]["revision"].clone();
    ns.until("main", "has one snapshot", |it| {
        (condition(it, "LastSnapshotCompactionSucceeded") == "True").then_some(())
    });
    let lease = ns.list("leases").into_iter();
    let mut full = lease.filter(|it| it["metadata"]["name"] == "main-full-snap");
    let full = text(&full.next().unwrap()["spec"]["holderIdentity"]);
    assert!(full.parse::<i64>().unwrap() >= delta.as_i64().unwrap());
    let bucket = ns.bucket("main");
    assert!(walk(&bucket, |name| name.starts_with("Full-")
        && name.contains(&full)));
    ns.await_event("Normal", "SnapshotCompactionSucceeded");
    let jobs = || ns.list("jobs.batch");
    eventually("the Job is deleted", || jobs().is_empty().then_some(()));
    assert_eq!(ns.pods("main"), pods, "a pod was restarted");
    copies::a_task_copies_the_backups_into_another_bucket(&ns);
    ns.is_idle();
    copies::the_task_goes_after_its_job(&ns);
}

/// Returns whether the directory tree contains a matching file name.
fn walk(directory: &std::path::Path, is: impl Fn(&str) -> bool + Copy) -> bool {
    std::fs::read_dir(directory).unwrap().any(|entry| {
        let entry = entry.unwrap();
        let below = entry.file_type().unwrap().is_dir() && walk(&entry.path(), is);
        below || entry.file_name().to_str().is_some_and(is)
    })
}
