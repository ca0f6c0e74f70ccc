//! One test for each rule of the snapshotter.

use super::*;
use crate::history::History;

fn surveyed(objects: &[Object], etcd: i64, history: History) -> Event {
    Event::Surveyed {
        store: Box::new(view(objects)),
        etcd: r(etcd),
        history,
    }
}

/// Returns a leader that has surveyed this store and etcd revision, and its first actions.
fn leading(objects: &[Object], etcd: i64) -> (Snapshotter<Hourly>, Vec<Action>) {
    leading_with(config(), objects, etcd, History::Same)
}

fn leading_with(
    config: Config,
    objects: &[Object],
    etcd: i64,
    history: History,
) -> (Snapshotter<Hourly>, Vec<Action>) {
    let mut it = Snapshotter::new(config, Hourly);
    assert_eq!(it.on(Event::BecameLeader, at(0), 0), [Action::Survey]);
    let first = it.on(surveyed(objects, etcd, history), at(0), 0);
    (it, first)
}

/// Returns a leader with a chain up to revision 10, an open watch and a pending revision query.
fn watching() -> Snapshotter<Hourly> {
    let (mut it, first) = leading(&[full(5, at(-60), false), delta(6, 10, at(-30))], 10);
    assert_eq!(
        first,
        [Action::OpenWatch { from: r(11) }, Action::QueryRevision]
    );
    let renewed = it.on(Event::RevisionReceived(r(10)), at(0), 0);
    let last = Some(r(10));
    assert_eq!(renewed, [Action::RenewLease(Lease::Delta { last })]);
    it
}

fn spooled(start: i64, to: i64, bytes: u64) -> Event {
    Event::Spooled(Spool {
        start: r(start),
        to: r(to),
        bytes,
    })
}

fn sealed(id: u64, start: i64, last: i64) -> Sealed {
    Sealed {
        id,
        start: r(start),
        last: r(last),
    }
}

fn answers(actions: &[Action]) -> Vec<(u64, Answer)> {
    let answer = |it: &Action| {
        let Action::Answer { id, answer } = it else {
            return None;
        };
        Some((*id, answer.clone()))
    };
    actions.iter().filter_map(answer).collect()
}

fn upload(id: u64, created: i64) -> Action {
    let created = at(created);
    Action::Upload { id, created }
}

fn ask(id: u64, wanted: RequestedSnapshot) -> Event {
    let deadline = at(100_000);
    Event::Requested {
        id,
        wanted,
        deadline,
    }
}

const FULL: RequestedSnapshot = RequestedSnapshot::Full { is_final: false };
const FINAL: RequestedSnapshot = RequestedSnapshot::Full { is_final: true };

#[test]
fn full_snapshot_is_due_at_startup_without_a_usable_base() {
    let broken = [full(5, at(-60), false), delta(8, 10, at(-30))];
    let missed = [full(5, at(-3600), false)];
    let old = [full(5, at(-25 * 3600), false)];
    for (objects, due) in [
        (&[][..], "the timeline has no full snapshot"),
        (
            &[delta(6, 10, at(-30))],
            "the timeline has no full snapshot",
        ),
        (
            &[full(5, at(-60), true)],
            "the newest full snapshot is final",
        ),
        (&old, "the newest full snapshot is older"),
        (&missed, "a scheduled full snapshot was missed"),
        (
            &broken,
            "the newest chain is broken: revisions 6 to 7 are missing",
        ),
    ] {
        let (_, first) = leading(objects, 10);
        let why = first.iter().find_map(|it| {
            let Action::TakeFull { why, .. } = it else {
                return None;
            };
            Some(why.to_string())
        });
        assert!(
            why.is_some_and(|it| it.starts_with(due)),
            "{due}: {first:?}"
        );
    }
    let (_, first) = leading(&[full(5, at(-60), false)], 10);
    assert_eq!(
        first,
        [Action::OpenWatch { from: r(6) }, Action::QueryRevision]
    );
}

#[test]
fn intact_chain_is_extended_during_a_full_snapshot() {
    let (mut it, first) = leading(&[full(5, at(-3600), false)], 10);
    assert_eq!(first[0], Action::OpenWatch { from: r(6) });
    assert!(matches!(
        first[2],
        Action::TakeFull {
            why: FullSnapshotReason::ScheduleMissed,
            ..
        }
    ));
    it.on(spooled(6, 9, 10), at(1), 0);
    let began = it.on(Event::FullNamed { named: r(10) }, at(1), 0);
    assert_eq!(began, [Action::SplitAfter(r(10))]);
    // A spool that ends at or below the snapshot's revision may be sealed regardless of the upper bound.
    it.on(spooled(6, 10, 20), at(1), 0);
    let cut = it.on(Event::RevisionReceived(r(10)), at(1), 0);
    assert_eq!(cut, [Action::Seal]);
    let up = it.on(Event::Sealed(Some(sealed(1, 6, 10))), at(1), 0);
    // The full snapshot covers this delta, so the delta is backdated.
    assert_eq!(up, [upload(1, 0)]);
}

