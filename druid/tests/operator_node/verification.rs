//! Restore tests: a delta snapshot that is intact but differs from the cluster is found and healed.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use test_support::druid_binary;

use super::docs::Shell;
use super::tasks::task;
use test_support::docs::blocks;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, condition, text};
use test_support::operator::{Operator, eventually, get};

const VERIFIED: &str = "BackupVerified";

fn start(ns: &Namespace, mut spec: serde_json::Value) {
    // Only the tasks take snapshots.
    spec["backup"]["fullSnapshotSchedule"] = json!("0 0 1 1 *");
    spec["backup"]["deltaSnapshotPeriod"] = json!("1h");
    spec["backup"]["compression"] = json!({ "enabled": false });
    ns.ready("main", &spec);
    let shell = Shell::new(ns);
    shell.run("kubectl druid snapshot main --full --wait", 0);
    let address = Address::plain(ns.client("main"));
    eventually("etcd accepts a write", || {
        etcd::block(async {
            etcd::put(&address.channel(), "key", "original-value")
                .await
                .ok()
        })
    });
}

fn store(ns: &Namespace) -> PathBuf {
    ns.bucket("main").join(format!("{}--main", ns.name))
}

/// Replaces the value in its delta snapshot, and keeps the checksum valid.
fn alter_deltas(directory: &Path) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path
            .file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with("Incr")
        {
            let bytes = fs::read(&path).unwrap();
            let events = str::from_utf8(&bytes[..bytes.len() - 32]).unwrap();
            let [value, other] =
                ["original-value", "tampered-value"].map(|it| BASE64_STANDARD.encode(it));
            let altered = events.replace(&value, &other);
            fs::write(
                &path,
                [altered.as_bytes(), &Sha256::digest(&altered)[..]].concat(),
            )
            .unwrap();
        }
    }
}

fn druid_verify(ns: &Namespace, flags: &str, code: i32) {
    let (druid, store) = (druid_binary(), store(ns));
    Shell::new(ns).run(
        &format!("{} verify {} {flags}", druid.display(), store.display()),
        code,
    );
}

/// `schedule` sets the schedule of restore tests.
fn altered_delta_is_found_and_healed(ns: &Namespace, schedule: impl Fn(&str)) {
    ns.until("main", "reports the manual test", |it| {
        (condition(it, VERIFIED) == "True").then_some(())
    });
    let pods = ns.pods("main");
    alter_deltas(&store(ns).join("v2"));
    let endpoints = format!("--endpoints http://{}:2379", ns.client("main"));
    druid_verify(ns, "", 0);
    druid_verify(ns, &endpoints, 2);

    schedule("@every 15s");
    let failure = text(&ns.await_event("Warning", "Mismatch")["note"]);
    assert!(
        failure.contains("main-restore-test-1: the restored backup differs"),
        "{failure}"
    );
    ns.await_event("Normal", "Healed");
    schedule("never");
    assert_eq!(condition(&ns.etcd("main"), VERIFIED), "True");
    let healing = task(ns, "main-restore-test-2")["status"].to_string();
    assert!(
        healing.contains("Succeeded") && healing.contains("deltaSnapshots"),
        "{healing}"
    );
    druid_verify(ns, &endpoints, 0);
    assert_eq!(ns.pods("main"), pods, "a schedule restarts no member");
}

#[test]
fn scheduled_test_finds_and_heals_an_altered_delta_and_the_rpo_follows_the_store() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "restore-test");
    start(&ns, ns.single("main"));
    let await_rpo = |what: &str, is_expected: fn(f64) -> bool| {
        eventually(what, || {
            let metrics = get(ns.operator.cluster.pod(ns.name, "main-0"), 8080, "/metrics")?;
            let value = metrics
                .lines()
                .find_map(|it| it.strip_prefix("druid_backup_rpo_seconds "))?;
            is_expected(value.parse().ok()?).then_some(())
        });
    };
    await_rpo("the RPO grows", |it| it > 2.0);
    Shell::new(&ns).follow(blocks("guides/restore-tests.md"));
    await_rpo("the RPO is 0", |it| it <= 0.0);
    altered_delta_is_found_and_healed(&ns, |schedule| {
        ns.patch(
            "main",
            &json!({ "spec": { "backup": { "verificationSchedule": schedule } } }),
        );
    });
    let counter = format!(
        "druid_backup_verification_failures_total{{etcd_namespace=\"{}\",etcd=\"main\"}} 1\n",
        ns.name
    );
    eventually("the failure is counted", || {
        ns.operator.metrics()?.contains(&counter).then_some(())
    });
    let result = &task(&ns, "main-restore-test-2")["status"]["result"];
    assert_eq!(
        result["verification"]["fullSnapshot"],
        result["snapshot"]["name"]
    );
    assert_eq!(result["verification"]["method"], "HashKV");
}

/// Requires Gardener's conditions, under which an annotation holds the schedule.
pub(super) fn heal_an_altered_delta_through_the_relay(ns: &Namespace) {
    let mut spec = ns.gardener_spec("main");
    // The operator cannot reach this port, so it relays its requests.
    spec["backup"]["port"] = json!(8081);
    start(ns, spec);
    Shell::new(ns).run("kubectl druid verify main --wait", 0);
    let schedule = |schedule: &str| {
        let annotations = json!({ "druid.gardener.cloud/verification-schedule": schedule });
        ns.patch(
            "main",
            &json!({ "metadata": { "annotations": annotations } }),
        );
    };
    altered_delta_is_found_and_healed(ns, schedule);
    schedule("0 0 1 1 *");
    eventually("the tests have finished", || {
        ns.tasks()
            .values()
            .all(|it| it == "Succeeded" || it == "Failed")
            .then_some(())
    });
    ns.is_idle();
}
