//! Tests for `etcds::version`.

use druid_upgrade::etcd::version::{Minor, step};
use druid_upgrade::{Phase, Record};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{from_value, json};

use super::*;
use crate::etcds::{
    BASE, Catalog, MemberTemplate, NEXT, PinnedImages, Predecessor, Releases, RevisionHistory,
    store_selected_version,
};
use crate::gates::Gates;
use crate::images::ImageVector;
use crate::render::Spec;

/// A patch version between two entries of the image vector.
const PATCH: Version = Version::new(3, 5, 30);
const FIVE: Version = Version::new(3, 5, 34);
const SIX: Version = Version::new(3, 6, 15);
const SEVEN: Version = Version::new(3, 7, 2);

/// Owns the [`VersionInputs`].
struct Case {
    spec: Spec,
    releases: Releases,
    custom: Option<&'static str>,
    pinned: PinnedImages,
    minor: Option<Minor>,
    gates: Gates,
    approval: Approval,
    set: Option<StatefulSet>,
    pods: Vec<Pod>,
    running: Vec<Version>,
    evidence: VersionEvidence,
    revisions: RevisionHistory,
    record: Option<Record>,
    predecessor: Option<Predecessor>,
    last_approved: Option<Version>,
    taken_over: Option<Version>,
}

impl Case {
    /// A new Etcd without any setting, whose operator reconciles automatically.
    fn new() -> Self {
        let etcd = json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": {} },
        });
        Self {
            spec: Spec::parse(&from_value(etcd).unwrap()).unwrap(),
            releases: releases(&[FIVE, SIX, SEVEN]),
            custom: None,
            pinned: PinnedImages::default(),
            minor: None,
            gates: Gates::default(),
            approval: Approval::Automatic,
            set: None,
            pods: Vec::new(),
            running: Vec::new(),
            evidence: VersionEvidence::default(),
            revisions: RevisionHistory::default(),
            record: None,
            predecessor: None,
            last_approved: None,
            taken_over: None,
        }
    }

    /// An Etcd whose pod template druid has written on this version.
    fn on(version: Version) -> Self {
        let mut set = set("mine", "x");
        store_selected_version(&mut set, version, "mine");
        Self {
            set: Some(set),
            ..Self::new()
        }
    }

    fn requesting(mut self, minor: Option<u16>) -> Self {
        self.spec.upgrade.version = minor.map(|minor| Minor::new(3, minor));
        self
    }

    fn resolve(&self) -> Versions {
        Versions::resolve(&VersionInputs {
            spec: &self.spec,
            catalog: Catalog {
                releases: &self.releases,
                custom: self.custom,
                pinned: &self.pinned,
            },
            minor: self.minor,
            gates: self.gates,
            approval: self.approval,
            set: self.set.as_ref(),
            pods: &self.pods.iter().collect::<Vec<_>>(),
            running: &self.running,
            evidence: self.evidence,
            revisions: &self.revisions,
            record: self.record.as_ref(),
            predecessor: self.predecessor.as_ref(),
            last_approved: self.last_approved,
            taken_over: self.taken_over,
        })
    }

    fn template(&self) -> (Version, VersionSource) {
        let versions = self.resolve();
        (versions.template, versions.source)
    }
}

/// Returns the built-in image vector with these additional versions.
fn releases(later: &[Version]) -> Releases {
    let entry = |it| json!({ "name": format!("etcd-wrapper-{it}"), "ref": it });
    let file = json!({ "images": later.iter().map(entry).collect::<Vec<_>>() });
    assert_eq!(ImageVector::warnings(&file), []);
    let overrides = ImageVector::parse(&file).unwrap();
    Releases::new(&ImageVector::default().overridden_by(overrides)).unwrap()
}

fn gates(gate: Option<bool>) -> Gates {
    let gate = gate.map(|on| ("UpgradeEtcdVersion".to_owned(), on));
    Gates::new(&gate.into_iter().collect()).unwrap()
}

fn set(etcd: &str, sidecar: &str) -> StatefulSet {
    let containers = json!([
        { "name": "etcd", "image": etcd }, { "name": "backup-restore", "image": sidecar },
    ]);
    from_value(json!({
        "spec": {
            "selector": {}, "updateStrategy": { "type": "OnDelete" },
            "template": { "spec": { "containers": containers } },
        },
        "status": { "replicas": 1, "updateRevision": "r1" },
    }))
    .unwrap()
}