#[test]
fn delta_after_a_full_snapshot_must_reach_the_upper_bound() {
    let mut it = watching();
    it.on(ask(1, FULL), at(1), 0);
    it.on(Event::FullNamed { named: r(10) }, at(1), 0);
    // Even exceeding the size limit does not seal the spool.
    assert_eq!(it.on(spooled(11, 12, 5000), at(1), 0), []);
    assert_eq!(
        it.on(Event::FullStreamStarted { upper_bound: r(14) }, at(1), 0),
        []
    );
    assert_eq!(it.on(spooled(11, 13, 5000), at(1), 0), []);
    assert_eq!(it.on(spooled(11, 14, 5000), at(1), 0), [Action::Seal]);
}

#[test]
fn periodic_flush_includes_all_acknowledged_writes() {
    let mut it = watching();
    assert_eq!(it.on(spooled(11, 12, 30), at(5), 0), []);
    assert_eq!(it.next_wakeup(), Some(at(20)));
    assert_eq!(it.on(Event::Tick, at(20), 0), [Action::QueryRevision]);
    // The watch has not reached the revision yet.
    assert_eq!(it.on(Event::RevisionReceived(r(14)), at(20), 0), []);
    assert_eq!(it.on(spooled(11, 14, 60), at(20), 0), [Action::Seal]);
    let up = it.on(Event::Sealed(Some(sealed(7, 11, 14))), at(20), 0);
    assert_eq!(up, [upload(7, 20)]);
    let object = delta(11, 14, at(21));
    let done = it.on(Event::DeltaDone { id: 7, object }, at(22), 0);
    let last = Some(r(14));
    assert_eq!(done, [Action::RenewLease(Lease::Delta { last })]);
    let state = it.state(at(22));
    assert_eq!((state.covered, state.as_of), (Some(r(14)), Some(at(20))));
}

#[test]
fn size_limit_seals_the_spool_and_a_full_queue_pauses_the_watch() {
    let mut it = watching();
    for id in 0..4 {
        let from = 11 + i64::try_from(id).unwrap();
        assert_eq!(it.on(spooled(from, from, 999), at(1), 0), []);
        assert_eq!(it.on(spooled(from, from, 1000), at(1), 0), [Action::Seal]);
        let cut = it.on(Event::Sealed(Some(sealed(id, from, from))), at(1), 0);
        let upload = [upload(0, 1)];
        assert_eq!(cut, if id == 0 { &upload[..] } else { &[] });
    }
    assert_eq!(it.on(spooled(15, 15, 1000), at(1), 0), [Action::PauseWatch]);
    let object = delta(11, 11, at(1));
    let done = it.on(Event::DeltaDone { id: 0, object }, at(2), 0);
    // The waiting spool takes the free queue slot.
    assert_eq!(done[1..], [Action::ResumeWatch, Action::Seal, upload(1, 1)]);
}

#[test]
fn failed_upload_is_retried_in_order() {
    let mut it = watching();
    it.on(spooled(11, 12, 2000), at(1), 0);
    it.on(Event::Sealed(Some(sealed(1, 11, 12))), at(1), 0);
    it.on(spooled(13, 14, 2000), at(2), 0);
    it.on(Event::Sealed(Some(sealed(2, 13, 14))), at(2), 0);
    let mut now = 3;
    for wait in [2, 4, 8, 16, 32, 64, 128, 128] {
        let why = "403".to_owned();
        let failed = it.on(Event::DeltaFailed { id: 1, why }, at(now), 0);
        assert!(!failed.contains(&upload(1, 1)));
        let early = it.on(Event::Tick, at(now + wait - 1), 0);
        assert!(!early.contains(&upload(1, 1)), "{wait}");
        now += wait;
        let again = it.on(Event::Tick, at(now), 0);
        assert!(again.contains(&upload(1, 1)), "{wait}");
    }
    let Health::Failing { message: why } = it.state(at(now)).health else {
        panic!("{:?}", it.state(at(now)));
    };
    assert_eq!(why, "403");
    let object = delta(11, 12, at(now));
    let done = it.on(Event::DeltaDone { id: 1, object }, at(now), 0);
    assert!(done.contains(&upload(2, 2)));
}

#[test]
fn jitter_reduces_backoff_by_at_most_half() {
    let backoff = Backoff::default();
    assert_eq!(backoff.wait(1, 0).as_millis(), 2000);
    assert_eq!(backoff.wait(1, 999).as_millis(), 1001);
    assert_eq!(backoff.wait(3, 500).as_millis(), 6000);
    assert_eq!(backoff.wait(u32::MAX, 0).as_secs(), 128);
}

