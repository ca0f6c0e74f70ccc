//! Tests the conditions and Events that follow from the sidecars' backup reports.

use druid_backup_core::point::Point;
use druid_backup_core::timeline::{Conflict, Reason, TimelineId, TimelineStatus};
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::{self, RestoreReport};
use druid_sidecar_core::corruption::{CorruptData, CorruptionReport, Repair};
use druid_sidecar_core::initialize::LocalData;
use serde_json::{Value, json};

use super::*;

const HISTORY: Kind = Kind::BackupHistoryConsistent;

fn backed_up() -> StatusInputs {
    let plan = BackupPlan {
        delta_period: None,
        schedule: None,
        timeout: secs(1),
    };
    StatusInputs {
        backup: Some(Backup::new(&plan, None, None)),
        ..inputs()
    }
}

fn lease(inputs: &mut StatusInputs, ordinal: u8) -> &mut MemberLease {
    inputs
        .leases
        .get_mut(&MemberName(format!("e-{ordinal}")))
        .unwrap()
}

fn annotations(patch: &Value) -> BTreeMap<String, String> {
    serde_json::from_value(patch["metadata"]["annotations"].clone()).unwrap()
}

fn standing(reason: Reason, has_second_writer: bool) -> Option<TimelineStatus> {
    let (own, others) = ("2-0000000a".parse().unwrap(), vec![TimelineId::INITIAL]);
    let standing = TimelineStatus {
        timeline: own,
        reason,
        parent: Some(TimelineId::INITIAL),
        fork_revision: Revision::new(7),
        created: Some(at(0)),
        conflict: has_second_writer.then_some(Conflict::TwoWriters { own, others }),
        tag_warning: None,
    };
    backup_report::standing(&annotations(&backup_report::standing_patch(Some(
        &standing,
    ))))
}

fn restore(bumped_to: i64, second: i64) -> Option<RestoreReport> {
    let point: Point = serde_json::from_value(json!({ "timeline": "1", "revision": 7 })).unwrap();
    let report = RestoreReport {
        reason: Reason::Restore,
        point,
        backed_up_at: Some(at(-60)),
        timeline: "2-0000000a".parse().ok(),
        bumped_to: Revision::new(bumped_to)?,
        at: at(second),
        incomplete: None,
    };
    RestoreReport::of(&annotations(&report.patch()))
}

/// Stores the next status, and returns the reasons of its Events.
fn step(inputs: &mut StatusInputs, second: i64) -> Vec<String> {
    let after = status(inputs, at(second)).status;
    inputs.restore_bump = restore_bump(inputs);
    let events = backup_events(Some(&inputs.previous), &after, inputs.restore_bump);
    inputs.previous = after;
    events.into_iter().map(|it| it.1.reason).collect()
}

#[test]
fn a_conflict_lasts_until_a_leader_reports_its_end() {
    let mut inputs = backed_up();
    lease(&mut inputs, 0).standing = standing(Reason::Restore, false);
    assert!(step(&mut inputs, 0).is_empty() && find(&inputs.previous, HISTORY).is_none());
    lease(&mut inputs, 0).standing = standing(Reason::Restore, true);
    assert_eq!(step(&mut inputs, 1), ["TwoWriters"]);
    lease(&mut inputs, 0).standing = None;
    assert!(step(&mut inputs, 2).is_empty());
    assert_eq!(
        condition(&inputs.previous, HISTORY),
        ("False", "TwoWriters")
    );
    lease(&mut inputs, 0).standing = standing(Reason::Restore, false);
    assert_eq!(step(&mut inputs, 3), ["NoConflict"]);
}

#[test]
fn unreadable_tags_change_only_the_message_of_backup_ready() {
    let mut inputs = backed_up();
    step(&mut inputs, 0);
    let before = find(&inputs.previous, Kind::BackupReady).unwrap().clone();

    lease(&mut inputs, 0).standing =
        standing(Reason::Restore, false).map(|standing| TimelineStatus {
            tag_warning: Some("grant tags/read".to_owned()),
            ..standing
        });
    step(&mut inputs, 0);

    let after = find(&inputs.previous, Kind::BackupReady).unwrap();
    assert_eq!(
        (&after.status, &after.reason),
        (&before.status, &before.reason)
    );
    assert!(
        after.message.ends_with("Warning: grant tags/read"),
        "{after:?}"
    );
}

