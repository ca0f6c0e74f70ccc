//! Tests of each rule of the compaction decision.

use k8s_openapi::api::coordination::v1::Lease;

use super::*;

#[test]
fn thresholds_select_no_action_a_job_or_a_full_snapshot() {
    let (why, until) = Case::new(99).why();
    assert_eq!(
        why,
        "99 events since the last full snapshot, below the threshold of 100"
    );
    assert_eq!(until, None, "an idle Etcd must not be requeued");
    assert_eq!(Case::new(100).act(), Act::CreateJob { events: 100 });
    assert_eq!(Case::new(299).act(), Act::CreateJob { events: 299 });
    assert_eq!(Case::new(300).act(), Act::TakeFullSnapshot);
}

#[test]
fn etcd_thresholds_override_operator_thresholds() {
    let own = json!({ "eventsThreshold": 10, "triggerFullSnapshotThreshold": 20 });
    let own = with(&etcd(), "/spec/backup/snapshotCompaction", own);
    assert!(Case::of(own.clone(), 9).why().0.contains("threshold of 10"));
    assert_eq!(
        Case::of(own.clone(), 10).act(),
        Act::CreateJob { events: 10 }
    );
    assert_eq!(Case::of(own, 20).act(), Act::TakeFullSnapshot);
    for none in [0, -5] {
        let odd = json!({ "eventsThreshold": none, "triggerFullSnapshotThreshold": none });
        let odd = with(&etcd(), "/spec/backup/snapshotCompaction", odd);
        assert!(
            Case::of(odd.clone(), 0)
                .why()
                .0
                .contains("threshold of 100")
        );
        assert_eq!(Case::of(odd, 300).act(), Act::TakeFullSnapshot);
    }
}

#[test]
fn a_revision_bump_starts_no_job() {
    let never = json!({ "triggerFullSnapshotThreshold": i64::MAX });
    let mut case = Case::of(with(&etcd(), "/spec/backup/snapshotCompaction", never), 0);
    let bumped = 500 + REVISION_BUMP.unsigned_abs();
    (case.backlog.full, case.backlog.delta) = (Revision::At(500), Revision::At(bumped));
    assert_eq!(case.act(), Act::TakeFullSnapshot);
    (case.backlog.full, case.backlog.delta) = (Revision::At(bumped), Revision::At(500));
    assert!(case.why().0.starts_with("0 events"));
}

#[test]
fn waits_while_leases_show_no_backlog() {
    let says = |full: Revision, delta: Revision| {
        let mut case = Case::new(0);
        (case.backlog.full, case.backlog.delta) = (full, delta);
        case.why()
    };
    for (full, delta, why) in [
        (
            Revision::None,
            Revision::At(500),
            "Lease main-full-snap reports no full snapshot yet",
        ),
        (
            Revision::Invalid("x".to_owned()),
            Revision::At(500),
            "the holder \"x\" of Lease main-full-snap is not a revision",
        ),
        (
            Revision::At(1),
            Revision::Invalid("-4".to_owned()),
            "the holder \"-4\" of Lease main-delta-snap is not a revision",
        ),
        (
            Revision::At(500),
            Revision::None,
            "0 events since the last full snapshot, below the threshold of 100",
        ),
        // The full snapshot is newer.
        (
            Revision::At(500),
            Revision::At(100),
            "0 events since the last full snapshot, below the threshold of 100",
        ),
    ] {
        assert_eq!(says(full, delta), (why.to_owned(), None));
    }
    let lease = |spec: Value| -> Lease { serde_json::from_value(json!({ "spec": spec })).unwrap() };
    for (spec, revision) in [
        (json!({}), Revision::None),
        (json!({ "holderIdentity": "42" }), Revision::At(42)),
        (
            json!({ "holderIdentity": "4.2" }),
            Revision::Invalid("4.2".to_owned()),
        ),
    ] {
        assert_eq!(Revision::of(&lease(spec)), revision);
    }
}

#[test]
fn only_one_compaction_runs_at_a_time() {
    let job = |job: JobState| Case {
        job,
        ..Case::new(1000)
    };
    assert_eq!(
        job(runs()).why(),
        ("the compaction Job is running".to_owned(), None)
    );
    assert_eq!(job(JobState::Deleting).why().0, "the Job is being deleted");
    let foreign = "a Job with the same name has another owner";
    assert_eq!(job(JobState::Foreign).why().0, foreign);
    assert_eq!(
        job(JobState::OfTask).why().0,
        "a task's compaction Job is running"
    );
    let asked = Case {
        work: Work::Running,
        ..Case::new(1000)
    };
    let why = "a full snapshot is in progress";
    assert_eq!(asked.why(), (why.to_owned(), None));
}

#[test]
fn finished_task_job_is_deleted_when_its_name_is_needed() {
    let left = |events| Case {
        job: left(),
        ..Case::new(events)
    };
    assert!(left(99).why().0.contains("events since"));
    assert_eq!(left(100).act(), delete());
    assert_eq!(left(1000).act(), Act::TakeFullSnapshot, "that needs no Job");
    let busy = Case {
        task: Some("t"),
        ..left(100)
    };
    assert_eq!(busy.why().0, "waiting for EtcdOpsTask t");
}