#[test]
fn compacted_watch_triggers_a_full_snapshot_with_backoff_on_repeat() {
    let mut it = watching();
    it.on(spooled(11, 12, 10), at(1), 0);
    let end = Event::WatchEnded(WatchEnd::Compacted);
    assert_eq!(it.on(end.clone(), at(1), 0), [Action::Seal]);
    let cut = it.on(Event::Sealed(Some(sealed(1, 11, 12))), at(1), 0);
    assert_eq!(cut[0], upload(1, 1));
    assert!(matches!(
        cut[1],
        Action::TakeFull {
            why: FullSnapshotReason::RevisionsMissed(_),
            ..
        }
    ));
    it.on(Event::FullNamed { named: r(20) }, at(1), 0);
    // After its backoff, the watch resumes from the full snapshot's revision.
    let opened = it.on(Event::Tick, at(3), 0);
    assert!(
        opened.contains(&Action::OpenWatch { from: r(21) }),
        "{opened:?}"
    );
    it.on(Event::FullStreamStarted { upper_bound: r(20) }, at(3), 0);
    let again = it.on(end, at(4), 0);
    assert_eq!(again, []);
    let done = it.on(Event::FullDone(full(20, at(4), false)), at(5), 0);
    assert_eq!(done.len(), 1, "{done:?}");
    let later = it.on(Event::Tick, at(6), 0);
    assert!(matches!(later[..], [Action::TakeFull { .. }]), "{later:?}");
}

#[test]
fn store_that_fails_two_audits_of_an_idle_cluster_is_failing_until_an_audit_succeeds() {
    let mut it = watching();
    let failed = || Event::AuditFailed("no bucket".to_owned());

    it.on(failed(), at(1), 0);
    assert!(it.state(at(1)).health.is_healthy());
    it.on(failed(), at(2), 0);
    let message = "no bucket".to_owned();
    assert_eq!(it.state(at(2)).health, Health::Failing { message });

    let audited = Event::Audited {
        conflict: None,
        unrestorable: None,
    };
    it.on(audited, at(3), 0);
    assert!(it.state(at(3)).health.is_healthy());
}

#[test]
fn conflict_is_reported_and_snapshots_continue() {
    let mut it = watching();
    let (own, others) = ("1".parse().unwrap(), vec!["2".parse().unwrap()]);
    let conflict = Conflict::TwoWriters { own, others };
    it.on(
        Event::Audited {
            conflict: Some(conflict.clone()),
            unrestorable: None,
        },
        at(1),
        0,
    );
    assert_eq!(it.state(at(1)).health, Health::Diverged(conflict));
    let actions = it.on(
        Event::FullRequired(FullSnapshotReason::Superseded),
        at(1),
        0,
    );
    assert!(
        matches!(actions[..], [Action::TakeFull { .. }]),
        "{actions:?}"
    );
    assert_eq!(
        it.on(Event::TimelineLost, at(2), 0),
        [Action::CancelAll, Action::Survey]
    );
}

#[test]
fn shutdown_reports_revisions_that_were_not_stored() {
    let store = [full(5, at(-60), false), delta(6, 10, at(-30))];
    for (etcd, expected) in [(10, None), (12, Some("revisions 11 to 12 were not stored"))] {
        let (mut it, _) = leading(&store, etcd);
        it.on(Event::Stop { deadline: at(1) }, at(1), 0);
        assert_eq!(it.state(at(1)).incomplete.as_deref(), expected);
    }
}

#[test]
fn revision_regression_is_detected_while_watching() {
    let mut it = watching();
    it.on(Event::Tick, at(20), 0);
    let resurvey = [Action::CancelAll, Action::Survey];
    assert_eq!(it.on(Event::RevisionReceived(r(9)), at(20), 0), resurvey);
    // The survey has started a new timeline.
    let actions = it.on(surveyed(&[], 9, History::Unknown), at(20), 0);
    assert!(
        matches!(actions[..], [Action::TakeFull { .. }]),
        "{actions:?}"
    );
}

#[test]
fn loss_of_unuploaded_revisions_is_detected() {
    let store = [full(5, at(-60), false), delta(6, 10, at(-30))];
    // etcd has fewer revisions than the spool, or different events.
    for (revision, watch_end) in [(r(11), None), (r(20), Some(WatchEnd::OtherHistory))] {
        let mut it = watching();
        it.on(spooled(11, 14, 10), at(1), 0);
        let asked = it.on(ask(1, RequestedSnapshot::Delta), at(2), 0);
        assert_eq!(asked, [Action::QueryRevision]);
        let event = watch_end.map_or(Event::RevisionReceived(revision), Event::WatchEnded);
        let resurvey = [Action::CancelAll, Action::Survey];
        assert_eq!(it.on(event, at(2), 0), resurvey);
        let etcd = revision.get();
        let first = it.on(surveyed(&store, etcd, History::Same), at(3), 0);
        assert!(takes(&first), "{first:?}");
        assert!(
            !first
                .iter()
                .any(|it| matches!(it, Action::OpenWatch { .. }))
        );
        // The pending request is still answered.
        it.on(Event::FullNamed { named: revision }, at(3), 0);
        it.on(
            Event::FullStreamStarted {
                upper_bound: revision,
            },
            at(3),
            0,
        );
        it.on(Event::FullDone(full(etcd, at(3), false)), at(4), 0);
        let reported = it.on(Event::RevisionReceived(revision), at(4), 0);
        assert_eq!(answers(&reported), [(1, Answer::Nothing)]);
    }
}

