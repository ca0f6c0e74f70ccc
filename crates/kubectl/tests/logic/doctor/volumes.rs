//! The comparison of the PVCs with the spec and the quota.

use druid_kubectl::logic::doctor::{DoctorInputs, OptionalCheck, OverallHealth, Report, diagnose};
use druid_operator_core::status::Lookup;
use serde_json::{Value, json};

use super::{codes, etcd, found, healthy, live, now};

/// Returns an Etcd with a quota of 8Gi. Each PVC has a request and a capacity.
fn inputs(storage_capacity: &str, pvcs: &[(&str, &str)]) -> DoctorInputs {
    let mut object = etcd();
    object["spec"]["storageCapacity"] = json!(storage_capacity);

    let pvcs = pvcs
        .iter()
        .enumerate()
        .map(|(ordinal, (request, capacity))| {
            json!({
                "metadata": { "name": format!("main-main-{ordinal}") },
                "spec": { "resources": { "requests": { "storage": request } } },
                "status": { "capacity": { "storage": capacity } },
            })
        });
    DoctorInputs {
        etcd: object.into(),
        pvcs: found(pvcs.collect::<Value>()),
        ..healthy()
    }
}

fn report(storage_capacity: &str, pvcs: &[(&str, &str)]) -> Report {
    diagnose(&inputs(storage_capacity, pvcs), now())
}

#[test]
fn one_small_pvc_among_replaced_ones_is_reported() {
    let large = ("28Gi", "28Gi");
    let report = report("28Gi", &[large, ("10Gi", "10Gi"), large]);

    assert_eq!(codes(&report), ["VolumeNotExpanded"]);
    let message = "spec.storageCapacity is 28Gi, but PVC main-main-1 has 10Gi";
    assert_eq!(report.findings[0].what, message);
}

#[test]
fn accepted_expansion_is_a_note() {
    let report = report("28Gi", &[("28Gi", "10Gi"); 3]);

    assert_eq!(codes(&report), ["VolumeExpanding"]);
    assert_eq!(report.verdict, OverallHealth::Healthy);
}

#[test]
fn larger_volumes_and_the_pvcs_of_removed_members_are_no_problem() {
    let rounded_up = ("1Gi", "50Gi");
    let report = report("5Gi", &[rounded_up, rounded_up, rounded_up, ("1Gi", "1Gi")]);
    assert!(codes(&report).is_empty(), "{report:?}");
}

#[test]
fn no_quota_is_suggested_that_the_database_would_fill() {
    let inputs = DoctorInputs {
        live: Some(live()),
        ..inputs("5Gi", &[("5Gi", "5Gi"); 3])
    };
    let report = diagnose(&inputs, now());

    assert_eq!(codes(&report), ["QuotaAboveVolume"]);
    assert_eq!(report.findings[0].remedy.len(), 1);
}

#[test]
fn without_the_permission_to_list_pvcs_only_the_spec_is_checked() {
    for (storage_capacity, verdict) in [
        ("28Gi", OverallHealth::Healthy),
        ("5Gi", OverallHealth::Action),
    ] {
        let inputs = DoctorInputs {
            pvcs: Lookup::Unknown("forbidden".to_owned()),
            forbidden: vec![OptionalCheck::Pvcs],
            ..inputs(storage_capacity, &[])
        };
        let report = diagnose(&inputs, now());

        assert_eq!(report.verdict, verdict);
        assert_eq!(report.skipped[0].what, "the sizes of the PVCs");
    }
}
