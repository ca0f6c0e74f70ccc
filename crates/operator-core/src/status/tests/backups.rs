//! Tests the condition `BackupReady`.

use druid_backup_core::snapshotter::Schedule;
use druid_sidecar_core::hibernation::LAST_REVISION;
use serde_json::json;

use super::*;
use crate::leases::LeaseClocks;
use crate::render::Spec;

/// Every hour, at 800 seconds past.
struct Hourly;

impl Schedule for Hourly {
    fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let past = time.as_second() - at(800).as_second();
        Some(at(800 + (past.div_euclid(3600) + 1) * 3600))
    }

    fn window(&self) -> SignedDuration {
        secs(3600)
    }
}

fn plan(delta_period: Option<i64>) -> BackupPlan<'static> {
    BackupPlan {
        delta_period: delta_period.map(secs),
        schedule: Some(&Hourly),
        timeout: secs(100),
    }
}

fn lease(renewed: Option<i64>) -> SnapshotLease {
    SnapshotLease {
        created: at(0),
        renewed: renewed.map(at),
    }
}

fn backup_ready(backup: Backup, second: i64) -> (String, Option<Timestamp>) {
    let mut inputs = inputs();
    inputs.backup = Some(backup);
    let reported = status(&inputs, at(second));
    let condition = find(&reported.status, Kind::BackupReady).unwrap();
    let next = reported
        .next_change
        .filter(|next| *next != at(60) && *next != at(360));
    (format!("{} {}", condition.status, condition.message), next)
}

#[test]
fn both_leases_must_be_renewed_on_schedule() {
    let undecided = "Unknown Cannot determine etcd backup status";
    let good = "True Snapshot backup succeeded";
    let early = "True Delta snapshot backup succeeded";
    let failed = "False No delta snapshot was taken for more than three periods";
    let none_yet = "Unknown Periodic delta snapshots not started yet";
    for (full, delta, second, expected) in [
        (None, None, 0, undecided),
        (Some(0), None, 49, undecided),
        (Some(0), None, 50, none_yet),
        (None, Some(0), 19, early),
        (None, Some(890), 899, early),
        // The full snapshot due at second 800 is still missing at second 900.
        (None, Some(890), 900, undecided),
        (Some(0), Some(0), 19, good),
        (Some(0), Some(0), 20, undecided),
        (Some(0), Some(0), 29, undecided),
        (Some(0), Some(0), 30, failed),
        (Some(0), Some(899), 899, good),
        (Some(0), Some(899), 900, undecided),
        (Some(801), Some(900), 900, good),
    ] {
        let backup = Backup::new(&plan(Some(10)), Some(lease(full)), Some(lease(delta)));
        let (found, _) = backup_ready(backup, second);
        assert_eq!(found, expected, "{full:?} {delta:?} {second}");
    }
    let missing = Backup::new(&plan(Some(10)), None, Some(lease(Some(0))));
    assert_eq!(backup_ready(missing, 0).0, undecided);
}

#[test]
fn condition_change_times_are_predicted() {
    let of = |full, delta, second| {
        let backup = Backup::new(&plan(Some(10)), Some(lease(full)), Some(lease(delta)));
        backup_ready(backup, second).1
    };
    assert_eq!(of(Some(0), Some(0), 0), Some(at(20)));
    assert_eq!(of(Some(0), None, 0), Some(at(50)));
    assert_eq!(of(Some(0), Some(895), 895), Some(at(900)));
}

#[test]
fn delta_period_defaults_to_the_sidecar_default() {
    let backup = Backup::new(&plan(None), Some(lease(Some(0))), Some(lease(Some(0))));
    assert!(backup_ready(backup.clone(), 39).0.starts_with("True"));
    assert!(backup_ready(backup.clone(), 40).0.starts_with("Unknown"));
    assert!(backup_ready(backup, 60).0.starts_with("False"));
}