#[test]
fn chain_with_unverified_history_is_not_extended() {
    let store = [full(5, at(-60), false), delta(6, 10, at(-30))];
    for (history, why) in [
        (History::Other, FullSnapshotReason::Diverged),
        (History::Unknown, FullSnapshotReason::HistoryUnverified),
    ] {
        let (_, first) = leading_with(config(), &store, 20, history);
        let full = Action::TakeFull {
            why,
            is_final: false,
            skip_at_revision: None,
        };
        assert_eq!(first, [full]);
    }
    // All histories are equal before the first write.
    let (_, first) = leading_with(config(), &[full(1, at(-60), false)], 9, History::Unknown);
    assert_eq!(first[0], Action::OpenWatch { from: r(2) });
}

#[test]
fn delta_covered_by_a_full_snapshot_is_backdated() {
    let mut it = watching();
    it.on(ask(1, FULL), at(5), 0);
    it.on(Event::FullNamed { named: r(20) }, at(6), 0);
    it.on(Event::FullStreamStarted { upper_bound: r(20) }, at(6), 0);
    it.on(Event::FullDone(full(20, at(6), false)), at(7), 0);
    // The watch reaches that revision much later.
    let up = it.on(Event::Split(sealed(1, 11, 20)), at(500), 0);
    assert!(up.contains(&upload(1, 5)), "{up:?}");
    let object = delta(11, 20, at(5));
    let done = it.on(Event::DeltaDone { id: 1, object }, at(501), 0);
    assert!(
        done.contains(&Action::RenewLease(Lease::Delta { last: None })),
        "{done:?}"
    );
    let next = it.on(Event::Split(sealed(2, 21, 30)), at(502), 0);
    assert!(next.contains(&upload(2, 502)), "{next:?}");
}

#[test]
fn spool_is_uploaded_when_the_watch_fails() {
    let mut it = watching();
    it.on(spooled(11, 14, 10), at(1), 0);
    let gone = Event::WatchEnded(WatchEnd::Failed("gone".to_owned()));
    assert_eq!(it.on(gone, at(2), 0), [Action::Seal]);
    let up = it.on(Event::Sealed(Some(sealed(1, 11, 14))), at(2), 0);
    assert_eq!(up, [upload(1, 2)]);
}

#[test]
fn stale_seal_result_keeps_the_next_spool() {
    let mut it = watching();
    it.on(spooled(11, 12, 2000), at(1), 0);
    it.on(Event::Split(sealed(1, 11, 12)), at(1), 0);
    it.on(spooled(13, 14, 10), at(1), 0);
    assert_eq!(it.on(Event::Sealed(None), at(1), 0), []);
    assert_eq!(it.state(at(1)).spooled, 10);
}

#[test]
fn slow_watch_continues_and_a_stalled_watch_is_overtaken() {
    let awaiting = || {
        let mut it = watching();
        it.on(spooled(11, 12, 10), at(1), 0);
        it.on(Event::Tick, at(20), 0);
        it.on(Event::RevisionReceived(r(14)), at(20), 0);
        assert_eq!(it.on(Event::Tick, at(49), 0), []);
        it
    };
    let mut slow = awaiting();
    slow.on(spooled(11, 13, 10), at(49), 0);
    assert_eq!(
        slow.on(Event::Tick, at(50), 0),
        [Action::Seal, Action::QueryRevision]
    );

    let mut it = awaiting();
    assert_eq!(
        it.on(Event::Tick, at(50), 0),
        [Action::EndWatch, Action::QueryRevision]
    );
    assert_eq!(
        it.on(Event::WatchEnded(WatchEnd::Stalled), at(50), 0),
        [Action::Seal]
    );
    let sealed = Sealed {
        id: 1,
        start: r(11),
        last: r(12),
    };
    let actions = it.on(Event::Sealed(Some(sealed)), at(50), 0);
    assert!(
        matches!(
            actions[..],
            [Action::Upload { id: 1, .. }, Action::TakeFull { .. }]
        ),
        "{actions:?}"
    );
}

#[test]
fn requests_are_answered_with_a_snapshot_started_after_them() {
    let mut it = watching();
    assert_eq!(
        it.on(ask(1, RequestedSnapshot::Delta), at(1), 0),
        [Action::QueryRevision]
    );
    let nothing = it.on(Event::RevisionReceived(r(10)), at(1), 0);
    assert_eq!(answers(&nothing), [(1, Answer::Nothing)]);

    it.on(ask(2, FULL), at(2), 0);
    // This request arrives after the snapshot started, so it waits for the next snapshot.
    it.on(ask(3, FULL), at(3), 0);
    it.on(Event::FullNamed { named: r(10) }, at(3), 0);
    it.on(Event::FullStreamStarted { upper_bound: r(10) }, at(3), 0);
    let first = full(10, at(3), false);
    let done = it.on(Event::FullDone(first.clone()), at(4), 0);
    assert_eq!(answers(&done), [(2, Answer::Taken(Box::new(first)))]);
    assert!(
        matches!(done.last(), Some(Action::TakeFull { .. })),
        "{done:?}"
    );
    let failed = it.on(Event::FullFailed("no".to_owned()), at(5), 0);
    let why = Denial::Failed("no".to_owned());
    assert_eq!(answers(&failed), [(3, Answer::Refused(why))]);
}