fn pod(image: &str) -> Pod {
    from_value(json!({
        "metadata": { "generation": 1 },
        "spec": { "containers": [{ "name": "etcd", "image": image }] },
    }))
    .unwrap()
}

/// Returns an unfinished attempt. `touched` is whether it has restarted a member.
fn attempt(from: Version, to: Version, touched: bool) -> Record {
    Record {
        attempt: 1,
        from: MemberTemplate::plain(from),
        phase: Phase::Rolling,
        touched,
        ..Record::new(MemberTemplate::plain(to), Timestamp::UNIX_EPOCH)
    }
}

#[test]
fn version_of_a_foreign_template_follows_from_its_images_or_its_members() {
    use VersionSource::{ImageName, LatestMember, OfferedImage, SidecarImage};

    let mut case = Case::new();
    let base = case.releases.base.1.clone();
    let next = case.releases.next.1.clone();
    for (etcd, sidecar, running, expected) in [
        (&*next.etcd, "x", Some(BASE), (NEXT, OfferedImage)),
        (&base.etcd, &next.backup_restore, None, (BASE, OfferedImage)),
        ("mine", &base.backup_restore, None, (BASE, SidecarImage)),
        ("mine", &base.backup_restore, Some(SIX), (SIX, LatestMember)),
        ("mine:v3.5.30", "x", None, (PATCH, ImageName)),
        ("mine", "x", Some(PATCH), (PATCH, LatestMember)),
    ] {
        case.set = Some(set(etcd, sidecar));
        case.running = running.into_iter().collect();
        assert_eq!(case.template(), expected, "{etcd} {sidecar} {running:?}");
    }
}

#[test]
fn revisions_take_precedence_over_the_members_and_outlast_the_stateful_set() {
    let mut case = Case::new();
    case.running = vec![BASE];
    case.revisions
        .note("r1", MemberTemplate::plain(PATCH), std::iter::empty());
    for set in [Some(set("mine", "x")), None] {
        case.set = set;
        assert_eq!(case.template(), (PATCH, VersionSource::Revisions));
    }
}

#[test]
fn pin_outlasts_a_mirror_and_a_manual_edit() {
    let mut case = Case::new();
    case.pinned.pin(PATCH, "origin/old:1".to_owned());

    case.set = Some(set("mirror/old:1", "x"));
    assert_eq!(case.template(), (PATCH, VersionSource::PinnedImage));

    case.set = Some(set(&case.releases.base.1.etcd, "x"));
    case.running = vec![PATCH];
    assert_eq!(case.template(), (PATCH, VersionSource::LatestMember));
}

#[test]
fn members_correct_the_guessed_version_of_a_custom_image() {
    let mut case = Case::on(BASE);
    case.custom = Some("mine");

    case.running = vec![PATCH, PATCH];
    assert_eq!(case.template(), (PATCH, VersionSource::Members));

    case.running = vec![BASE, PATCH];
    assert_eq!(case.template(), (BASE, VersionSource::Annotation));
}

#[test]
fn report_of_the_members_counts_from_the_next_reconcile_and_not_in_a_version_change() {
    let mut case = Case::on(NEXT);
    case.pods = vec![pod("mine")];
    case.running = vec![PATCH];
    assert_eq!(case.resolve().reported, Some(PATCH));
    assert_eq!(case.template(), (NEXT, VersionSource::Annotation));

    case.evidence.reported_version = Some(PATCH);
    assert_eq!(case.template(), (PATCH, VersionSource::Members));

    case.record = Some(attempt(BASE, NEXT, true));
    assert_eq!(case.template(), (NEXT, VersionSource::Annotation));
}

#[test]
fn unknown_version_is_refused_unless_a_setting_states_it() {
    let mut case = Case::new();
    case.set = Some(set("mine", "x"));
    assert!(matches!(case.resolve().check, VersionCheck::Unknown(_)));

    case.spec.upgrade.enabled = Some(true);
    assert_eq!(case.resolve().check, VersionCheck::Passed);
    assert_eq!(case.template(), (NEXT, VersionSource::Target));

    let later = case.requesting(Some(6)).resolve();
    assert!(matches!(later.check, VersionCheck::Unknown(_)));
}

