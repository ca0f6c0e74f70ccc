//! Tests for `etcds::state`.

use druid_api::upgrade_settings::{upgrade_annotation_error, upgrade_settings};
use druid_upgrade::Record;
use jiff::Timestamp;
use serde_json::json;

use super::*;
use crate::etcds::version::{Approval, VersionEvidence, VersionInputs, Versions};
use crate::etcds::{BASE, Catalog, MemberTemplate, NEXT, Releases, RevisionHistory};
use crate::gates::Gates;
use crate::images::ImageVector;
use crate::render::Spec;

fn etcd(generation: i64, status: Option<EtcdStatus>) -> Etcd {
    let object = json!({
        "metadata": { "name": "main", "namespace": "n", "uid": "u", "generation": generation },
        "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": {} },
    });
    Etcd {
        status,
        ..serde_json::from_value(object).unwrap()
    }
}

/// A status in which the spec of `generation` is approved and the upgrade is in `attempt`.
fn status(generation: i64, attempt: i64) -> EtcdStatus {
    let record = Record::new(MemberTemplate::plain(BASE), Timestamp::UNIX_EPOCH);
    EtcdStatus {
        observed_generation: Some(generation),
        observed_spec: Some(json!({ "replicas": generation })),
        upgrade: Some(UpgradeStatus {
            record: Some(UpgradeRecord {
                attempt,
                ..UpgradeRecord::from(&record)
            }),
            ..UpgradeStatus::default()
        }),
        ..EtcdStatus::default()
    }
}

fn pruned(status: EtcdStatus) -> EtcdStatus {
    EtcdStatus {
        observed_spec: None,
        upgrade: None,
        ..status
    }
}

/// The ConfigMap that the operator writes before it changes the status of `etcd` to `status`.
fn stored(etcd: &Etcd, status: &EtcdStatus) -> ConfigMap {
    let state = State::default().updated(etcd, Some(status));
    let identity = Spec::parse(etcd).unwrap().identity;
    state.config_map(&identity, etcd).unwrap()
}

fn restored(mut etcd: Etcd, config_map: Option<&ConfigMap>) -> Option<EtcdStatus> {
    restore(&mut etcd, config_map);
    etcd.status
}

fn annotated(value: &str) -> Etcd {
    let mut etcd = etcd(1, None);
    etcd.metadata.annotations = Some([(UPGRADE_ANNOTATION.to_owned(), value.to_owned())].into());
    etcd
}

#[test]
fn pruned_fields_are_restored_from_the_config_map() {
    let config_map = stored(&etcd(1, None), &status(1, 2));
    let read = etcd(1, Some(pruned(status(1, 2))));
    assert_eq!(restored(read, Some(&config_map)), Some(status(1, 2)));
}

#[test]
fn a_status_without_a_config_map_is_migrated() {
    let read = etcd(1, Some(status(1, 2)));
    let loaded = State::load(&read, None).unwrap();
    assert_ne!(loaded.current, loaded.stored, "the ConfigMap is written");
    assert_eq!(restored(read, None), Some(status(1, 2)));
}

#[test]
fn the_config_map_wins_after_a_crash_between_the_two_writes() {
    let read = etcd(1, Some(status(1, 2)));
    let mut next = status(1, 2);
    let record = next.upgrade.as_mut().unwrap().record.as_mut().unwrap();
    record.touched = true;
    let config_map = stored(&read, &next);
    let loaded = State::load(&read, Some(&config_map)).unwrap();
    assert!(!loaded.needs_confirmation);
    assert_eq!(restored(read, Some(&config_map)), Some(next));
}

#[test]
fn a_status_that_another_operator_wrote_later_wins() {
    let config_map = stored(&etcd(1, Some(status(1, 1))), &status(1, 2));
    let read = etcd(2, Some(status(2, 3)));
    let loaded = State::load(&read, Some(&config_map)).unwrap();
    assert!(loaded.needs_confirmation);
    assert_eq!(restored(read, Some(&config_map)), Some(status(2, 3)));

    let by_etcd_druid = etcd(2, Some(pruned(status(2, 0))));
    let status = restored(by_etcd_druid, Some(&config_map)).unwrap();
    assert_eq!(status.observed_spec, None, "the stored spec is outdated");
    assert!(status.upgrade.is_some(), "attempts keep their numbers");
}