#[test]
fn a_final_snapshot_is_not_taken_twice_at_one_revision() {
    let mut it = watching();
    it.on(ask(1, FINAL), at(1), 0);
    it.on(Event::FullNamed { named: r(10) }, at(1), 0);
    let object = full(10, at(1), true);
    it.on(Event::FullDone(object.clone()), at(2), 0);
    let again = it.on(ask(2, FINAL), at(3), 0);
    assert_eq!(
        again,
        [Action::TakeFull {
            why: FullSnapshotReason::Requested,
            is_final: true,
            skip_at_revision: Some(r(10)),
        }]
    );
    let same = it.on(Event::FullSkipped, at(3), 0);
    assert_eq!(same[0], Action::ReleaseWatch);
    assert_eq!(answers(&same), [(2, Answer::Taken(Box::new(object)))]);
}

#[test]
fn unservable_requests_are_refused_immediately() {
    let mut it = Snapshotter::new(config(), Hourly);
    let refused = |actions: Vec<Action>| match answers(&actions).pop() {
        Some((_, Answer::Refused(denial))) => denial,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(it.on(ask(1, FULL), at(0), 0)), Denial::NotLeader);
    it.on(Event::LeaderUnknown, at(0), 0);
    assert_eq!(
        refused(it.on(ask(2, FULL), at(0), 0)),
        Denial::LeaderUnknown
    );
    let off = Config {
        delta_period: None,
        ..config()
    };
    let (mut it, first) = leading_with(off, &[full(5, at(-60), false)], 10, History::Unknown);
    assert_eq!(first, []);
    // A requested delta is still taken if the histories match.
    assert_eq!(
        it.on(ask(3, RequestedSnapshot::Delta), at(0), 0),
        [Action::CancelAll, Action::Survey]
    );
    let store = surveyed(&[full(5, at(-60), false)], 10, History::Same);
    assert_eq!(
        it.on(store, at(0), 0),
        [Action::OpenWatch { from: r(6) }, Action::QueryRevision]
    );
    it.on(spooled(6, 10, 99), at(0), 0);
    assert_eq!(
        it.on(Event::RevisionReceived(r(10)), at(0), 0),
        [Action::Seal]
    );
    let sealed = Sealed {
        id: 7,
        start: r(6),
        last: r(10),
    };
    it.on(Event::Sealed(Some(sealed)), at(0), 0);
    let object = delta(6, 10, at(0));
    let done = it.on(Event::DeltaDone { id: 7, object }, at(1), 0);
    assert!(
        matches!(answers(&done)[..], [(3, Answer::Taken(_))]),
        "{done:?}"
    );
    // The watch is closed afterward.
    assert!(
        done.ends_with(&[Action::CancelAll, Action::Survey]),
        "{done:?}"
    );
    it.on(Event::SurveyFailed("403".to_owned()), at(0), 0);
    let mut it = Snapshotter::new(config(), Hourly);
    it.on(Event::BecameLeader, at(0), 0);
    it.on(Event::SurveyFailed("403".to_owned()), at(0), 0);
    let deadline = at(5);
    let wanted = RequestedSnapshot::Delta;
    it.on(
        Event::Requested {
            id: 4,
            wanted,
            deadline,
        },
        at(1),
        0,
    );
    let denial = refused(it.on(Event::Tick, at(5), 0));
    assert!(denial.to_string().ends_with("later; 403"), "{denial}");
}

/// Returns whether a full snapshot starts.
fn takes(actions: &[Action]) -> bool {
    let full = |it: &Action| matches!(it, Action::TakeFull { .. });
    actions.iter().any(full)
}

#[test]
fn request_bypasses_the_backoff() {
    // The scheduled snapshot fails repeatedly.
    let (mut it, first) = leading(&[], 10);
    assert!(takes(&first));
    for failure in 1..8 {
        it.on(Event::FullFailed("503".to_owned()), at(failure * 200), 0);
        let next = it.on(Event::Tick, at(failure * 200 + 199), 0);
        assert!(takes(&next), "{failure}");
    }
    assert!(!takes(&it.on(
        Event::FullFailed("503".to_owned()),
        at(2000),
        0
    )));
    assert!(!takes(&it.on(Event::Tick, at(2001), 0)));
    // A request triggers an immediate attempt and receives its error.
    assert!(takes(&it.on(ask(1, FULL), at(2002), 0)));
    let failed = it.on(Event::FullFailed("still 503".to_owned()), at(2003), 0);
    let denial = Denial::Failed("still 503".to_owned());
    assert_eq!(answers(&failed), [(1, Answer::Refused(denial))]);
    // Automatic retries keep their backoff.
    assert!(!takes(&failed) && !takes(&it.on(Event::Tick, at(2004), 0)));
    assert!(takes(&it.on(Event::Tick, at(2200), 0)));
}

