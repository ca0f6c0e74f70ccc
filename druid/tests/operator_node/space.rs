//! Automatic maintenance: recovery from NOSPACE, defragmentation, and the hash comparison.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::docs::Shell;
use super::gardener::shoot;
use super::recovery::{destroy, volume};
use super::tasks::{await_success, create};
use super::volumes::{
    assert_full_volume_stops_only_its_own_member, create_volumes_with_a_small_one,
};
use test_support::docs::blocks;
use test_support::etcd::alter_database;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, TASKS, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, Operator, eventually};
use test_support::wait::poll;

const SPACE: &str = "DatabaseSpaceAvailable";
const CONSISTENT: &str = "MemberDataConsistent";
const HEALING_TIMEOUT: Duration = Duration::from_mins(3);

/// Starts `main` with a small quota. Only the alarm causes a task, so that no task races with the test's writes.
fn start(ns: &Namespace, mut spec: Value) -> Address {
    spec["etcd"]["quota"] = json!("8Mi");
    ns.create("main", &spec);
    let settings = json!({ "reclaimAtQuotaPercent": 100, "hashCheckInterval": "5s" }).to_string();
    ns.patch(
        "main",
        &json!({ "metadata": { "annotations": { "druid.gardener.cloud/maintenance": settings } } }),
    );
    ns.await_ready("main");
    let address = Address::plain(ns.client("main"));
    await_write(&address, "marker", "original-value");
    address
}

fn put(address: &Address, key: &str, value: &str) -> Result<i64, String> {
    etcd::block(async {
        etcd::put(&address.channel(), key, value)
            .await
            .map_err(|it| it.to_string())
    })
}

fn await_write(address: &Address, key: &str, value: &str) {
    let started = Instant::now();
    poll(
        HEALING_TIMEOUT,
        Duration::from_millis(500),
        "etcd accepts a write",
        || put(address, key, value).ok(),
    );
    eprintln!("{key} was written after {:?}", started.elapsed());
}

/// Writes to this number of keys in turn until etcd raises NOSPACE.
fn fill(address: &Address, keys: usize) {
    // With larger values, free pages take up a fifth of so small a quota.
    let value = "x".repeat(20 << 10);
    let mut writes = (0..1000).map(|it| put(address, &format!("/app/blobs/{}", it % keys), &value));
    assert!(writes.any(|it| it.is_err_and(|why| why.contains("database space exceeded"))));
}

fn await_problem(ns: &Namespace, kind: &str, expected: &str) {
    let message = ns.until("main", &format!("reports {expected}"), |it| {
        let found = it["status"]["conditions"]
            .as_array()?
            .iter()
            .find(|it| it["type"] == kind)?;
        Some(text(&found["message"]))
            .filter(|it| found["status"] == "False" && it.contains(expected))
    });
    eprintln!("{kind}: {message}");
}

fn await_cleared(ns: &Namespace, kind: &str) {
    ns.until("main", &format!("has {kind}"), |it| {
        (condition(it, kind) == "True").then_some(())
    });
}

fn await_task(ns: &Namespace, name: &str) -> Value {
    eventually(&format!("{name} exists"), || ns.tasks().remove(name));
    await_success(ns, name)
}

fn heal_nospace(ns: &Namespace, spec: Value) {
    let address = start(ns, spec);
    fill(&address, 2);
    await_write(&address, "healed", "yes");
    await_task(ns, "main-maintenance-1");
    await_cleared(ns, SPACE);
    assert!(!ns.etcd("main")["status"].to_string().contains(CONSISTENT));
    assert_eq!(ns.tasks().len(), 1);
}

fn alter_a_member(ns: &Namespace) {
    alter_database(&volume(ns, "main-1").join("new.etcd"), "original-value");
    await_problem(ns, CONSISTENT, "kubectl druid replace main main-1");
    ns.await_event("Warning", "HashMismatch");
    ns.await_unready("main-1");
}

fn with_fast_heartbeat(mut spec: Value) -> Value {
    spec["etcd"]["heartbeatDuration"] = json!("2s");
    spec
}

#[test]
fn nospace_heals_and_an_altered_member_is_named_until_it_is_replaced() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "space");
    heal_nospace(&ns, with_fast_heartbeat(ns.spec("main")));

    // The guide starts with a defragmentation, which needs every member in service.
    let (shell, mut guide) = (Shell::new(&ns), blocks("guides/maintenance.md").into_iter());
    shell.follow(guide.next());
    alter_a_member(&ns);
    shell.follow(guide);
    await_cleared(&ns, CONSISTENT);
}

#[test]
#[ignore = "slow: real RBAC, CRD pruning and dropped packets leave only the Leases to heal NOSPACE"]
fn maintenance_works_under_gardeners_role_crds_and_network() {
    let Some(ns) = shoot() else {
        return;
    };
    let mut spec = ns.gardener_spec("main");
    // The operator cannot reach this port either.
    spec["backup"]["port"] = json!(8081);
    heal_nospace(&ns, spec);
    alter_a_member(&ns);
    ns.is_idle();
}

