//! The report of a corrupt member, and seed orders on its data.

use std::collections::BTreeMap;
use std::path::PathBuf;

use druid_api::names::ACCEPT_LOSS;
use druid_sidecar_core::corruption::CorruptionReport;
use druid_sidecar_core::lease::START;
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::maintenance::integrity::ScanReport;
use test_support::damage::Damage;
use test_support::sidecar::backed::{everything, kill_after_repair, kill_all, names, post};

use super::rewind::Single;
use super::*;

/// Starts a member whose database file has several pages of keys, all of which are backed up.
fn start_filled(name: &'static str) -> Single {
    let single = Single::start(name, V3_5_27);
    let member = single.member();
    for number in 0..30 {
        put(member, &format!("cold/{number}"), &"v".repeat(900));
    }
    ask(member, "/snapshot/delta");
    commit(member);
    single
}

/// etcd commits its database before it sends a snapshot. Unlike a hash, a snapshot does not crash it on a corrupt page.
fn commit(member: &Pod) {
    post(member, "/v3/maintenance/snapshot", &json!({}));
}

fn database(member: &Pod) -> PathBuf {
    member.data_dir().join("member/snap/db")
}

fn annotations(single: &Single) -> BTreeMap<String, String> {
    let lease = single.namespace.leases().remove("a-0").unwrap();
    serde_json::from_value(lease["metadata"]["annotations"].clone()).unwrap_or_default()
}

fn corruption(single: &Single) -> Option<ScanReport> {
    ScanReport::read(&annotations(single))
}

fn reported_loss(single: &Single) -> Option<String> {
    CorruptionReport::from_annotations(&annotations(single)).map(|report| report.to_string())
}

/// Takes a full snapshot, and waits until the scan that follows it has found nothing.
fn scan(member: &Pod) {
    let scans = || {
        member
            .log("server")
            .matches("database scanned without findings")
            .count()
    };
    let earlier = scans();
    ask(member, "/snapshot/full");
    until("the database is scanned", || scans() > earlier);
}

fn await_heartbeats(single: &Single) {
    let earlier = single.namespace.patches("a-0");
    until("the Lease is renewed", || {
        single.namespace.patches("a-0") > earlier + 1
    });
}

fn restore_latest_state() -> Value {
    json!({"task": "t", "order": "Rewind", "plan": {"seen": 1, "timeline": "1"}})
}

/// Corrupts a member, writes a last key, and restores the latest state. Returns the outcome of the order.
fn corrupt_and_restore(single: &mut Single, damage: Damage) -> Value {
    let before = everything(single.member());
    damage.apply(&database(single.member()));
    ask(single.member(), "/snapshot/full");
    until("the member is reported", || corruption(single).is_some());

    let last = put(single.member(), "last", "1");
    // The test kills etcd, whereas a clean shutdown would commit the write.
    commit(single.member());

    let outcome = single.execute(&restore_latest_state(), "done")["outcome"].take();
    assert_eq!(outcome["source"], last, "{damage:?}");
    let mut after = everything(single.member());
    after.retain(|key, _| before.contains_key(key));
    assert_eq!(after, before, "{damage:?}");
    assert!(has(single.member(), "last"), "{damage:?}");

    until("the report ends", || corruption(single).is_none());
    assert_eq!(reported_loss(single), None, "{damage:?}");
    outcome
}

#[test]
#[ignore = "slow: etcd keeps serving on lost rows, a bad branch key or a bad record until the restore"]
fn restore_repairs_each_kind_of_corruption() {
    for (name, damage) in [
        ("repair-rows", Damage::LostRows),
        ("repair-branch", Damage::BranchKey),
        ("repair-record", Damage::Record),
    ] {
        corrupt_and_restore(&mut start_filled(name), damage);
    }
}

#[test]
fn restore_of_a_corrupt_member_keeps_its_last_writes_and_ends_the_report() {
    let mut single = start_filled("corrupt-page");
    let outcome = corrupt_and_restore(&mut single, Damage::Page);
    let last = outcome["source"].as_i64().unwrap();

    // The corrupt data is neither uploaded nor deleted.
    let superseding = format!("Full-00000000-{last:08}-");
    assert!(
        !names(single.member())
            .iter()
            .any(|name| name.starts_with(&superseding))
    );
    assert_eq!(
        (aside(single.member()), &outcome["previous"]),
        (1, &Value::Null)
    );
}