#[test]
fn the_report_of_a_former_leader_is_ignored() {
    // The members' responses decide even if the former leader's clock was ahead.
    let up = |ordinal| Answer::Status(answer(ordinal));
    let frozen = live([up(0), up(1), Answer::Silent("frozen".to_owned())]);
    for (live, renewed) in [(None, -5), (Some(frozen), 500)] {
        let mut inputs = StatusInputs {
            live,
            ..backed_up()
        };
        lease(&mut inputs, 0).standing = standing(Reason::Restore, true);
        *lease(&mut inputs, 2) = MemberLease {
            holder: Some("a2:c1:Leader".to_owned()),
            renewed: Some(at(renewed)),
            standing: standing(Reason::Restore, false),
            ..MemberLease::default()
        };
        assert_eq!(step(&mut inputs, 0), ["TwoWriters"]);
    }
}

#[test]
fn an_unplanned_fork_is_reported_for_a_day() {
    for reason in [Reason::Diverged, Reason::Unrelated, Reason::SecondWriter] {
        let mut inputs = backed_up();
        for lease in inputs.leases.values_mut() {
            lease.renewed = Some(Timestamp::MAX);
        }
        lease(&mut inputs, 0).standing = standing(reason, false);
        assert_eq!(step(&mut inputs, 0), ["RecentFork"]);
        assert_eq!(next_change(&inputs, at(0)), Some(at(86_400)));
        assert_eq!(step(&mut inputs, 86_400), ["NoConflict"]);
    }
}

#[test]
fn each_restore_is_reported_once() {
    let mut inputs = backed_up();
    lease(&mut inputs, 0).restore = restore(1_000_000_007, 0);
    assert_eq!(step(&mut inputs, 0), ["RestoredFromBackup"]);
    assert_eq!(
        find(&inputs.previous, Kind::Restored).unwrap().message,
        "Restored revision 7 of timeline 1 from the backup store at 2027-01-15T08:00:00Z. Writes after \
         2027-01-15T07:59:00Z may be lost. The revision was bumped to 1000000007 on timeline 2-0000000a"
    );
    assert!(step(&mut inputs, 1).is_empty());
    // This member's clock is behind.
    lease(&mut inputs, 2).restore = restore(2_000_000_007, -30);
    assert_eq!(step(&mut inputs, 2), ["RestoredFromBackup"]);
    lease(&mut inputs, 2).restore = None;
    assert!(step(&mut inputs, 3).is_empty());
}

#[test]
fn each_replacement_of_corrupt_data_is_reported_once() {
    let mut inputs = backed_up();
    for (ordinal, second) in [(2, 0), (0, 10), (2, 20)] {
        let data = LocalData::Broken("page 7".to_owned());
        let report = CorruptData::of(&data)
            .unwrap()
            .report(Repair::Rejoin, at(second));
        lease(&mut inputs, ordinal).corruption =
            CorruptionReport::from_annotations(&annotations(&report.patch()));

        assert_eq!(step(&mut inputs, second), ["CorruptMemberRejoined"]);
        let condition = find(&inputs.previous, Kind::CorruptDataReplaced).unwrap();
        assert_eq!(condition.message, format!("e-{ordinal}: {report}"));
        assert!(step(&mut inputs, second + 1).is_empty());
    }
}

/// Returns inputs in which the Lease with the later of two restores has been deleted.
fn with_superseded_restore() -> StatusInputs {
    let mut inputs = backed_up();
    lease(&mut inputs, 0).restore = restore(1_000_000_007, 0);
    lease(&mut inputs, 2).restore = restore(2_000_000_007, 1);
    step(&mut inputs, 2);
    lease(&mut inputs, 2).restore = None;
    inputs
}

#[test]
fn a_superseded_restore_is_ignored_whatever_the_message() {
    let mut inputs = with_superseded_restore();
    for condition in inputs.previous.conditions.iter_mut().flatten() {
        condition.message = "reworded".to_owned();
    }
    assert!(step(&mut inputs, 3).is_empty());
}

#[test]
fn the_bump_is_migrated_from_the_status_of_a_released_operator() {
    let mut inputs = with_superseded_restore();
    inputs.restore_bump = None;
    assert!(step(&mut inputs, 3).is_empty());
    assert_eq!(inputs.restore_bump, Revision::new(2_000_000_007));
}

#[test]
fn a_failing_backup_is_reported_with_its_cause() {
    let mut inputs = backed_up();
    lease(&mut inputs, 0).backup_failure = Some("access denied".to_owned());
    let status = status(&inputs, at(1)).status;
    let found = find(&status, Kind::BackupReady).unwrap();
    assert_eq!(
        (&*found.status, &*found.message),
        ("False", "Snapshots fail: access denied")
    );
}

#[test]
fn a_recovery_without_a_bump_is_reported() {
    let mut inputs = backed_up();
    lease(&mut inputs, 0).restore = restore(7, 0);
    let status = status(&inputs, at(1)).status;
    assert!(
        find(&status, Kind::Restored)
            .unwrap()
            .message
            .contains("not bumped")
    );
}