#[test]
fn a_copy_of_the_etcd_that_is_older_than_the_config_map_needs_confirmation() {
    let config_map = stored(&etcd(2, None), &status(2, 1));
    let loaded = State::load(&etcd(1, None), Some(&config_map)).unwrap();
    assert!(loaded.needs_confirmation);
}

#[test]
fn the_state_of_an_earlier_etcd_of_the_same_name_is_ignored() {
    let config_map = stored(&etcd(1, None), &status(1, 2));
    let mut successor = etcd(1, None);
    successor.metadata.uid = Some("another".to_owned());
    assert_eq!(restored(successor, Some(&config_map)), None);
}

#[test]
fn an_invalid_config_map_is_an_error_that_names_it() {
    let mut config_map = stored(&etcd(1, None), &status(1, 2));
    config_map.data = Some([(KEY.to_owned(), "{".to_owned())].into());
    let error = State::load(&etcd(1, None), Some(&config_map)).unwrap_err();
    assert!(error.to_string().starts_with("ConfigMap main-druid-state"));
}

#[test]
fn a_pause_survives_the_removal_of_its_annotation() {
    let config_map = stored(&annotated(r#"{"paused":true}"#), &status(1, 1));
    let mut read = etcd(1, None);
    restore(&mut read, Some(&config_map));
    assert_eq!(upgrade_settings(&read).paused, Some(true));

    let mut resumed = annotated("{}");
    restore(&mut resumed, Some(&config_map));
    assert_eq!(upgrade_settings(&resumed).paused, None);
}

#[test]
fn a_field_of_the_spec_takes_precedence_over_the_annotation() {
    let mut etcd = annotated(r#"{"enabled":true,"holdLast":true}"#);
    etcd.spec.upgrade.get_or_insert_default().enabled = Some(false);
    let settings = upgrade_settings(&etcd);
    assert_eq!(
        (settings.enabled, settings.hold_last),
        (Some(false), Some(true))
    );
}

#[test]
fn an_invalid_annotation_pauses_upgrades_and_names_the_cause() {
    for (value, cause) in [
        (r#"{"pause":true}"#, "unknown field \"pause\""),
        (r#"{"version":"latest"}"#, "not a minor version"),
        (r#"{"paused":"yes"}"#, "expected a boolean"),
        ("paused", "expected"),
    ] {
        let etcd = annotated(value);
        assert_eq!(upgrade_settings(&etcd).paused, Some(true), "{value}");
        let error = upgrade_annotation_error(&etcd).unwrap();
        assert!(error.contains(cause), "{error}");
    }
}

/// The file is an Etcd as the operator of commit bbd4d04 left it when it was killed after the first restart.
#[test]
fn an_upgrade_that_a_released_operator_left_half_done_is_migrated_and_stays_approved() {
    let text = include_str!("../../../tests/data/half-upgraded-etcd-bbd4d04.json");
    let mut etcd: Etcd = serde_json::from_str(text).unwrap();
    let written = etcd.status.clone().unwrap();
    let state = State::load(&etcd, None).unwrap().current;
    let identity = Spec::parse(&etcd).unwrap().identity;
    let config_map = state.config_map(&identity, &etcd).unwrap();
    etcd.status = Some(pruned(written.clone()));
    restore(&mut etcd, Some(&config_map));
    assert_eq!(etcd.status.as_ref(), Some(&written));

    let upgrade = written.upgrade.unwrap();
    let revisions = RevisionHistory::read(upgrade.revisions.as_deref());
    let template = revisions.template_hash(&etcd.spec).unwrap();
    let record = upgrade.record.unwrap().read(&template).unwrap();
    assert_eq!(record.to.template, template, "no member restarts twice");
    assert_eq!(record.current.as_ref().unwrap().member.0, "etcd-main-1");
    let catalog = Catalog {
        releases: &Releases::new(&ImageVector::default()).unwrap(),
        custom: None,
        pinned: &state.pinned_images,
    };
    let versions = Versions::resolve(&VersionInputs {
        spec: &Spec::parse(&etcd).unwrap(),
        catalog,
        minor: None,
        gates: Gates::new(&[("UpgradeEtcdVersion".to_owned(), true)].into()).unwrap(),
        approval: Approval::Manual,
        set: None,
        pods: &[],
        running: &[],
        evidence: VersionEvidence::default(),
        revisions: &revisions,
        record: Some(&record),
        predecessor: None,
        last_approved: state.approved_version,
        taken_over: None,
    });
    assert_eq!(versions.target, NEXT);
    assert!(catalog.image(BASE).is_ok(), "a revert needs no pin");
}