#[test]
fn spec_overrides_the_operator_and_a_minor_version_overrides_the_gate() {
    for (version, enabled, operator, has, expected) in [
        (Some(6), Some(false), Some(7), BASE, SIX),
        (Some(5), None, None, NEXT, FIVE),
        (None, None, Some(7), BASE, SEVEN),
        (None, Some(true), Some(7), BASE, SEVEN),
        (None, Some(true), Some(4), BASE, NEXT),
        (None, Some(false), Some(7), NEXT, BASE),
        (None, Some(false), None, FIVE, BASE),
        (None, Some(true), None, FIVE, FIVE),
        (None, Some(true), None, SIX, SIX),
        (None, Some(false), None, SIX, SIX),
    ] {
        let mut case = Case::on(has).requesting(version);
        case.spec.upgrade.enabled = enabled;
        case.minor = operator.map(|minor| Minor::new(3, minor));

        let settings = format!("{version:?} {enabled:?} {operator:?} {has}");
        assert_eq!(case.resolve().target, expected, "{settings}");
    }
}

#[test]
fn new_etcd_without_a_setting_gets_the_latest_patch_of_3_5() {
    for (gate, later, expected) in [
        (None, &[PATCH, FIVE, SIX][..], FIVE),
        (None, &[], NEXT),
        (Some(true), &[FIVE], NEXT),
        (Some(false), &[FIVE], BASE),
    ] {
        let case = Case {
            releases: releases(later),
            gates: gates(gate),
            ..Case::new()
        };
        assert_eq!(case.template(), (expected, VersionSource::Target));
    }
}

#[test]
fn existing_etcd_without_a_setting_keeps_its_version() {
    for version in [BASE, NEXT, FIVE, SIX] {
        let case = Case {
            approval: Approval::Granted,
            ..Case::on(version)
        };
        assert_eq!(case.resolve().target, version);
    }
}

#[test]
fn recreated_etcd_keeps_its_minor_version() {
    let five = Some(NEXT.minor);
    for (data, recorded_version, gate, expected) in [
        (Some(BASE.minor), None, None, BASE),
        (five, None, None, FIVE),
        (five, Some(NEXT), None, NEXT),
        (None, Some(NEXT), None, NEXT),
        (five, None, Some(true), NEXT),
        (five, Some(FIVE), Some(true), FIVE),
        // The engine then rolls the members back.
        (five, None, Some(false), FIVE),
    ] {
        let mut predecessor = Predecessor {
            recorded_version,
            ..Predecessor::default()
        };
        predecessor.data.version = data;
        let case = Case {
            predecessor: Some(predecessor),
            gates: gates(gate),
            ..Case::new()
        };
        let inputs = format!("{data:?} {recorded_version:?} {gate:?}");
        assert_eq!(
            case.template(),
            (expected, VersionSource::Predecessor),
            "{inputs}"
        );
    }
}

#[test]
fn enabling_the_gate_lowers_no_patch_version() {
    for later in [&[][..], &[FIVE]] {
        for has in [PATCH, FIVE] {
            let case = Case {
                releases: releases(later),
                gates: gates(Some(true)),
                ..Case::on(has)
            };
            assert_eq!(case.resolve().target, has, "{later:?}");
        }
    }
}

#[test]
fn version_without_an_image_changes_nothing() {
    let series = Minor::new(3, 8);
    let problem = SpecError::NoImage { series };

    let running = Case::on(SIX).requesting(Some(8)).resolve();
    assert_eq!(running.check, VersionCheck::RequestIgnored(problem.clone()));
    assert_eq!((running.target, running.path), (SIX, Vec::new()));

    let new = Case::new().requesting(Some(8)).resolve();
    assert_eq!(new.check, VersionCheck::Refused(problem));
}