#[test]
fn without_deltas_full_snapshots_are_enough() {
    let backup = |full| Backup::new(&plan(Some(0)), Some(lease(full)), Some(lease(None)));
    assert!(backup_ready(backup(None), 0).0.starts_with("Unknown"));
    assert!(backup_ready(backup(Some(0)), 899).0.starts_with("True"));
    assert!(backup_ready(backup(Some(0)), 900).0.starts_with("False"));
}

#[test]
fn schedule_defaults_to_daily() {
    let daily = BackupPlan {
        schedule: None,
        ..plan(Some(10))
    };
    let day = 24 * 3600 + 100;
    let backup = Backup::new(&daily, Some(lease(Some(0))), Some(lease(Some(day))));
    assert!(backup_ready(backup.clone(), day - 1).0.starts_with("True"));
    assert!(backup_ready(backup, day).0.starts_with("Unknown"));
}

#[test]
fn removing_the_store_removes_its_condition() {
    let mut inputs = inputs();
    inputs.backup = Some(Backup::new(
        &plan(None),
        Some(lease(None)),
        Some(lease(None)),
    ));
    inputs.previous = status(&inputs, at(0)).status;
    assert!(find(&inputs.previous, Kind::BackupReady).is_some());
    inputs.backup = None;
    assert_eq!(
        find(&status(&inputs, at(0)).status, Kind::BackupReady),
        None
    );
}

/// Returns the backups of an Etcd whose Leases report these revisions.
fn backup_after_hibernation(stored: i64, last_of_members: [i64; 2]) -> Backup {
    let etcd = json!({
        "metadata": { "name": "a", "namespace": "n", "uid": "u" },
        "spec": {
            "replicas": 0, "labels": {}, "etcd": {},
            "backup": { "store": { "provider": "Local", "container": "c", "prefix": "p" } },
        },
    });
    let spec = Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap();

    let member = |name: &str, revision: i64| {
        let annotations = json!({ LAST_REVISION: revision.to_string() });
        json!({ "metadata": { "name": name, "annotations": annotations } })
    };
    let leases = json!([
        member("a-0", last_of_members[0]),
        member("a-2", last_of_members[1]),
        { "metadata": { "name": "a-full-snap" }, "spec": { "holderIdentity": "5" } },
        { "metadata": { "name": "a-delta-snap" }, "spec": { "holderIdentity": stored.to_string() } },
    ]);
    let leases: Vec<_> = serde_json::from_value(leases).unwrap();
    Backup::from_leases(&spec, &leases, &LeaseClocks::default(), |_| Some(Hourly)).unwrap()
}

#[test]
fn hibernation_reports_the_revisions_that_the_backup_lacks() {
    let reported = |backup, has_pods: bool| {
        let mut inputs = inputs();
        inputs.replicas = 0;
        inputs.backup = Some(backup);
        inputs.pods.retain(|_, _| has_pods);
        let reported = status(&inputs, at(0)).status;
        find(&reported, Kind::BackupReady).unwrap().clone()
    };

    let incomplete = reported(backup_after_hibernation(40, [40, 43]), false);
    assert_eq!(incomplete.status, "False");
    assert!(incomplete.message.starts_with("Revisions 41 to 43 "));

    let uploading = reported(backup_after_hibernation(40, [40, 43]), true);
    let complete = reported(backup_after_hibernation(43, [40, 43]), false);
    let without_deltas = reported(backup_after_hibernation(0, [5, 5]), false);
    for condition in [uploading, complete, without_deltas] {
        assert_eq!(condition.reason, "NotChecked");
    }
}

#[test]
fn short_period_is_late_only_after_15_seconds() {
    let backup = || Backup::new(&plan(Some(1)), Some(lease(Some(0))), Some(lease(Some(0))));
    assert!(backup_ready(backup(), 9).0.starts_with("True"));
    assert!(backup_ready(backup(), 15).0.starts_with("False"));
}