#[test]
fn request_is_not_answered_by_an_earlier_attempt() {
    let (mut it, _) = leading(&[], 10);
    it.on(Event::FullFailed("503".to_owned()), at(0), 0);
    assert!(takes(&it.on(Event::Tick, at(2), 0)));
    assert!(!takes(&it.on(ask(1, FULL), at(3), 0)));
    let failed = it.on(Event::FullFailed("503".to_owned()), at(4), 0);
    assert_eq!(answers(&failed), []);
    assert!(takes(&failed), "{failed:?}");
    it.on(Event::FullNamed { named: r(10) }, at(4), 0);
    let done = it.on(Event::FullDone(full(10, at(5), false)), at(5), 0);
    assert!(matches!(answers(&done)[..], [(1, Answer::Taken(_))]));
}

#[test]
fn request_retries_the_survey_and_receives_its_error() {
    let mut it = Snapshotter::new(config(), Hourly);
    it.on(Event::BecameLeader, at(0), 0);
    for failure in 0..7 {
        it.on(
            Event::SurveyFailed("503".to_owned()),
            at(failure * 200 + 1),
            0,
        );
        it.on(Event::Tick, at(failure * 200 + 200), 0);
    }
    it.on(Event::SurveyFailed("503".to_owned()), at(1401), 0);
    assert_eq!(it.on(Event::Tick, at(1402), 0), []);
    assert_eq!(it.on(ask(1, FULL), at(1403), 0), [Action::Survey]);
    // This request arrives after the survey started.
    assert_eq!(it.on(ask(2, FULL), at(1404), 0), []);
    let failed = it.on(Event::SurveyFailed("still 503".to_owned()), at(1405), 0);
    let refused = Answer::Refused(Denial::Failed("still 503".to_owned()));
    assert_eq!(answers(&failed), [(1, refused)]);
    assert_eq!(failed.last(), Some(&Action::Survey));
}

#[test]
fn delta_request_retries_the_queued_upload_immediately() {
    let mut it = watching();
    it.on(spooled(11, 12, 2000), at(1), 0);
    it.on(Event::Sealed(Some(sealed(1, 11, 12))), at(1), 0);
    let failed = |why: &str| Event::DeltaFailed {
        id: 1,
        why: why.to_owned(),
    };
    it.on(failed("503"), at(2), 0);
    assert_eq!(it.on(Event::Tick, at(3), 0), []);
    let asked = it.on(ask(1, RequestedSnapshot::Delta), at(3), 0);
    assert!(asked.contains(&upload(1, 1)), "{asked:?}");
    let denial = Denial::Failed("still 503".to_owned());
    let refused = it.on(failed("still 503"), at(4), 0);
    assert_eq!(answers(&refused), [(1, Answer::Refused(denial))]);
}

#[test]
fn request_for_a_discarded_delta_is_answered_by_a_later_one() {
    let (mut it, _) = leading(&[], 10);
    let mut on = |event, second| it.on(event, at(second), 0);
    let started = |revision| Event::FullStreamStarted {
        upper_bound: r(revision),
    };

    on(ask(7, RequestedSnapshot::Delta), 1);
    on(Event::FullNamed { named: r(10) }, 1);
    on(started(10), 1);
    on(spooled(11, 12, 10), 1);
    on(Event::RevisionReceived(r(12)), 1);
    on(Event::Sealed(Some(sealed(1, 11, 12))), 1);
    let failed = on(Event::FullFailed("denied".to_owned()), 2);
    assert!(failed.contains(&Action::Discard { id: 1 }), "{failed:?}");

    assert!(takes(&on(Event::Tick, 100)));
    on(Event::FullNamed { named: r(12) }, 100);
    on(started(12), 100);
    on(spooled(13, 14, 10), 100);
    on(Event::RevisionReceived(r(14)), 100);
    on(Event::Sealed(Some(sealed(2, 13, 14))), 101);
    on(Event::FullDone(full(12, at(100), false)), 102);

    let object = delta(13, 14, at(101));
    let taken = Answer::Taken(Box::new(object.clone()));
    let done = on(Event::DeltaDone { id: 2, object }, 103);
    assert_eq!(answers(&done), [(7, taken)]);
}

