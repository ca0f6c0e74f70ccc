//! Restores to a revision or a time. Unless a test sets its own timestamps, revision N was written at second 10 N.

use druid_backup_core::names::UnixSeconds;
use druid_backup_core::point::{Cause, Landmark, TimeWarning};
use druid_backup_core::restorable::Refusal;

use super::*;

const BASE: &str = "Full-00000000-00000010-100";
const MIDDLE: &str = "Incr-00000021-00000030-300";

fn at_time(seconds: i64) -> Target {
    Target::Time(second(seconds))
}

/// Returns a store that restores the revisions 10 to 40.
fn chain() -> (Fixture, History) {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture.put(BASE, &history.compacted(10, 10));
    for last in [20, 30, 40] {
        fixture.delta(&history, last - 9, last, 10 * last);
    }
    (fixture, history)
}

fn reached(fixture: &Fixture, target: Target) -> i64 {
    fixture.restore_to(target).unwrap().revision()
}

/// Returns the cause of the refusal and the nearest revisions, after checking that those can be restored.
fn unreachable(fixture: &Fixture, target: Target) -> (Cause, Vec<i64>) {
    let result = fixture.restore_to(target).map(|it| it.revision());
    let Err(RestoreError::Refused(Refusal::Unreachable(refusal))) = result else {
        panic!("{target}: {result:?}");
    };
    let restored = |it: Landmark| reached(fixture, Target::Revision(it.revision));
    let nearest = refusal
        .nearest
        .earlier
        .into_iter()
        .chain(refusal.nearest.later);
    (refusal.cause, nearest.map(restored).collect())
}

#[test]
fn time_selects_the_last_revision_up_to_it() {
    let (fixture, history) = chain();
    fixture.full(&history, 25, 252);
    for time in (100..420).step_by(5) {
        let point = fixture.restore_to(at_time(time)).unwrap().replayed.point;
        let expected = (time / 10).min(40);
        let stamp = |at: i64| (11..=40).contains(&at).then(|| second(10 * at));
        let found = (point.revision.get(), point.before, point.after);
        assert_eq!(
            found,
            (expected, stamp(expected), stamp(expected + 1)),
            "{time}"
        );
    }
}

#[test]
fn time_never_divides_a_transaction() {
    let (fixture, mut history) = (Fixture::new(), History::puts(10));
    history.0.extend([
        ["a", "b", "c"].map(|key| put(key, "1")).concat(),
        put("d", "1"),
    ]);
    let delta = history.stamped(11, 12, |at, sub| 10 * at + sub);
    fixture
        .full(&history, 10, 100)
        .put("Incr-00000011-00000012-120", &delta);
    for (target, expected) in [
        (at_time(109), 10),
        (at_time(110), 11),
        (at_time(111), 11),
        (at_revision(11), 11),
    ] {
        assert_eq!(
            fixture.restore_to(target).unwrap().rows(bucket::KEY),
            history.rows(expected),
            "{target}"
        );
    }
}

#[test]
fn timestamps_that_step_back_do_not_extend_the_restore() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    let stamp = |at, _| if at <= 15 { 10 * at } else { 100 + at };
    fixture
        .full(&history, 10, 100)
        .put(
            "Incr-00000011-00000020-150",
            &history.stamped(11, 20, stamp),
        )
        .put(
            "Incr-00000021-00000030-130",
            &history.stamped(21, 30, stamp),
        )
        .put(
            "Incr-00000031-00000040-140",
            &history.stamped(31, 40, stamp),
        );
    for (time, expected) in [(125, 12), (149, 14), (150, 40)] {
        assert_eq!(reached(&fixture, at_time(time)), expected, "{time}");
    }
}

