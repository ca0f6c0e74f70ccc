//! Tests the remedy for a corrupt member in each kind of cluster.

use druid_sidecar_core::backup_report::STANDING;
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::maintenance::integrity::ScanReport;

use super::*;

const RESTORE: &str = "kubectl druid restore main -n shoot --timeline 2-9f3c01ab --confirm --wait";

fn corruption() -> ScanReport {
    ScanReport {
        member: MemberId(1),
        findings: "the record of revision 7 cannot be decoded".to_owned(),
        missing_revision: None,
        failing_versions: Vec::new(),
    }
}

/// Returns the report on `etcd`, whose first members are corrupt.
fn diagnose_with(etcd: Value, corrupt: &[ScanReport]) -> Report {
    diagnose(&inputs_with(etcd, corrupt), now())
}

fn inputs_with(etcd: Value, corrupt: &[ScanReport]) -> DoctorInputs {
    let mut leases = leases([3, 5, 8], 41);
    let standing = json!({ "timeline": "2-9f3c01ab", "reason": "Restore" });
    leases[0]["metadata"]["annotations"][STANDING] = json!(standing.to_string());
    for (ordinal, report) in corrupt.iter().enumerate() {
        let report = ScanReport {
            member: MemberId(ordinal as u64 + 1),
            ..report.clone()
        };
        annotate(&mut leases[ordinal], &ScanReport::patch(Some(&report)));
    }

    DoctorInputs {
        etcd: EtcdObject::from(etcd),
        leases: found(leases),
        ..healthy()
    }
}

/// Returns the command of each step, or its text if it has no command.
fn steps(report: &Report) -> Vec<&str> {
    let finding = &report.findings[0];
    assert_eq!(finding.code, "MemberCorrupt");
    assert!(finding.what.contains("main-0 is corrupt"), "{finding:?}");

    let steps = finding.remedy.iter();
    steps
        .map(|step| step.command.as_deref().unwrap_or(&step.say))
        .collect()
}

fn single() -> Value {
    let mut etcd = etcd();
    etcd["spec"]["replicas"] = json!(1);
    etcd
}

fn with_condition(mut etcd: Value, kind: &str, message: &str) -> Value {
    let conditions = etcd["status"]["conditions"].as_array_mut().unwrap();
    conditions.push(condition(kind, "False", "Reason", message));
    etcd
}

#[test]
fn member_with_intact_peers_is_replaced_once() {
    let diverged = "Members whose data differs from the majority: main-0; replace it";
    let etcd = with_condition(etcd(), "MemberDataConsistent", diverged);

    let report = diagnose_with(etcd, &[corruption()]);
    assert_eq!(codes(&report), ["MemberCorrupt"]);
    assert_eq!(
        steps(&report),
        ["kubectl druid replace main main-0 -n shoot --wait"]
    );
}

#[test]
fn diverged_member_outside_the_service_has_only_one_remedy() {
    let diverged = "Members whose data differs from the majority: main-0; replace it";
    let mut unready = pod(0);
    unready["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
    let seen = DoctorInputs {
        pods: found(json!([unready, pod(1), pod(2)])),
        ..inputs_with(
            with_condition(etcd(), "MemberDataConsistent", diverged),
            &[],
        )
    };

    assert_eq!(codes(&diagnose(&seen, now())), ["DataDiverged"]);
}

#[test]
fn single_member_is_restored_and_its_halted_upgrade_is_resumed() {
    assert_eq!(steps(&diagnose_with(single(), &[corruption()])), [RESTORE]);

    let mut halted = single();
    halted["status"]["upgrade"] = json!({ "phase": "Blocked", "reason": "SnapshotFailed" });
    assert_eq!(
        steps(&diagnose_with(halted, &[corruption()])),
        [RESTORE, "kubectl druid upgrade acknowledge main -n shoot"]
    );
}

#[test]
fn corrupt_majority_is_restored_while_clients_write() {
    let with_intact_member = inputs_with(etcd(), &[corruption(), corruption()]);
    let all_corrupt = inputs_with(etcd(), &[corruption(), corruption(), corruption()]);
    let intact_member_down = DoctorInputs {
        pods: found(json!([pod(0), pod(1), crashing(2)])),
        ..inputs_with(etcd(), &[corruption(), corruption()])
    };
    for seen in [with_intact_member, all_corrupt, intact_member_down] {
        let report = diagnose(&seen, now());
        assert_eq!(steps(&report), [RESTORE]);
    }
}

#[test]
fn single_member_without_a_store_is_neither_replaced_nor_restored() {
    let mut etcd = single();
    etcd["spec"]["backup"]["store"] = Value::Null;

    let report = diagnose_with(etcd, &[corruption()]);
    let steps = steps(&report);
    assert_eq!(steps[0], "kubectl druid upgrade pause main -n shoot");
    assert!(steps[1].starts_with("copy the keys"), "{steps:?}");
}

#[test]
fn condition_names_the_member_if_the_leases_are_unreadable() {
    let message = "A scan found that the database of main-0 is corrupt";
    let seen = DoctorInputs {
        etcd: EtcdObject::from(with_condition(etcd(), "MemberDataIntact", message)),
        leases: Lookup::Unknown("forbidden".to_owned()),
        ..healthy()
    };

    let report = diagnose(&seen, now());
    assert!(steps(&report)[0].ends_with("docs/runbooks/corrupt-member.md"));
}