#[test]
fn only_a_target_that_restarts_members_waits_for_approval() {
    let started = attempt(BASE, NEXT, false);
    let halfway = attempt(BASE, NEXT, true);
    for (gate, template, record, last_approved, expected) in [
        (Some(true), BASE, None, Some(BASE), BASE),
        (Some(true), BASE, None, None, BASE),
        (Some(false), NEXT, None, Some(NEXT), NEXT),
        (Some(true), BASE, None, Some(NEXT), NEXT),
        (Some(false), BASE, Some(&started), Some(NEXT), BASE),
        (Some(false), NEXT, Some(&halfway), Some(NEXT), NEXT),
        (Some(false), BASE, Some(&halfway), Some(NEXT), NEXT),
        (Some(true), BASE, Some(&started), None, NEXT),
        (None, BASE, Some(&started), Some(NEXT), BASE),
        (None, BASE, Some(&halfway), Some(NEXT), NEXT),
    ] {
        let case = Case {
            gates: gates(gate),
            approval: Approval::Manual,
            record: record.cloned(),
            last_approved,
            ..Case::on(template)
        };
        let inputs = format!("{gate:?} {template} {record:?} {last_approved:?}");
        assert_eq!(case.resolve().target, expected, "{inputs}");
    }
}

#[test]
fn takeover_lowers_no_patch_version() {
    let earlier = Version::new(3, 5, 26);
    for (gate, running, expected) in [
        (Some(true), FIVE, FIVE),
        (None, FIVE, FIVE),
        (Some(false), FIVE, BASE),
        (Some(true), earlier, NEXT),
    ] {
        let case = Case {
            releases: releases(&[]),
            gates: gates(gate),
            approval: Approval::Granted,
            taken_over: Some(running),
            ..Case::on(running)
        };
        assert_eq!(case.resolve().target, expected, "{gate:?} {running}");
    }
}

#[test]
fn replaced_patch_version_bypasses_neither_approval_nor_a_rollout() {
    let old = Version::new(3, 5, 26);
    for (enabled, approval, expected) in [
        (Some(true), Approval::Manual, old),
        (Some(true), Approval::OutsideRollout, old),
        (Some(true), Approval::Automatic, NEXT),
        (Some(false), Approval::Manual, BASE),
        (None, Approval::Automatic, old),
        (None, Approval::Granted, NEXT),
    ] {
        let mut case = Case {
            approval,
            last_approved: Some(old),
            ..Case::on(old)
        };
        case.spec.upgrade.enabled = enabled;
        assert_eq!(case.resolve().target, expected, "{enabled:?} {approval:?}");
    }
}

#[test]
fn path_includes_the_attempt_in_progress() {
    let mut case = Case::on(BASE).requesting(Some(7));
    assert_eq!(case.resolve().path, [FIVE, SIX, SEVEN]);

    case = Case::on(SIX).requesting(Some(7));
    case.record = Some(attempt(FIVE, SIX, true));
    assert_eq!(case.resolve().path, [SIX, SEVEN]);
    assert_eq!(case.requesting(Some(4)).resolve().path, [FIVE, BASE]);

    assert_eq!(Case::on(SIX).requesting(Some(6)).resolve().path, []);
}

#[test]
fn rollback_of_an_unfinished_upgrade_does_not_finish_it_for_a_later_patch() {
    let latest = Version::new(3, 5, 37);
    let case = Case {
        releases: releases(&[FIVE, latest, SIX]),
        record: Some(attempt(FIVE, SIX, true)),
        ..Case::on(SIX)
    };
    assert_eq!(case.requesting(Some(5)).resolve().path, [FIVE, latest]);
}

#[test]
fn every_path_has_valid_steps_and_never_mixes_three_versions() {
    let minors = [4, 5, 6, 7];
    for start in [BASE, NEXT, FIVE, SIX, SEVEN] {
        for wanted in minors {
            let planned = Case::on(start).requesting(Some(wanted)).resolve();

            let mut has = start;
            for next in planned.path {
                step(has, next).unwrap();
                let next_for = |minor| {
                    let mut case = Case::on(next).requesting(Some(minor));
                    case.record = Some(attempt(has, next, false));
                    case.resolve().next()
                };
                assert_eq!(next_for(wanted), next);
                for other in minors {
                    assert!([has, next].contains(&next_for(other)));
                }
                if has.minor != next.minor {
                    assert_eq!(next_for(has.minor.minor), has);
                }
                has = next;
            }
            assert_eq!(has, planned.target);
            assert_eq!(has.minor.minor, wanted);
        }
    }
}