#[test]
fn targets_outside_the_backups_are_refused_with_the_nearest_revision() {
    let (fixture, _) = chain();
    assert_eq!(
        unreachable(&fixture, at_revision(9)),
        (Cause::TooEarly, vec![10])
    );
    assert_eq!(
        unreachable(&fixture, at_time(99)),
        (Cause::TooEarly, vec![10])
    );
    assert_eq!(
        unreachable(&fixture, at_revision(41)),
        (Cause::TooLate, vec![40])
    );
    let (cause, nearest) = unreachable(
        &fixture,
        at_time(druid_common::clock::now().as_second() + 3600),
    );
    assert!(matches!(cause, Cause::Future { .. }), "{cause}");
    assert_eq!(nearest, [40]);
}

#[test]
fn gap_is_restored_from_a_later_full_snapshot_down_to_its_compaction() {
    let (fixture, history) = chain();
    fs::remove_file(fixture.path(MIDDLE)).unwrap();
    let gap = || Cause::Gap {
        after: revision(20),
    };
    assert_eq!(unreachable(&fixture, at_revision(35)), (gap(), vec![20]));
    fixture.put("Full-00000000-00000030-300", &history.compacted(30, 25));
    assert_eq!(
        unreachable(&fixture, at_revision(24)),
        (gap(), vec![20, 25])
    );
    assert_eq!(reached(&fixture, at_revision(27)), 27);
    // Only deltas have timestamps.
    assert_eq!(unreachable(&fixture, at_time(275)), (gap(), vec![20, 30]));
    assert_eq!(reached(&fixture, at_time(305)), 30);
}

#[test]
fn base_that_is_newer_than_its_name_omits_the_later_revisions() {
    let (fixture, history) = chain();
    fixture.put(BASE, &history.full(15, &[]));
    for target in [at_revision(12), at_time(125)] {
        assert_eq!(
            fixture.restore_to(target).unwrap().rows(bucket::KEY),
            history.rows(12)
        );
    }
}

#[test]
fn only_damage_up_to_the_delta_with_the_target_is_refused() {
    let (fixture, history) = chain();
    let mut delta = history.delta(21, 30);
    // Every event still decodes, so only the checksum reveals the damage.
    *delta.last_mut().unwrap() ^= 1;
    fixture.put(MIDDLE, &delta);
    for (target, expected) in [
        (at_revision(15), 15),
        (at_revision(20), 20),
        (at_time(155), 15),
        (at_time(200), 20),
    ] {
        assert_eq!(reached(&fixture, target), expected, "{target}");
    }
    for target in [at_revision(21), at_revision(35), at_time(255), at_time(355)] {
        let (cause, nearest) = unreachable(&fixture, target);
        assert!(cause.to_string().contains(MIDDLE), "{target}: {cause}");
        assert_eq!(nearest, [20]);
        let accepted = fixture.source(&fixture.listing(), target, |source| {
            fixture
                .replay(&RestoreSource {
                    loss: Loss::Accepted,
                    ..source
                })
                .unwrap()
        });
        assert_eq!(
            (accepted.revision(), accepted.replayed.lost.is_some()),
            (20, true)
        );
    }
}

#[test]
fn full_snapshot_with_a_wrong_date_does_not_move_the_target() {
    for date in [1, 9000] {
        let (fixture, history) = chain();
        fixture.full(&history, 30, date);
        for (time, expected) in [(255, 25), (355, 35)] {
            let replayed = fixture.restore_to(at_time(time)).unwrap().replayed;
            assert_eq!(
                (replayed.point.revision.get(), replayed.time_warning),
                (expected, None)
            );
        }
    }
}

#[test]
fn corrupt_delta_is_no_proof_that_its_writes_follow_the_target() {
    let (fixture, _) = chain();
    fixture.put(MIDDLE, b"[");
    let replayed = fixture.restore_to(at_time(200)).unwrap().replayed;
    let last = replayed.point.revision;
    assert_eq!(
        (last.get(), replayed.time_warning),
        (20, Some(TimeWarning::NoTimestamps { last }))
    );
}

#[test]
fn time_after_the_last_backup_reports_the_lag() {
    let time_warning = chain()
        .0
        .restore_to(at_time(900))
        .unwrap()
        .replayed
        .time_warning;
    assert_eq!(
        time_warning,
        Some(TimeWarning::Lag {
            end: second(400),
            target: second(900)
        })
    );
}