#[test]
#[ignore = "slow: the backup survives the compaction that clears etcd's NOSPACE alarm"]
fn backups_restore_after_healing_and_live_data_is_reported_without_a_loop() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "space-full");
    let mut spec = with_fast_heartbeat(ns.single("main"));
    // Only the task's own snapshot can cover the writes.
    spec["backup"]["deltaSnapshotPeriod"] = json!("1h");
    let address = start(&ns, spec);
    fill(&address, 2);
    await_write(&address, "healed", "yes");
    create(
        &ns,
        "delta",
        &json!({ "onDemandSnapshot": { "type": "delta" } }),
    );
    await_success(&ns, "delta");
    let read = |prefix: &str| {
        eventually("etcd serves", || {
            etcd::block(async { etcd::beginning(&address.channel(), prefix).await.ok() })
        })
    };
    let contents = || ["/app/", "healed", "marker"].map(read);
    let before = contents();
    destroy(&ns, &["main-0"]);
    await_cleared(&ns, "Restored");
    assert!(contents() == before, "the restored data differs");
    await_write(&address, "restored", "yes");
    // The temporary directory was lost with the data.
    let delta = json!({ "onDemandSnapshot": { "type": "delta" } });
    create(&ns, "after-restore", &delta);
    await_success(&ns, "after-restore");

    fill(&address, usize::MAX);
    await_problem(&ns, SPACE, "(estimated): /app/blobs/* (");
    ns.kubectl(&["delete", TASKS, "--all"]);
    std::thread::sleep(Duration::from_secs(45));
    ns.is_idle();
    assert!(ns.tasks().is_empty() && put(&address, "full", "yes").is_err());

    ns.patch("main", &json!({ "spec": { "etcd": { "quota": "64Mi" } } }));
    await_write(&address, "grown", "yes");
    await_cleared(&ns, SPACE);
}

#[test]
#[ignore = "slow: etcd exits on a full volume, and a cluster of 3.4 and 3.5 raises and clears NOSPACE"]
fn an_upgrade_outlasts_a_full_volume_and_nospace_and_free_space_is_defragmented_after_it() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "space-upgrade");
    let mut spec = with_fast_heartbeat(ns.spec("main"));
    spec["storageClass"] = json!(create_volumes_with_a_small_one(&ns));
    spec["upgrade"]["holdLast"] = json!(true);
    let address = start(&ns, spec);
    let without_maintenance = json!({ "spec": { "maintenance": { "enabled": false } } });
    ns.patch("main", &without_maintenance);
    let writer = Writer::start(address.clone());

    assert_full_volume_stops_only_its_own_member(&ns, &writer);
    await_upgrade_reason(&ns, "HeldLast");

    assert_nospace_blocks_the_upgrade_until_it_heals(&ns, &address);
    ns.await_release("main", NEW);
    writer.finish();

    assert_free_space_is_defragmented(&ns, &address);
}

fn await_upgrade_reason(ns: &Namespace, reason: &str) {
    ns.until("main", reason, |it| {
        (it["status"]["upgrade"]["reason"] == reason).then_some(())
    });
}

fn assert_nospace_blocks_the_upgrade_until_it_heals(ns: &Namespace, address: &Address) {
    let patch = |spec: Value| ns.patch("main", &json!({ "spec": spec }));
    fill(address, 2);

    patch(json!({ "upgrade": { "holdLast": false } }));
    await_upgrade_reason(ns, "AlarmActive");
    await_problem(ns, SPACE, "automatic maintenance is disabled");

    patch(
        json!({ "maintenance": { "enabled": true, "defragmentMinSize": "2Mi", "defragmentInterval": "1s" } }),
    );
    await_write(address, "healed", "yes");
}

fn assert_free_space_is_defragmented(ns: &Namespace, address: &Address) {
    for _ in 0..40 {
        eventually("a write succeeds", || {
            put(address, "large", &"x".repeat(100 << 10)).ok()
        });
    }
    create(
        ns,
        "a-delta",
        &json!({ "onDemandSnapshot": { "type": "delta" } }),
    );
    create(
        ns,
        "compact",
        &json!({ "onDemandMaintenance": { "etcdCompaction": true } }),
    );

    // etcd updates the size in use only when it commits a write.
    eventually("free space causes a task", || {
        put(address, "tick", "tock").ok()?;
        ns.tasks().remove("main-maintenance-2")
    });
    let result = &await_task(ns, "main-maintenance-2")["result"];
    assert!(
        result["compactedRevision"].is_null() && result["reclaimedBytes"].as_i64() > Some(6 << 20),
        "{result}"
    );
}