#[test]
fn restore_reports_the_writes_that_only_the_wal_of_corrupt_data_has() {
    let mut single = start_filled("corrupt-wal-only");
    let committed = fs::read(database(single.member())).unwrap();
    let last = put(single.member(), "only-in-the-wal", "1");

    // A killed etcd leaves its last batch uncommitted.
    single.execute(&json!({"task": "t", "order": "Hold"}), "holds");
    fs::write(database(single.member()), committed).unwrap();
    Damage::Page.apply(&database(single.member()));

    // The report must outlast a kill of the sidecar, after which the restored data looks like any other.
    single.restart_with(&restore_latest_state());
    kill_after_repair(single.member_mut());
    single.execute(&restore_latest_state(), "done");

    assert!(!has(single.member(), "only-in-the-wal"));
    until("the loss is reported", || reported_loss(&single).is_some());
    let loss = reported_loss(&single).unwrap();
    assert!(
        loss.contains(&format!("revisions {last} to {last}")),
        "{loss}"
    );
}

#[test]
fn member_restores_a_backup_that_lacks_keys_only_once_that_loss_is_annotated() {
    let mut single = start_filled("accepted-loss");
    Damage::LostRows.apply(&database(single.member()));
    let incomplete = ask(single.member(), "/snapshot/full")["snapName"].take();
    kill_all(single.member_mut());
    for name in names(single.member()) {
        if name != incomplete {
            fs::remove_file(single.member().store.join(name)).unwrap();
        }
    }
    fs::remove_dir_all(single.member().data_dir()).unwrap();

    let annotate = |single: &Single, value: &str| {
        let annotation = format!("{ACCEPT_LOSS}={value}");
        let words = [
            "annotate",
            "lease",
            "a-0",
            "--overwrite",
            &annotation,
            "-n",
            single.namespace.name,
        ];
        single.namespace.cluster.kubectl(&words);
    };
    annotate(&single, "Full-00000000-00000002-1700000000");
    single.member_mut().start();
    until("the member refuses", || {
        annotations(&single)
            .get(START)
            .is_some_and(|it| it.contains("kubectl annotate etcd a -n accepted-loss"))
    });
    assert!(!database(single.member()).exists());

    let refusal = annotations(&single).remove(START).unwrap();
    let id = refusal.split(['=', '`']).nth(2).unwrap();
    annotate(&single, id);
    until("the member restores", || {
        single.keep_running();
        database(single.member()).exists()
    });
    single.member().await_ready();
    assert!(has(single.member(), "cold/29"));
}

#[test]
fn missing_revisions_stay_reported_after_a_compaction_and_a_restart() {
    let mut single = start_filled("corrupt-rows");
    Damage::LostRows.apply(&database(single.member()));
    ask(single.member(), "/snapshot/full");
    until("the member is reported", || corruption(&single).is_some());
    let report = corruption(&single).unwrap();
    assert!(report.missing_revision.is_some(), "{report:?}");

    let revision = put(single.member(), "a", "1");
    let compaction = json!({"revision": revision, "physical": true});
    call(single.member(), "/v3/kv/compaction", &compaction);
    single.restart_with(&Value::Null);
    single.member().await_ready();
    until("it leads", || single.member().leads());

    scan(single.member());
    await_heartbeats(&single);
    assert_eq!(corruption(&single), Some(report));
}

#[test]
fn seed_that_became_corrupt_after_its_hold_fails_and_can_be_revoked() {
    let mut single = start_filled("corrupt-seed");
    // An isolated etcd must apply this write, and crashes instead.
    put(single.member(), "only-in-the-wal", "1");
    let hold = json!({"task": "t", "order": "Hold"});
    assert_eq!(single.execute(&hold, "holds")["data"]["is"], "data");
    Damage::Record.apply(&database(single.member()));

    let fork = json!({"task": "t", "order": "Fork", "plan": {"seen": 1}});
    let report = single.execute(&fork, "failed");
    assert!(
        report["why"].to_string().contains("cannot start"),
        "{report}"
    );

    single.restart_with(&json!({"task": "t", "order": "Hold", "revokes": "Fork"}));
    until("the member holds", || {
        single.keep_running();
        single.namespace.report("a-0")["state"] == "holds"
    });
    assert_eq!(single.namespace.report("a-0")["data"]["is"], "broken");
}