#[test]
fn restore_continues_after_garbage_collection_but_not_after_a_loss() {
    let (fixture, history) = chain();
    let listing = fixture.listing();
    let restore = || {
        fixture
            .source(&listing, Target::Latest, |it| fixture.replay(&it))
            .map(|it| it.revision())
    };
    fs::remove_file(fixture.path("Incr-00000031-00000040-400")).unwrap();
    restore().unwrap_err();
    fixture.full(&history, 40, 401);
    assert_eq!(restore().unwrap(), 40);
}

#[test]
fn oldest_full_snapshot_is_no_proof_for_its_own_second() {
    let (fixture, history) = chain();
    assert_eq!(
        fixture
            .restore_to(at_time(100))
            .unwrap()
            .replayed
            .time_warning,
        Some(TimeWarning::SameSecond)
    );
    fixture.put(
        "Incr-00000010-00000010-99",
        &history.stamped(10, 10, |_, _| 101),
    );
    assert_eq!(unreachable(&fixture, at_time(100)).0, Cause::TooEarly);
}

/// Returns a store whose deltas end at revision 40 and second 400, and whose next full snapshot of etcd is from second 900.
/// Nothing in the store dates the revisions 41 to 50.
fn gap_with_compactions_at(seconds: &[i64]) -> Fixture {
    let (fixture, _) = chain();
    for &now in seconds {
        fixture.source(&fixture.listing(), Target::Latest, |source| {
            compact(&source, None, second(now), &Unobserved).unwrap()
        });
    }
    fixture.full(&History::puts(50), 50, 900);
    fixture
}

#[test]
fn time_in_a_gap_is_refused_although_snapshot_compactions_ran_in_the_gap() {
    let gap = Cause::Gap {
        after: revision(40),
    };

    for compactions in [&[][..], &[700], &[700, 800]] {
        let fixture = gap_with_compactions_at(compactions);

        assert_eq!(unreachable(&fixture, at_time(600)).0, gap);
    }
}

#[test]
fn compaction_does_not_reuse_the_name_of_an_excluded_snapshot() {
    let (fixture, _) = chain();
    fixture.source(&fixture.listing(), Target::Latest, |source| {
        compact(&source, None, second(700), &Unobserved).unwrap()
    });
    let excluded = fixture.listing().bases().next().unwrap().key.clone();

    let listing = fixture.listing().excluding([excluded.to_string().as_str()]);
    let chain = listing.newest().unwrap();
    let date = druid_backup_core::compaction::date(
        &listing,
        &chain,
        UnixSeconds::of(second(700)).unwrap(),
    );

    assert_eq!(date, excluded.name.created().next());
}

#[test]
fn time_in_an_idle_period_with_a_snapshot_compaction_is_restored() {
    let (fixture, _) = chain();
    fixture.source(&fixture.listing(), Target::Latest, |source| {
        compact(&source, None, second(700), &Unobserved).unwrap()
    });
    assert_eq!(reached(&fixture, at_time(600)), 40);

    let after_idle_period = History::puts(50).stamped(41, 50, |_, _| 900);
    fixture.put("Incr-00000041-00000050-900", &after_idle_period);
    let replayed = fixture.restore_to(at_time(600)).unwrap().replayed;

    assert_eq!(replayed.point.revision, revision(40));
    assert_eq!(replayed.time_warning, None);
}

#[test]
fn time_in_a_gap_before_a_full_snapshot_of_its_start_is_restored_with_a_warning() {
    let fixture = gap_with_compactions_at(&[]);
    fixture.put(
        "Full-00000000-00000040-700",
        &History::puts(40).compacted(40, 40),
    );
    let last = revision(40);

    let replayed = fixture.restore_to(at_time(600)).unwrap().replayed;

    assert_eq!(replayed.point.revision, last);
    assert_eq!(
        replayed.time_warning,
        Some(TimeWarning::NoTimestamps { last })
    );
}