#[test]
fn shutdown_flushes_deltas_and_cancels_the_full_snapshot() {
    let mut it = watching();
    it.on(ask(1, FULL), at(1), 0);
    it.on(Event::FullNamed { named: r(10) }, at(1), 0);
    it.on(spooled(11, 12, 10), at(1), 0);
    let deadline = at(31);
    let stop = it.on(Event::Stop { deadline }, at(1), 0);
    assert_eq!(answers(&stop), [(1, Answer::Refused(Denial::Stopping))]);
    assert!(stop.contains(&Action::CancelFull) && stop.contains(&Action::QueryRevision));
    // Leadership moves during shutdown.
    assert_eq!(it.on(Event::BecameFollower, at(1), 0), []);
    assert_eq!(
        it.on(Event::RevisionReceived(r(12)), at(1), 0),
        [Action::Seal]
    );
    let up = it.on(Event::Sealed(Some(sealed(1, 11, 12))), at(1), 0);
    assert_eq!(up, [upload(1, 1)]);
    let object = delta(11, 12, at(1));
    let done = it.on(Event::DeltaDone { id: 1, object }, at(2), 0);
    assert_eq!(done.last(), Some(&Action::Finish));
    let late = it.on(ask(2, FULL), at(3), 0);
    assert_eq!(answers(&late), [(2, Answer::Refused(Denial::Stopping))]);
}

#[test]
fn shutdown_without_etcd_uploads_the_received_events() {
    let mut it = watching();
    it.on(spooled(11, 12, 10), at(1), 0);
    it.on(Event::Stop { deadline: at(31) }, at(1), 0);
    let failed = it.on(Event::RevisionFailed("gone".to_owned()), at(2), 0);
    assert_eq!(failed, [Action::Seal]);
}

#[test]
fn shutdown_without_etcd_does_not_report_the_backup_as_current() {
    let mut it = watching();
    it.on(ask(7, RequestedSnapshot::Delta), at(5), 0);
    it.on(Event::Stop { deadline: at(36) }, at(6), 0);

    let failed = it.on(Event::RevisionFailed("gone".to_owned()), at(7), 0);
    let answer = Answer::Refused(Denial::Stopping);
    assert_eq!(failed, [Action::Answer { id: 7, answer }]);
    assert_eq!(it.state(at(7)).as_of, Some(at(0)));
}

#[test]
fn shutdown_retries_a_query_that_a_backlog_has_delayed() {
    let timeout = || Event::RevisionFailed("no response".to_owned());
    let delayed = || {
        let mut it = watching();
        it.on(Event::Stop { deadline: at(61) }, at(1), 0);
        it.on(spooled(11, 50, 10), at(5), 0);
        assert_eq!(it.on(timeout(), at(6), 0), [Action::QueryRevision]);
        it
    };
    let store = |it: &mut Snapshotter<_>, last, now| {
        it.on(Event::Sealed(Some(sealed(1, 11, last))), now, 0);
        let object = delta(11, last, now);
        let done = it.on(Event::DeltaDone { id: 1, object }, now, 0);
        assert_eq!(done.last(), Some(&Action::Finish));
        it.state(now).incomplete
    };

    let mut catches_up = delayed();
    catches_up.on(spooled(11, 99, 20), at(8), 0);
    let received = catches_up.on(Event::RevisionReceived(r(99)), at(9), 0);
    assert_eq!(received, [Action::Seal]);
    assert_eq!(store(&mut catches_up, 99, at(9)), None);

    let mut stays_behind = delayed();
    stays_behind.on(spooled(11, 70, 20), at(30), 0);
    assert_eq!(stays_behind.on(timeout(), at(31), 0), [Action::Seal]);
    assert_eq!(
        store(&mut stays_behind, 70, at(31)).as_deref(),
        Some("revisions after 70 may not have been stored: no response")
    );
}

#[test]
fn shutdown_waits_for_a_backlog_during_half_of_its_time() {
    let behind = || {
        let mut it = watching();
        it.on(Event::Stop { deadline: at(61) }, at(1), 0);
        it.on(Event::RevisionReceived(r(99)), at(1), 0);
        assert_eq!(it.on(spooled(11, 50, 10), at(20), 0), []);
        it
    };

    let mut catches_up = behind();
    let complete = catches_up.on(spooled(11, 99, 20), at(25), 0);
    assert_eq!(complete, [Action::Seal]);

    let mut stalls = behind();
    assert_eq!(stalls.next_wakeup(), Some(at(31)));
    assert_eq!(stalls.on(Event::Tick, at(31), 0), [Action::Seal]);
}

#[test]
fn request_during_a_flush_starts_the_next_flush_immediately() {
    for wanted in [
        ask(1, RequestedSnapshot::Delta),
        Event::Stop { deadline: at(30) },
    ] {
        let (mut it, first) = leading(&[full(5, at(-60), false), delta(6, 10, at(-30))], 10);
        assert_eq!(first[1], Action::QueryRevision);
        assert_eq!(it.on(wanted.clone(), at(0), 0), []);
        let last = Some(r(10));
        let renewed = Action::RenewLease(Lease::Delta { last });
        let again = it.on(Event::RevisionReceived(r(10)), at(0), 0);
        assert_eq!(
            again,
            [renewed.clone(), Action::QueryRevision],
            "{wanted:?}"
        );
        let then = it.on(Event::RevisionReceived(r(10)), at(0), 0);
        let over = [Action::CancelAll, Action::Finish].as_slice();
        let answer = Action::Answer {
            id: 1,
            answer: Answer::Nothing,
        };
        let rest = if matches!(wanted, Event::Stop { .. }) {
            over
        } else {
            &[answer]
        };
        assert_eq!(then.first(), Some(&renewed));
        assert_eq!(then.get(1..), Some(rest));
    }
}

