use std::collections::BTreeSet;

use druid_api::conditions::{Kind, find};
use druid_api::{Etcd, EtcdStatus, names};
use druid_backup_core::snapshotter::Schedule;
use druid_backup_core::verification::{Cause, Verdict};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::*;
use crate::render::Identity;
use crate::status::metrics::RestoreTestSeries;

const DAY: i64 = 86_400;
const UNAVAILABLE: Verdict = Verdict::Inconclusive(Cause::Unavailable);

struct Every(i64);

impl Schedule for Every {
    fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        Some(at((time.as_second().div_euclid(self.0) + 1) * self.0))
    }

    fn window(&self) -> SignedDuration {
        SignedDuration::from_secs(self.0)
    }
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn daily() -> Timetable<'static> {
    Timetable::new(&Every(DAY), "n", "main")
}

fn scheduled() -> History {
    let mut history = History::default();
    history.set_schedule(Some("daily"), at(10 * DAY + 3600));
    history
}

/// Creates the task that is due, and lets it finish ten seconds later.
fn run(history: &mut History, verdict: Verdict) -> Due {
    let due = history.next(Some(daily())).unwrap();
    let identity = Identity {
        name: "main".to_owned(),
        namespace: "n".to_owned(),
        uid: "u".to_owned(),
    };
    let mut run = Run::of(&history.next_task(&identity, due)).unwrap();
    history.created(Some(daily()), due.at);
    assert!(!history.record("main", std::slice::from_ref(&run)));
    assert_eq!(history.next(Some(daily())), None, "tests do not pile up");
    run.end = Some((at(due.at.as_second() + 10), verdict.because("why")));
    let runs = [run];
    assert!(history.record("main", &runs));
    let recorded = history.clone();
    assert!(!history.record("main", &runs));
    assert_eq!(*history, recorded, "a result is recorded once");
    due
}

fn condition(history: &History) -> String {
    let mut status = EtcdStatus::default();
    Report::new("main", Some(history), None).apply(&mut status, at(0));
    find(&status, Kind::BackupVerified)
        .map_or(String::new(), |it| format!("{} {}", it.status, it.reason))
}

#[test]
fn fleet_is_spread_over_an_hour_or_the_interval() {
    for (interval, spread) in [(DAY, 3600), (600, 600)] {
        let schedule = Every(interval);
        let slot = |number: u32| {
            let timetable = Timetable::new(&schedule, &format!("shoot-{number}"), "main");
            let first = timetable.next_after(at(10 * DAY - 1)).unwrap();
            let second = timetable.next_after(first).unwrap();
            assert_eq!(second.as_second() - first.as_second(), interval);
            (first.as_second() - 10 * DAY) * 20 / spread
        };
        assert_eq!(
            (0..300).map(slot).collect::<BTreeSet<_>>(),
            (0..20).collect()
        );
    }
}

#[test]
fn failure_is_healed_by_a_full_snapshot_and_stays_in_the_metrics() {
    let mut history = scheduled();
    assert_eq!(condition(&history), "");
    let first = run(&mut history, Verdict::Mismatch);
    assert!(first.at >= at(11 * DAY) && !first.takes_full_snapshot);
    assert_eq!(condition(&history), "False Mismatch");
    assert!(run(&mut history, UNAVAILABLE).takes_full_snapshot);
    assert_eq!(condition(&history), "False Mismatch");
    let healing = run(&mut history, Verdict::Verified);
    assert!(healing.takes_full_snapshot && healing.at < at(11 * DAY + 7200));
    assert_eq!(condition(&history), "True Healed");
    let next = run(&mut history, Verdict::Verified);
    assert_eq!(
        (next.at.as_second(), next.takes_full_snapshot),
        (first.at.as_second() + DAY, false)
    );
    assert_eq!(condition(&history), "True Verified");
    let series = RestoreTestSeries::new(&history, Some(daily()));
    assert_eq!(
        (series.failures, series.failed_at),
        (1, Some(at(first.at.as_second() + 10)))
    );
    assert_eq!(series.overdue_at, Some(at(next.at.as_second() + 2 * DAY)));
}

#[test]
fn bad_full_snapshot_and_old_sidecar_wait_for_the_schedule() {
    let mut history = scheduled();
    run(&mut history, Verdict::NotRestorable);
    run(&mut history, Verdict::NotRestorable);
    assert!(run(&mut history, Verdict::Inconclusive(Cause::Unsupported)).at >= at(12 * DAY));
    assert!(run(&mut history, Verdict::Verified).at >= at(13 * DAY));
}

#[test]
fn inconclusive_test_is_never_a_success_and_is_retried_three_times() {
    let mut history = scheduled();
    run(&mut history, Verdict::Verified);
    let times = [(); 6].map(|()| run(&mut history, UNAVAILABLE).at.as_second());
    assert_eq!(
        times.map(|it| it - times[0]),
        [0, 310, 920, 2130, DAY, DAY + 310]
    );
    assert_eq!(condition(&history), "Unknown Inconclusive");
    run(&mut history, Verdict::Inconclusive(Cause::Compacted));
    assert!(run(&mut history, Verdict::Verified).takes_full_snapshot);
    assert_eq!(condition(&history), "True Verified");
}

#[test]
fn missed_times_result_in_one_test_and_a_deleted_task_is_not_awaited() {
    let mut history = scheduled();
    history.created(Some(daily()), at(20 * DAY + 7200));
    history.record("main", &[]);
    assert!(history.next(Some(daily())).unwrap().at >= at(21 * DAY));
    history.set_schedule(Some("changed"), at(30 * DAY + 7200));
    assert!(history.next(Some(daily())).unwrap().at >= at(31 * DAY));
}

#[test]
fn task_without_a_verdict_is_inconclusive_and_a_manual_failure_is_healed() {
    let manual = |status| {
        let task = json!({
            "metadata": { "name": "t" }, "status": status,
            "spec": { "etcdName": "main", "config": { "verifyBackup": {} } },
        });
        let mut history = History::default();
        history.record(
            "main",
            &[Run::of(&serde_json::from_value(task).unwrap()).unwrap()],
        );
        (condition(&history), history.next(None).is_some())
    };
    let unknown = ("Unknown Inconclusive".to_owned(), false);
    assert_eq!(manual(json!({ "state": "Succeeded" })), unknown);
    let result = |verdict: Verdict| json!({ "verification": verdict.because("why") });
    assert_eq!(
        manual(json!({ "state": "Failed", "result": result(Verdict::Verified) })),
        unknown
    );
    let failed = manual(json!({ "state": "Failed", "result": result(Verdict::Mismatch) }));
    assert_eq!(failed, ("False Mismatch".to_owned(), true));
}

#[test]
fn spec_overrides_the_annotation_and_the_default() {
    let schedule = |spec: Option<&str>, annotation: Option<&str>| {
        let annotations = annotation.map(|it| json!({ names::VERIFICATION_SCHEDULE: it }));
        let etcd: Etcd = serde_json::from_value(json!({
            "metadata": { "annotations": annotations },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": { "verificationSchedule": spec } },
        }))
        .unwrap();
        schedule_of(&etcd, Some("default")).map(str::to_owned)
    };
    assert_eq!(schedule(None, None).as_deref(), Some("default"));
    assert_eq!(schedule(None, Some("a")).as_deref(), Some("a"));
    assert_eq!(schedule(Some("s"), Some("a")).as_deref(), Some("s"));
    assert_eq!(schedule(Some(NEVER), Some("a")), None);
}