#[test]
fn waits_for_the_arbiter() {
    let soon = Some(at(30));
    let task = |events| Case {
        task: Some("t"),
        ..Case::new(events)
    };
    for events in [100, 300] {
        assert_eq!(
            task(events).why(),
            ("waiting for EtcdOpsTask t".to_owned(), soon)
        );
    }
    assert_eq!(task(99).why().1, None, "nothing is due");
}

#[test]
fn hibernated_etcd_gets_a_job_but_no_full_snapshot() {
    let none = with(&etcd(), "/spec/replicas", json!(0));
    assert_eq!(
        Case::of(none.clone(), 100).act(),
        Act::CreateJob { events: 100 }
    );
    let (why, until) = Case::of(none, 300).why();
    assert!(why.contains("is hibernated"), "{why}");
    assert_eq!(until, None);
}

#[test]
fn job_is_deleted_with_its_etcd_or_backup_store() {
    let gone = with(
        &etcd(),
        "/metadata/deletionTimestamp",
        json!("2026-11-24T10:00:00Z"),
    );
    let bare = with(&etcd(), "/spec/backup", json!({}));
    let annotation = "druid.gardener.cloud/disable-etcd-runtime-component-creation";
    let alone = with(&etcd(), "/metadata/annotations", json!({ annotation: "" }));
    for etcd in [gone, bare, alone] {
        for (job, deleted) in [
            (runs(), true),
            (over(None), true),
            (JobState::None, false),
            (JobState::Foreign, false),
            (JobState::OfTask, false),
            (left(), false),
            (JobState::Deleting, false),
        ] {
            let case = Case {
                job,
                ..Case::of(etcd.clone(), 1000)
            };
            if deleted {
                assert_eq!(case.act(), delete());
            } else {
                assert_eq!(case.why().1, None);
            }
        }
    }
    let unusable = with(&etcd(), "/spec/backup/store/provider", json!("Sieve"));
    let case = Case {
        job: runs(),
        ..Case::of(unusable, 1000)
    };
    assert!(case.why().0.contains("Sieve"), "{:?}", case.why());
}

#[test]
fn finished_job_is_reported_then_deleted() {
    let failure = Some(Failure::ProcessFailure);
    let before = after("False", "ProcessFailure", 0, 0);
    for etcd in [etcd(), before] {
        let case = Case {
            job: over(failure),
            task: Some("t"),
            ..Case::of(etcd, 1000)
        };
        let reported = Act::ConcludeJob {
            conclusion: Conclusion::Job(outcome(failure)),
            uid: "j".to_owned(),
        };
        assert_eq!(case.act(), reported);
    }
}

#[test]
fn failures_are_retried_with_backoff() {
    let failed = |since, updated, now: i64| Case {
        now: at(now),
        ..Case::of(after("False", "ProcessFailure", since, updated), 100)
    };
    let again = Act::CreateJob { events: 100 };
    for (since, updated, wait) in [
        (0, 0, 10),
        (0, 15, 15),
        (0, 600, 600),
        (0, 100_000, 30 * 60),
    ] {
        let (why, until) = failed(since, updated, updated).why();
        assert!(why.contains("retried after a backoff"), "{why}");
        assert_eq!(until, Some(at(updated + wait)));
        assert_eq!(failed(since, updated, updated + wait).act(), again);
    }
    // The timestamp comes from a wrong clock.
    assert_eq!(failed(0, 100_000, 0).act(), again);
}

#[test]
fn exceeded_deadline_falls_back_to_full_snapshots() {
    let failed = |reason: &str, events, now: i64| Case {
        now: at(now),
        ..Case::of(after("False", reason, 0, 0), events)
    };
    for events in [0, 100, 300] {
        assert_eq!(
            failed("DeadlineExceeded", events, 0).act(),
            Act::TakeFullSnapshot
        );
        let repeated = |now| failed("ErrorTriggeringFullSnapshot", events, now);
        assert_eq!(repeated(0).why().1, Some(at(10)));
        assert_eq!(repeated(10).act(), Act::TakeFullSnapshot);
    }
    // The backlog has passed the full snapshot threshold since the Job failed.
    assert_eq!(
        failed("ProcessFailure", 300, 0).act(),
        Act::TakeFullSnapshot
    );
    assert!(failed("Unknown", 99, 0).why().0.contains("99 events"));
}

#[test]
fn waits_for_leases_after_a_success() {
    let done = |reason: &str, now: i64| Case {
        now: at(now),
        ..Case::of(after("True", reason, -9000, 0), 300)
    };
    for reason in ["None", "FullSnapshotTakenSuccessfully"] {
        let (why, until) = done(reason, 0).why();
        assert!(
            why.contains("do not reflect the last compaction yet"),
            "{why}"
        );
        assert_eq!(until, Some(at(300)));
        assert_eq!(done(reason, 300).act(), Act::TakeFullSnapshot);
    }
}

#[test]
fn full_snapshot_result_is_reported() {
    let case = Case {
        work: Work::Completed(Ok(snapshot())),
        ..Case::new(1000)
    };
    let reported = Act::Conclude(Conclusion::FullSnapshot(Ok(snapshot())));
    assert_eq!(case.act(), reported);
}