#[test]
fn shutdown_deadline_is_not_extended() {
    let mut it = watching();
    it.on(spooled(11, 12, 2000), at(1), 0);
    it.on(Event::Sealed(Some(sealed(1, 11, 12))), at(1), 0);
    it.on(Event::Stop { deadline: at(10) }, at(1), 0);
    let over = it.on(Event::Tick, at(10), 0);
    assert_eq!(over.last(), Some(&Action::Finish));
}

#[test]
fn scheduled_full_snapshot_is_taken_without_changes() {
    let mut it = watching();
    assert!(
        !it.on(Event::Tick, at(1799), 0)
            .iter()
            .any(|it| matches!(it, Action::TakeFull { .. }))
    );
    let slot = it.on(Event::Tick, at(1800), 0);
    let why = FullSnapshotReason::Scheduled;
    assert!(slot.contains(&Action::TakeFull {
        why,
        is_final: false,
        skip_at_revision: None,
    }));
}

#[test]
fn backward_clock_jump_does_not_delay_timers() {
    let mut it = watching();
    // The clock jumps forward by a year, then back.
    let year = 365 * 86_400;
    it.on(Event::Tick, at(year), 0);
    it.on(Event::RevisionReceived(r(10)), at(year), 0);
    it.on(Event::Tick, at(10), 0);
    let next = it.next_wakeup().unwrap();
    assert!(next <= at(31), "{next}");
    let slot = it.on(Event::Tick, at(1800), 0);
    assert!(slot.contains(&Action::QueryRevision), "{slot:?}");
}

#[test]
fn garbage_collection_is_periodic_and_never_overlaps() {
    let mut it = watching();
    assert!(
        it.on(Event::Tick, at(60), 0)
            .contains(&Action::CollectGarbage)
    );
    assert!(
        !it.on(Event::Tick, at(120), 0)
            .contains(&Action::CollectGarbage)
    );
    it.on(Event::Collected, at(121), 0);
    assert!(
        it.on(Event::Tick, at(180), 0)
            .contains(&Action::CollectGarbage)
    );
}

#[test]
fn health_follows_the_backup_age() {
    let mut it = watching();
    let health = |it: &Snapshotter<Hourly>, now| it.state(at(now)).health;
    let age = Some(SignedDuration::from_secs(90));
    assert_eq!(health(&it, 90), Health::Healthy { age });
    let age = SignedDuration::from_secs(91);
    assert_eq!(health(&it, 91), Health::Late { age });
    it.on(Event::Tick, at(91), 0);
    it.on(Event::RevisionReceived(r(10)), at(91), 0);
    assert!(health(&it, 92).is_healthy());
    it.on(Event::BecameFollower, at(93), 0);
    assert_eq!(health(&it, 93), Health::Idle);
}

/// Every 30 days.
struct Monthly;

impl Schedule for Monthly {
    fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let month = 30 * 86_400;
        Timestamp::from_second((time.as_second().div_euclid(month) + 1) * month).ok()
    }

    fn window(&self) -> SignedDuration {
        SignedDuration::from_hours(24)
    }
}

#[test]
fn monthly_schedule_is_late_after_two_missed_snapshots() {
    let alone = Config {
        delta_period: None,
        ..config()
    };
    let mut it = Snapshotter::new(alone, Monthly);
    it.on(Event::BecameLeader, at(0), 0);
    it.on(
        surveyed(&[full(5, at(-60), false)], 10, History::Same),
        at(0),
        0,
    );
    let slot = Monthly.next_after(at(0)).unwrap();
    let next = Monthly.next_after(slot).unwrap();
    let minute = SignedDuration::from_mins(1);
    for (now, late) in [
        (slot - minute, false),
        (next - minute, false),
        (next + minute, true),
    ] {
        let health = it.state(now).health;
        assert_eq!(
            matches!(health, Health::Late { .. }),
            late,
            "{now}: {health:?}"
        );
    }
}

#[test]
fn reelected_leader_resumes_from_the_current_store() {
    let mut it = watching();
    assert_eq!(it.on(Event::BecameFollower, at(1), 0), [Action::CancelAll]);
    assert_eq!(it.on(Event::BecameLeader, at(2), 0), [Action::Survey]);
    let objects = [
        full(5, at(-60), false),
        delta(6, 10, at(-30)),
        delta(9, 15, at(1)),
    ];
    let actions = it.on(surveyed(&objects, 16, History::Same), at(2), 0);
    assert_eq!(actions[0], Action::OpenWatch { from: r(16) });
}
