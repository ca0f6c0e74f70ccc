//! Tests of task parsing, the task decision, sidecar responses and task metrics.

use druid_api::{Etcd, EtcdOpsTask};
use druid_backup_core::Hole;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::*;
use crate::arbiter::Activity;

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn now() -> Timestamp {
    at("2026-11-24T10:20:30.5Z")
}

fn object(config: &Value) -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": {
            "name": "t", "namespace": "n", "uid": "u",
            "creationTimestamp": "2026-11-24T10:20:00Z",
            "finalizers": ["druid.gardener.cloud/etcd-ops-task"],
        },
        "spec": { "config": config, "etcdName": "e" },
    })
}

fn parsed(object: &Value) -> Task {
    Task::of(&serde_json::from_value::<EtcdOpsTask>(object.clone()).unwrap())
}

fn full() -> Value {
    object(&json!({ "onDemandSnapshot": { "type": "full" } }))
}

fn with_status(status: Value) -> Task {
    let mut task = full();
    task["status"] = status;
    parsed(&task)
}

fn etcd(change: impl FnOnce(&mut Value)) -> EtcdLookup {
    let mut object = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": "e", "namespace": "n" },
        "spec": {
            "labels": {}, "etcd": {}, "replicas": 3,
            "backup": { "store": { "prefix": "p" }, "port": 9090 },
        },
        "status": { "conditions": [{
            "type": "Ready", "status": "True", "reason": "Quorate", "message": "m",
            "lastTransitionTime": "", "lastUpdateTime": "",
        }] },
    });
    change(&mut object);
    EtcdLookup::Found(Cluster::of(
        &serde_json::from_value::<Etcd>(object).unwrap(),
    ))
}

fn decided(task: &Task, etcd: Option<&EtcdLookup>, others: &[Claim], work: &Work) -> Decision {
    let seen = TaskInputs {
        task,
        etcd,
        others,
        work,
        progress: &Progress::default(),
        wound_up: true,
    };
    decide(&seen, &RETRY_BACKOFF, now())
}

const RUNNING: bool = true;
const WAITING: bool = false;

fn other(name: &str, created: &str, is_running: bool) -> Claim {
    Claim {
        task: Some(name.to_owned()),
        is_running,
        ..Claim::request(Activity::Snapshot, at(created))
    }
}

fn etcd_with_grants(change: impl FnOnce(&mut Grants)) -> EtcdLookup {
    let EtcdLookup::Found(mut cluster) = etcd(|_| {}) else {
        unreachable!()
    };
    change(&mut cluster.grants);
    EtcdLookup::Found(cluster)
}

fn updating_etcd() -> EtcdLookup {
    etcd_with_grants(|it| {
        let grant = Arbiter::new(it, [], now())
            .arbitrate(&Claim::request(Activity::Update, now()))
            .unwrap();
        it.hold(&grant, now());
    })
}

fn failed(number: u32, problem: TaskFailure) -> Work {
    Work::Completed {
        attempt: number,
        result: Err(problem),
    }
}

fn in_progress(started: &str, failures: &[&str]) -> Task {
    let error = |at: &&str| json!({ "code": "ERR_EXECUTE_HTTP_REQUEST", "description": "d", "observedAt": at });
    with_status(json!({
        "state": "InProgress", "startedAt": started, "lastTransitionTime": started,
        "failedAttempts": failures.len(),
        "lastErrors": failures.iter().map(error).collect::<Vec<_>>(),
    }))
}

#[test]
fn config_is_parsed_or_rejected() {
    let minutes = SignedDuration::from_mins;
    let snapshot = |inner: Value| json!({ "onDemandSnapshot": inner });
    let taking = |take, limit| {
        Ok(Operation {
            kind: Kind::Snapshot(take),
            limit,
        })
    };
    for (config, wanted) in [
        (
            snapshot(json!({ "type": "full" })),
            taking(SnapshotRequest::Full { is_final: false }, minutes(15)),
        ),
        (
            snapshot(json!({ "type": "full", "isFinal": true, "timeoutSecondsFull": 120 })),
            taking(SnapshotRequest::Full { is_final: true }, minutes(2)),
        ),
        (
            snapshot(json!({ "type": "delta", "isFinal": false, "timeoutSecondsDelta": -5 })),
            taking(SnapshotRequest::Delta, minutes(1)),
        ),
        (
            snapshot(json!({ "type": "delta", "isFinal": true })),
            Err(Unsupported::FinalDelta),
        ),
        (
            snapshot(json!({ "type": "half" })),
            Err(Unsupported::SnapshotType("half".to_owned())),
        ),
        (json!({}), Err(Unsupported::Unknown)),
        (json!({ "levitation": {} }), Err(Unsupported::Unknown)),
        (
            json!({ "onDemandMaintenance": { "etcdCompaction": true }, "onDemandSnapshot": { "type": "full" } }),
            Err(Unsupported::Several),
        ),
        (
            json!({ "recoverFromQuorumLoss": {} }),
            Err(Unsupported::Unconfirmed),
        ),
        (
            json!({ "onDemandSnapshotCompaction": { "timeoutSeconds": 60 } }),
            Ok(Operation {
                kind: Kind::SnapshotCompaction,
                limit: minutes(1),
            }),
        ),
        (
            json!({ "onDemandSnapshotCompaction": {}, "onDemandSnapshot": { "type": "full" } }),
            Err(Unsupported::Several),
        ),
        (
            json!({ "onDemandSnapshotCompaction": {}, "recoverFromQuorumLoss": {} }),
            Err(Unsupported::Several),
        ),
    ] {
        assert_eq!(parsed(&object(&config)).wanted, wanted, "{config}");
    }
    let mut nobody = full();
    nobody["spec"]["etcdName"] = json!("");
    assert_eq!(parsed(&nobody).wanted, Err(Unsupported::NoEtcd));

    let mut elsewhere = nobody.clone();
    elsewhere["spec"]["etcdName"] = json!("../../other/etcds/main");
    let task = parsed(&elsewhere);
    assert!(matches!(task.wanted, Err(Unsupported::EtcdName(_))));
    assert_eq!(task.etcd, None);
}

#[test]
fn maintenance_config_is_parsed_or_rejected() {
    let minutes = SignedDuration::from_mins;
    let maintenance = |inner: Value| json!({ "onDemandMaintenance": inner });
    let maintaining = |compact, defragment, limit| {
        Ok(Operation {
            kind: Kind::Maintenance(Maintenance {
                compact,
                defragment,
            }),
            limit,
        })
    };
    for (config, wanted) in [
        (
            maintenance(json!({ "etcdCompaction": true })),
            maintaining(Some(CompactionTarget::Covered), false, minutes(15)),
        ),
        (
            maintenance(json!({ "etcdDefragmentation": true, "timeoutSeconds": 60 })),
            maintaining(None, true, minutes(1)),
        ),
        (
            maintenance(json!({
                "etcdCompaction": true, "etcdDefragmentation": true, "compactionRevision": 7,
            })),
            maintaining(Some(CompactionTarget::Revision(7)), true, minutes(15)),
        ),
        (
            maintenance(json!({ "etcdCompaction": true, "compactionAge": "1h30m" })),
            maintaining(Some(CompactionTarget::Age(minutes(90))), false, minutes(15)),
        ),
        (maintenance(json!({})), Err(Unsupported::NoMaintenance)),
        (
            maintenance(json!({ "etcdDefragmentation": true, "compactionRevision": 7 })),
            Err(Unsupported::NoCompaction("compactionRevision")),
        ),
        (
            maintenance(json!({ "etcdDefragmentation": true, "compactionAge": "1h" })),
            Err(Unsupported::NoCompaction("compactionAge")),
        ),
        (
            maintenance(json!({
                "etcdCompaction": true, "compactionRevision": 7, "compactionAge": "1h",
            })),
            Err(Unsupported::TwoTargets),
        ),
        (
            maintenance(json!({ "etcdCompaction": true, "compactionRevision": 0 })),
            Err(Unsupported::Target {
                field: "compactionRevision",
                text: "0".to_owned(),
                remedy: "create a task with a revision of at least 1",
            }),
        ),
        (
            maintenance(json!({ "etcdCompaction": true, "compactionAge": "0s" })),
            Err(Unsupported::Target {
                field: "compactionAge",
                text: "0s".to_owned(),
                remedy: "create a task with a duration such as 30m or 1h30m",
            }),
        ),
    ] {
        assert_eq!(parsed(&object(&config)).wanted, wanted, "{config}");
    }
}

#[test]
fn unsupported_task_is_rejected_and_can_be_deleted() {
    let mut odd = object(&json!({ "levitation": {} }));
    let decision = decided(&parsed(&odd), None, &[], &Work::None);
    let status = decision.status.unwrap();
    assert_eq!(status.state.as_deref(), Some("Rejected"));
    let error = &status.last_errors.unwrap()[0];
    assert_eq!(error.code, "ERR_UNSUPPORTED_CONFIG");
    assert!(error.description.contains("upgrade druid"), "{error:?}");
    assert_eq!(decision.event.unwrap().state, Some(State::Rejected));

    odd["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:20:30Z");
    let decision = decided(&parsed(&odd), None, &[], &Work::None);
    assert_eq!(decision.act, Some(Act::RemoveFinalizer));

    let read: EtcdOpsTask = serde_json::from_value(odd.clone()).unwrap();
    let mut metadata = read.metadata;
    let unreadable = Task::unreadable(&metadata, "why");
    let decision = decided(&unreadable, None, &[], &Work::None);
    assert_eq!(decision.act, Some(Act::RemoveFinalizer));
    metadata.deletion_timestamp = None;
    let unreadable = Task::unreadable(&metadata, "why");
    let decision = decided(&unreadable, None, &[], &Work::None);
    assert_eq!(decision, Decision::default());
}

#[test]
fn each_failed_precondition_has_a_code_and_cause() {
    let missing = EtcdLookup::Missing {
        namespace: "n".to_owned(),
        name: "e".to_owned(),
    };
    let condition = |etcd: &mut Value, status: &str| {
        etcd["status"]["conditions"][0]["status"] = json!(status);
    };
    for (seen, code, named) in [
        (missing, "ERR_GET_ETCD", "Etcd n/e does not exist"),
        (
            EtcdLookup::Forbidden("no".to_owned()),
            "ERR_INSUFFICIENT_PERMISSIONS",
            "service account",
        ),
        (
            EtcdLookup::Unreadable("odd".to_owned()),
            "ERR_GET_ETCD",
            "cannot parse the Etcd (odd)",
        ),
        (
            etcd(|it| it["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:20:30Z")),
            "ERR_GET_ETCD",
            "being deleted",
        ),
        (
            etcd(|it| it["spec"]["backup"] = json!({})),
            "ERR_BACKUP_NOT_ENABLED",
            "spec.backup.store",
        ),
        (
            etcd(|it| condition(it, "False")),
            "ERR_ETCD_NOT_READY",
            "is False (Quorate: m)",
        ),
        (
            etcd(|it| it["spec"]["replicas"] = json!(0)),
            "ERR_ETCD_NOT_READY",
            "spec.replicas is 0",
        ),
        (
            etcd(|it| it["spec"]["backup"]["port"] = json!(70000)),
            "ERR_CREATE_HTTP_REQUEST",
            "spec.backup.port 70000",
        ),
    ] {
        let task = parsed(&full());
        let asked = decided(&task, None, &[], &Work::None);
        assert_eq!(asked.act, Some(Act::FetchEtcd));
        let decision = decided(&task, Some(&seen), &[], &Work::None);
        let status = decision.status.unwrap();
        assert_eq!(status.state.as_deref(), Some("Rejected"), "{code}");
        assert_eq!(status.started_at, None);
        let error = &status.last_errors.unwrap()[0];
        assert_eq!(error.code, code);
        assert!(error.description.contains(named), "{}", error.description);
        assert_eq!(decision.act, Some(Act::Release));
    }
}

#[test]
fn task_waits_for_a_starting_etcd_until_its_timeout() {
    let with_ready = |status: &str, reason: &str| {
        etcd(|it| {
            it["status"]["conditions"][0]["status"] = json!(status);
            it["status"]["conditions"][0]["reason"] = json!(reason);
        })
    };
    let defragmentation = json!({ "onDemandMaintenance": { "etcdDefragmentation": true } });

    for starting in [
        etcd(|it| it["status"] = json!({})),
        with_ready("Unknown", "PodsStarting"),
        with_ready("False", "QuorumNotFormed"),
    ] {
        for task in [full(), object(&defragmentation)] {
            let decision = decided(&parsed(&task), Some(&starting), &[], &Work::None);
            assert_eq!(decision.status.unwrap().state.as_deref(), Some("Pending"));
            assert_eq!(decision.act, None);
            assert!(decision.requeue_at.is_some());
        }

        let mut overdue = full();
        overdue["metadata"]["creationTimestamp"] = json!("2026-11-24T10:05:00Z");
        let decision = decided(&parsed(&overdue), Some(&starting), &[], &Work::None);
        let status = decision.status.unwrap();
        assert_eq!(status.state.as_deref(), Some("Rejected"));
        assert_eq!(status.last_errors.unwrap()[0].code, "ERR_ETCD_NOT_READY");
    }
}

#[test]
fn restore_behind_another_restore_is_rejected() {
    let mut restore = object(&json!({ "restore": { "revision": 5 } }));
    restore["metadata"]["annotations"] = json!({ "druid.gardener.cloud/confirm-restore": "true" });
    let restore = parsed(&restore);
    let (before, after) = ("2026-11-24T10:19:00Z", "2026-11-24T10:20:01Z");

    for (activity, created, is_running, state) in [
        (Activity::Restore, before, WAITING, "Rejected"),
        (Activity::Restore, after, RUNNING, "Rejected"),
        (Activity::Restore, after, WAITING, "InProgress"),
        (Activity::Snapshot, before, RUNNING, "Pending"),
    ] {
        let others = [Claim {
            activity,
            ..other("first", created, is_running)
        }];
        let decision = decided(&restore, Some(&etcd(|_| {})), &others, &Work::None);
        assert_eq!(decision.status.unwrap().state.as_deref(), Some(state));
    }
}

#[test]
fn tasks_wait_in_creation_order() {
    let (before, same, after) = (
        "2026-11-24T10:19:00Z",
        "2026-11-24T10:20:00Z",
        "2026-11-24T10:20:01Z",
    );
    for (others, behind) in [
        (vec![], None),
        (vec![other("a", after, WAITING)], None),
        (vec![other("z", same, WAITING)], None),
        (vec![other("a", same, WAITING)], Some("a")),
        (vec![other("a", after, RUNNING)], Some("a")),
        (
            vec![other("a", before, RUNNING), other("b", before, WAITING)],
            Some("b"),
        ),
        (
            vec![other("c", before, WAITING), other("b", before, WAITING)],
            Some("c"),
        ),
    ] {
        let task = parsed(&full());
        let seen = etcd(|_| {});
        let decision = decided(&task, Some(&seen), &others, &Work::None);
        match behind {
            Some(name) => {
                let status = decision.status.unwrap();
                assert_eq!(status.state.as_deref(), Some("Pending"));
                let text = status.last_operation.unwrap().description;
                assert!(
                    text.starts_with(&format!("Waiting for EtcdOpsTask {name},")),
                    "{text}"
                );
                assert_eq!(decision.act, None);
            }
            None => assert!(
                matches!(decision.act, Some(Act::Start(_))),
                "{others:?}: {decision:?}"
            ),
        }
    }
}

#[test]
fn queue_head_and_successor_are_requeued() {
    let other = |name, is_running| other(name, "2026-11-24T10:20:00Z", is_running);
    for (others, concerned) in [
        (vec![], vec![]),
        (vec![other("a", RUNNING)], vec![]),
        (vec![other("b", WAITING), other("a", WAITING)], vec!["a"]),
        (vec![other("z", WAITING), other("u", WAITING)], vec!["u"]),
        (
            vec![
                other("z", WAITING),
                other("u", WAITING),
                other("a", WAITING),
            ],
            vec!["a", "u"],
        ),
    ] {
        let names: Vec<_> = next_in_line(&parsed(&full()), &others);
        assert_eq!(names, concerned, "{others:?}");
    }
}

#[test]
fn queue_state_follows_status_and_execution_slot() {
    let deleted = |mut object: Value| {
        object["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:20:30Z");
        parsed(&object)
    };
    let over = with_status(json!({ "state": "Failed" }));
    for (task, held, queue) in [
        (parsed(&full()), false, Some(WAITING)),
        (parsed(&full()), true, Some(RUNNING)),
        (
            with_status(json!({ "state": "Pending" })),
            false,
            Some(WAITING),
        ),
        (deleted(full()), false, None),
        (deleted(full()), true, Some(RUNNING)),
        (parsed(&object(&json!({}))), false, None),
        (
            in_progress("2026-11-24T10:20:00Z", &[]),
            false,
            Some(RUNNING),
        ),
        (over.clone(), false, None),
        (over, true, Some(RUNNING)),
    ] {
        assert_eq!(
            task.claim(held).map(|it| it.is_running),
            queue,
            "{task:?} {held}"
        );
    }
}

#[test]
fn transient_failure_is_retried_until_the_deadline() {
    let unreached = TaskFailure::Unreached("refused".to_owned());
    let busy = |status| TaskFailure::NotTaken {
        status,
        text: "t".to_owned(),
    };
    let started = "2026-11-24T10:20:00Z";
    let long_ago = "2026-11-24T10:05:32Z";
    // The first retry would start less than two seconds before the deadline.
    let almost_due = "2026-11-24T10:05:33Z";
    for (problem, number, started, again) in [
        (unreached.clone(), 1, started, true),
        (busy(405), 1, started, true),
        (busy(503), 4, started, true),
        (busy(500), 1, started, false),
        (unreached.clone(), 9, started, true),
        (unreached.clone(), 1, almost_due, false),
        (unreached, 1, long_ago, false),
        (TaskFailure::Request("r".to_owned()), 1, started, false),
    ] {
        let failures = vec![started; usize::try_from(number).unwrap() - 1];
        let task = in_progress(started, &failures);
        let decision = decided(&task, None, &[], &failed(number, problem.clone()));
        let status = decision.status.clone().unwrap();
        let text = format!("{problem} {number} {started}");
        assert_eq!(status.failed_attempts, Some(number.into()), "{text}");
        let errors = status.last_errors.unwrap();
        assert_eq!(errors.len(), 3.min(failures.len() + 1), "{text}");
        assert_eq!(errors.last().unwrap().code, problem.code());
        if again {
            assert_eq!(status.state.as_deref(), Some("InProgress"), "{text}");
            assert_eq!(
                (decision.act, decision.event),
                (Some(Act::MarkRecorded), None),
                "{text}"
            );
            let wait = decision.requeue_at.unwrap().duration_since(now());
            let longest = SignedDuration::from_secs(16.min(2 << (number - 1)));
            assert!(wait <= longest && wait * 2 >= longest, "{text}: {wait}");
        } else {
            assert_eq!(status.state.as_deref(), Some("Failed"), "{text}");
            assert_eq!(decision.act, Some(Act::Release), "{text}");
        }
    }
}

#[test]
fn recorded_failure_is_retried_after_its_delay() {
    let seen = etcd(|_| {});
    let answered = failed(1, TaskFailure::Unreached("refused".to_owned()));
    let work = Work::Failed {
        attempt: 1,
        at: at("2026-11-24T10:20:28.5Z"),
    };
    let early = in_progress("2026-11-24T10:20:00Z", &["2026-11-24T10:20:30Z"]);
    let decision = decided(&early, Some(&seen), &[], &answered);
    assert_eq!(
        (decision.status, decision.act),
        (None, Some(Act::MarkRecorded))
    );
    let decision = decided(&early, Some(&seen), &[], &Work::None);
    assert_eq!((decision.status, decision.act.as_ref()), (None, None));
    assert!(decision.requeue_at.unwrap() > now());

    let late = in_progress("2026-11-24T10:20:00Z", &["2026-11-24T10:20:20Z"]);
    let decision = decided(&late, Some(&seen), &[], &work);
    let Some(Act::Start(attempt)) = decision.act else {
        panic!("{decision:?}");
    };
    assert_eq!(attempt.number, 2);
    assert_eq!(attempt.sidecar.port, 9090);

    // The process has a more precise time than the status.
    let sooner = Work::Failed {
        attempt: 1,
        at: at("2026-11-24T10:20:30.4Z"),
    };
    assert_eq!(decided(&late, Some(&seen), &[], &sooner).act, None);

    // The CRD has pruned `failedAttempts`.
    let mut pruned = late.clone();
    pruned.stage = Stage::InProgress {
        started: at("2026-11-24T10:20:00Z"),
        failed: 3,
        last_failure: Some(at("2026-11-24T10:20:00Z")),
    };
    let fourth = Work::Failed {
        attempt: 4,
        at: at("2026-11-24T10:20:00.5Z"),
    };
    let decision = decided(&pruned, Some(&seen), &[], &fourth);
    let Some(Act::Start(attempt)) = decision.act else {
        panic!("{decision:?}");
    };
    assert_eq!(attempt.number, 5);

    // A precondition no longer holds.
    let unready = etcd(|it| it["spec"]["replicas"] = json!(0));
    let decision = decided(&late, Some(&unready), &[], &work);
    let status = decision.status.unwrap();
    assert_eq!(status.state.as_deref(), Some("Failed"));
    let codes: Vec<_> = status
        .last_errors
        .into_iter()
        .flatten()
        .map(|it| it.code)
        .collect();
    assert_eq!(codes, ["ERR_EXECUTE_HTTP_REQUEST", "ERR_ETCD_NOT_READY"]);
}

#[test]
fn interrupted_snapshot_fails_after_the_deadline() {
    for kind in ["full", "delta"] {
        let mut task = object(&json!({ "onDemandSnapshot": { "type": kind } }));
        task["status"] = json!({ "state": "InProgress", "startedAt": "2026-11-24T09:20:00Z" });
        let decision = decided(&parsed(&task), Some(&etcd(|_| {})), &[], &Work::None);
        let status = decision.status.unwrap();
        assert_eq!(status.state.as_deref(), Some("Failed"));
        assert_eq!(decision.act, Some(Act::Release));
    }
}

#[test]
fn only_new_tasks_wait_for_a_rolling_update() {
    let rolling = updating_etcd();
    let task = parsed(&full());
    let decision = decided(&task, Some(&rolling), &[], &Work::None);
    assert_eq!(decision.status.unwrap().state.as_deref(), Some("Pending"));
    assert_eq!(decision.act, None);
    let begun = in_progress("2026-11-24T10:20:00Z", &[]);
    let decision = decided(&begun, Some(&rolling), &[], &Work::None);
    assert!(matches!(decision.act, Some(Act::Start(_))));
    let late = Task {
        created: at("2026-11-24T10:18:00Z"),
        ..task
    };
    let decision = decided(&late, Some(&rolling), &[], &Work::None);
    assert!(matches!(decision.act, Some(Act::Start(_))));
}

fn maintenance(status: Value) -> Task {
    let config = json!({ "etcdCompaction": true, "etcdDefragmentation": true });
    let mut task = object(&json!({ "onDemandMaintenance": config }));
    task["status"] = status;
    parsed(&task)
}

#[test]
fn maintenance_requires_members_but_no_backups_or_readiness() {
    for seen in [
        etcd(|it| it["spec"]["backup"] = json!({})),
        etcd(|it| it["status"]["conditions"][0]["status"] = json!("False")),
    ] {
        let decision = decided(&maintenance(json!({})), Some(&seen), &[], &Work::None);
        let Some(Act::Start(attempt)) = decision.act else {
            panic!("{decision:?}");
        };
        let EtcdLookup::Found(cluster) = seen else {
            panic!("expected an existing Etcd");
        };
        assert_eq!(attempt.store, cluster.store);
    }
    let hibernates = etcd(|it| it["spec"]["replicas"] = json!(0));
    let decision = decided(&maintenance(json!({})), Some(&hibernates), &[], &Work::None);
    assert_eq!(decision.status.unwrap().state.as_deref(), Some("Rejected"));
    let rolling = updating_etcd();
    let decision = decided(&maintenance(json!({})), Some(&rolling), &[], &Work::None);
    assert_eq!(decision.act, None);
}

#[test]
fn step_results_are_reported_and_passed_to_the_next_attempt() {
    let started = json!({ "state": "InProgress", "startedAt": "2026-11-24T10:20:00Z" });
    let task = maintenance(started);
    let mut progress = Progress {
        step: "Defragmenting member e-1".to_owned(),
        ..Progress::default()
    };
    record_compaction(&mut progress.result, 7);
    record_defragmentation(&mut progress.result, &"e-0".into(), 30, 10);
    let decided = |task: &Task, work: &Work, etcd: Option<&EtcdLookup>, progress: &Progress| {
        let seen = TaskInputs {
            task,
            etcd,
            others: &[],
            work,
            progress,
            wound_up: true,
        };
        decide(&seen, &RETRY_BACKOFF, now())
    };
    let found = etcd(|_| {});
    let running =
        |task: &Task, progress: &Progress| decided(task, &Work::Running, Some(&found), progress);
    let event = running(&task, &progress);
    let status = event.status.unwrap();
    assert_eq!((event.act, event.event), (None, None));
    let operation = status.last_operation.as_ref().unwrap();
    assert_eq!(operation.description, "Defragmenting member e-1");
    assert_eq!(status.result.as_ref(), Some(&progress.result));
    assert_eq!(status.result.as_ref().unwrap().reclaimed_bytes, Some(20));

    // Unchanged progress causes no write.
    let mut task = task;
    task.status = status;
    assert_eq!(running(&task, &progress).status, None);
    let silent = running(&task, &Progress::default());
    assert_eq!(silent.status, None);

    // The attempt fails after one more step, and the retry resumes from there.
    record_defragmentation(&mut progress.result, &"e-1".into(), 30, 20);
    let unhealthy = failed(1, TaskFailure::Unhealthy("e-2: it has no pod".to_owned()));
    let status = decided(&task, &unhealthy, None, &progress).status.unwrap();
    assert_eq!(status.result.as_ref(), Some(&progress.result));
    task.status = status;
    let seen = etcd(|_| {});
    let decision = decided(&task, &Work::None, Some(&seen), &Progress::default());
    let Some(Act::Start(attempt)) = decision.act else {
        panic!("{decision:?}");
    };
    assert_eq!(attempt.result, progress.result);
    assert_eq!(decision.status.unwrap().result, Some(progress.result));
}

#[test]
fn maintenance_gives_up_on_an_unhealthy_member_before_its_deadline() {
    let task = maintenance(json!({ "state": "InProgress", "startedAt": "2026-11-24T10:20:00Z" }));

    for (attempt, state) in [(4, "InProgress"), (5, "Failed")] {
        let unhealthy = TaskFailure::Unhealthy("e-2: it has no pod".to_owned());
        let decision = decided(&task, None, &[], &failed(attempt, unhealthy));
        assert_eq!(decision.status.unwrap().state.as_deref(), Some(state));
    }
}

#[test]
fn maintenance_result_is_summarized() {
    let task = maintenance(json!({ "state": "InProgress", "startedAt": "2026-11-24T10:20:00Z" }));
    let ended = |result: &TaskResult| {
        let work = Work::Completed {
            attempt: 1,
            result: Ok(TaskOutput::Done(
                maintenance_summary(result),
                Box::new(result.clone()),
            )),
        };
        let status = decided(&task, None, &[], &work).status.unwrap();
        assert_eq!(status.state.as_deref(), Some("Succeeded"));
        (status.last_operation.unwrap().description, status.result)
    };
    let mut result = TaskResult::default();
    let nothing = "No member has enough free pages to need defragmentation".to_owned();
    assert_eq!(ended(&result), (nothing, None));
    record_defragmentation(&mut result, &"e-0".into(), 30, 10);
    let text = "1 member defragmented, 20 bytes reclaimed".to_owned();
    assert_eq!(ended(&result), (text, Some(result.clone())));
    record_defragmentation(&mut result, &"e-1".into(), 10, 12);
    record_compaction(&mut result, 7);
    record_cleared_no_space(&mut result);
    let text = "Compacted up to revision 7, 2 members defragmented, 18 bytes reclaimed, alarm \
                NOSPACE cleared";
    assert_eq!(ended(&result), (text.to_owned(), Some(result.clone())));
}

#[test]
fn only_unfinished_tasks_of_the_etcd_have_a_claim() {
    let tasks = ["InProgress", "Pending", "Succeeded", "Failed"]
        .map(|it| maintenance(json!({ "state": it })));
    let found: Vec<_> = claims("e", &tasks)
        .iter()
        .map(|it| (it.activity, it.is_running))
        .collect();
    assert_eq!(
        found,
        [
            (Activity::Maintenance, RUNNING),
            (Activity::Maintenance, WAITING)
        ]
    );
    assert_eq!(claims("other", &tasks), []);
}

#[test]
fn coverage_is_read_from_the_latest_chain() {
    let link = |name: &str, (first, last): (i64, i64), at: &str| json!({ "snapName": name, "startRevision": first, "lastRevision": last, "createdOn": at });
    let event = |name: &str, last: i64, at: &str| link(name, (0, last), at);
    let covers = |status, body: &Value| covered(status, body.to_string().as_bytes());
    let chain = json!({
        "fullSnapshot": event("Full-1", 7, "2026-11-24T10:00:00Z"),
        "deltaSnapshots": [link("Incr-1", (8, 9), "2026-11-24T10:05:00Z")],
    });
    let expected = [(7, "2026-11-24T10:00:00Z"), (9, "2026-11-24T10:05:00Z")];
    let expected = expected.map(|(revision, time)| Covered {
        revision,
        at: at(time),
    });
    assert_eq!(covers(200, &chain), Ok(expected.to_vec()));
    let none = json!({ "fullSnapshot": null, "deltaSnapshots": null });
    assert_eq!(covers(200, &none), Ok(Vec::new()));
    let mut holed = chain.clone();
    holed["deltaSnapshots"] = json!([
        link("Incr-1", (8, 9), "2026-11-24T10:05:00Z"),
        link("Incr-2", (12, 15), "2026-11-24T10:10:00Z"),
    ]);
    let hole = TaskFailure::Hole(Hole {
        from: 10,
        to: 11,
        next: "Incr-2".to_owned(),
    });
    assert!(!hole.is_transient());
    assert_eq!(covers(200, &holed), Err(hole));
    for (status, body) in [
        (500, chain),
        (200, json!("no")),
        (200, json!({ "fullSnapshot": { "lastRevision": 7 } })),
        (
            200,
            json!({ "fullSnapshot": event("Full-1", 7, "yesterday") }),
        ),
    ] {
        let problem = covers(status, &body).unwrap_err();
        assert_eq!(problem.code(), "ERR_COMPACTION_REVISION", "{body}");
        assert!(problem.is_transient(), "{body}");
    }
}

#[test]
fn deleted_task_cancels_its_attempt_first() {
    let mut object = full();
    object["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:20:30Z");
    object["status"] = json!({ "state": "InProgress", "startedAt": "2026-11-24T10:20:00Z" });
    let decision = decided(&parsed(&object), None, &[], &Work::Running);
    assert_eq!(decision.act, Some(Act::Release));
    let operation = decision.status.clone().unwrap().last_operation.unwrap();
    assert_eq!(operation.kind, "Cleanup");
    assert_eq!(decision.event.unwrap().state, None);
    object["status"] = serde_json::to_value(decision.status.unwrap()).unwrap();
    let decision = decided(&parsed(&object), None, &[], &Work::None);
    assert_eq!(
        (decision.status, decision.act),
        (None, Some(Act::RemoveFinalizer))
    );
    object["metadata"]["finalizers"] = json!(["somebody-elses"]);
    let decision = decided(&parsed(&object), None, &[], &Work::None);
    assert_eq!(decision, Decision::default());
}

#[test]
fn snapshot_response_must_match_the_request() {
    let full = |is_final| SnapshotRequest::Full { is_final };
    let of = |take: SnapshotRequest, status, body: &Value| {
        parse_snapshot_response(take, status, body.to_string().as_bytes())
    };
    let message = json!({
        "kind": "Full", "snapName": "Full-1", "lastRevision": 7, "isFinal": false,
        "createdOn": "2026-11-24T10:20:30Z", "sizeBytes": 12, "sha256": "ab", "versionID": null,
    });
    let snapshot = Snapshot {
        name: "Full-1".to_owned(),
        revision: 7,
        size: Some(12),
        sha256: Some("ab".to_owned()),
    };
    assert_eq!(
        of(full(false), 200, &message),
        Ok(TaskOutput::Taken(snapshot))
    );
    assert_eq!(
        of(SnapshotRequest::Delta, 200, &Value::Null),
        Ok(TaskOutput::Skipped)
    );
    for (take, status, body, code) in [
        (full(true), 200, message.clone(), "ERR_CREATE_SNAPSHOT"),
        (full(false), 200, Value::Null, "ERR_CREATE_SNAPSHOT"),
        (SnapshotRequest::Delta, 200, message, "ERR_CREATE_SNAPSHOT"),
        (full(false), 200, json!({}), "ERR_CREATE_SNAPSHOT"),
        (full(false), 500, json!("no space"), "ERR_CREATE_SNAPSHOT"),
    ] {
        let problem = of(take, status, &body).unwrap_err();
        assert_eq!(problem.code(), code, "{take:?} {body}");
    }
    let page = parse_snapshot_response(full(false), 200, b"<html>\xff");
    assert!(page.unwrap_err().to_string().contains("spec.backup.port"));
}

#[test]
fn ca_is_read_from_the_live_stateful_set() {
    let volumes = |volumes: Value| -> StatefulSet {
        let object = json!({
            "metadata": { "name": "e" },
            "spec": {
                "serviceName": "s", "selector": {},
                "template": { "spec": { "containers": [], "volumes": volumes } },
            },
        });
        serde_json::from_value(object).unwrap()
    };
    let of_secret = json!([
        { "name": "other", "secret": { "secretName": "x" } },
        { "name": "backup-restore-ca", "secret": { "secretName": "br-ca" } },
    ]);
    assert_eq!(ca_secret(&volumes(of_secret)), Ok("br-ca".to_owned()));
    let without = ca_secret(&volumes(json!([]))).unwrap_err();
    assert_eq!(without.code(), "ERR_GET_CA_SECRET");
    assert!(without.is_transient() && without.to_string().contains("StatefulSet e"));
    assert!(ca_secret(&StatefulSet::default()).is_err());

    let secret: Secret = serde_json::from_value(json!({
        "metadata": { "name": "br-ca" }, "data": { "ca.crt": "YQ==", "bundle.crt": "Yg==" },
    }))
    .unwrap();
    let keys = |data_key: Option<&str>| {
        let EtcdLookup::Found(cluster) = etcd(|it| {
            let mut ca = json!({ "name": "br-ca" });
            if let Some(key) = data_key {
                ca["dataKey"] = json!(key);
            }
            it["spec"]["backup"]["tls"] =
                json!({ "tlsCASecretRef": ca, "serverTLSSecretRef": { "name": "s" } });
        }) else {
            panic!("expected an existing Etcd");
        };
        cluster.sidecar.ca_keys.unwrap()
    };
    assert_eq!(ca_certificates(&secret, &keys(None)), Ok(b"b".to_vec()));
    assert_eq!(
        ca_certificates(&secret, &keys(Some("ca.crt"))),
        Ok(b"a".to_vec())
    );
    let missing = ca_certificates(&secret, &keys(Some("x"))).unwrap_err();
    assert_eq!(missing.code(), "ERR_CA_DATA_KEY_NOT_FOUND");
    let only = Secret {
        data: secret.data.map(|mut it| {
            it.remove("bundle.crt");
            it
        }),
        ..Secret::default()
    };
    assert_eq!(ca_certificates(&only, &keys(None)), Ok(b"a".to_vec()));
}

#[test]
fn finished_tasks_are_counted() {
    let mut metrics = TaskMetrics::default();
    let task = in_progress("2026-11-24T10:20:00Z", &[]);
    metrics.ended(&task, State::Succeeded, now());
    metrics.ended(&parsed(&object(&json!({}))), State::Rejected, now());
    let text = metrics.to_string();
    let labels = "type=\"onDemandSnapshot\",state=\"Succeeded\",etcd=\"e\",etcd_namespace=\"n\"";
    for line in [
        "# TYPE etcddruid_operator_tasks_total counter".to_owned(),
        format!("etcddruid_operator_tasks_total{{{labels}}} 1"),
        "etcddruid_operator_tasks_total{type=\"unknown\",state=\"Rejected\",etcd=\"e\",\
         etcd_namespace=\"n\"} 1"
            .to_owned(),
        format!("etcddruid_operator_task_duration_seconds_bucket{{{labels},le=\"30\"}} 0"),
        format!("etcddruid_operator_task_duration_seconds_bucket{{{labels},le=\"60\"}} 1"),
        format!("etcddruid_operator_task_duration_seconds_sum{{{labels}}} 30.5"),
    ] {
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
    assert!(!text.contains("seconds_count{type=\"unknown\""));

    for number in 0..10_100 {
        let mut task = task.clone();
        task.etcd = Some(format!("e{number}"));
        metrics.ended(&task, State::Rejected, now());
    }
    let text = metrics.to_string();
    let lines = text
        .lines()
        .filter(|it| it.starts_with("etcddruid_operator_tasks_total"));
    assert_eq!(lines.count(), 10_001);
    assert!(text.contains("state=\"Rejected\",etcd=\"\",etcd_namespace=\"\"} 102"));
}

/// A recovery's instructions are cleaned up before its task is removed, however that happens.
#[test]
fn recovery_is_cleaned_up_before_deletion() {
    let of = |status: Value, deleting: bool| {
        let mut object = json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
            "metadata": {
                "name": "r", "namespace": "n", "uid": "u",
                "creationTimestamp": "2026-11-24T10:00:00Z",
                "finalizers": ["druid.gardener.cloud/etcd-ops-task"],
            },
            "spec": {
                "etcdName": "e", "ttlSecondsAfterFinished": 60,
                "config": { "recoverFromQuorumLoss": {} },
            },
            "status": status,
        });
        if deleting {
            object["metadata"]["deletionTimestamp"] = "2026-11-24T10:00:00Z".into();
        }
        Task::of(&serde_json::from_value(object).unwrap())
    };
    let over = json!({ "state": "Failed", "lastTransitionTime": "2026-11-24T10:00:00Z" });
    for (task, at_last) in [
        (of(over, false), Act::Delete),
        (of(json!({}), true), Act::RemoveFinalizer),
    ] {
        for (wound_up, expected) in [(false, Act::WindUp), (true, at_last)] {
            let seen = TaskInputs {
                task: &task,
                etcd: None,
                others: &[],
                work: &Work::None,
                progress: &Progress::default(),
                wound_up,
            };
            let decision = decide(&seen, &RETRY_BACKOFF, now());
            assert_eq!(decision.act, Some(expected), "{task:?}");
        }
    }
}

#[test]
fn cleanup_waits_are_reported() {
    let mut task = in_progress("2026-11-24T10:20:00Z", &[]);
    assert_eq!(task.winding_up(None, now()), None, "no wait was reported");
    let status = task.winding_up(Some("m-0 to serve"), now()).unwrap();
    let last = status.last_operation.clone().unwrap();
    assert_eq!(
        (last.kind.as_str(), last.state.as_str()),
        ("Cleanup", "InProgress")
    );
    assert_eq!(
        last.description,
        "Cleaning up recovery instructions: waiting for m-0 to serve"
    );
    assert_eq!(
        status.state.as_deref(),
        Some("InProgress"),
        "it stays what it is"
    );
    task.status = status;
    assert_eq!(task.winding_up(Some("m-0 to serve"), now()), None);
    let status = task.winding_up(None, now()).unwrap();
    assert_eq!(status.last_operation.unwrap().state, "Completed");
}

#[test]
fn test_restore_responses_are_classified() {
    let why = restorable(404, b"404 page not found\n").unwrap_err();
    assert!(why.to_string().contains("spec.backup.image"), "{why}");
    let of = |status| restorable(status, b"why\n").unwrap_err();
    assert_eq!(of(422), NotRestorable::Corrupt("why".to_owned()));
    assert_eq!(of(503), NotRestorable::Busy("why".to_owned()));
    assert_eq!(
        of(500),
        NotRestorable::Unknown("status 500: why".to_owned())
    );
    assert!(matches!(of(200), NotRestorable::Unknown(_)));
}

#[test]
fn compaction_must_have_merged_the_deltas_that_precede_its_job() {
    let snapshot = |kind: &str, name: &str, second: i64| {
        json!({
            "kind": kind, "snapName": name, "startRevision": 0, "lastRevision": 7, "sizeBytes": 12,
            "createdOn": Timestamp::from_second(second).unwrap().to_string(),
        })
    };
    let event = |second, deltas: &[Value]| {
        let full = snapshot("Full", "Full-1", second);
        json!({ "fullSnapshot": full, "deltaSnapshots": deltas }).to_string()
    };
    let began = Timestamp::from_millisecond(100_900).unwrap();
    let result = |body: &str| newest(began, 200, body.as_bytes());
    let later = snapshot("Incr", "Incr-1", 200);
    for (second, deltas) in [
        (100, vec![]),
        (100, vec![later.clone()]),
        (50, vec![]),
        (99, vec![later.clone()]),
    ] {
        let found = result(&event(second, &deltas)).unwrap();
        assert_eq!((found.name.as_str(), found.size), ("Full-1", Some(12)));
    }
    let newest = "Full-1".to_owned();
    let none = TaskFailure::NotCompacted { newest, began };
    assert!(!none.is_transient());
    let unmerged = snapshot("Incr", "Incr-0", 99);
    assert_eq!(result(&event(50, &[unmerged, later])), Err(none));
    let empty = json!({ "fullSnapshot": null, "deltaSnapshots": null });
    let unknown = result(&empty.to_string()).unwrap_err();
    assert!(unknown.is_transient(), "{unknown}");
}

#[test]
fn existing_and_cancelled_tasks_are_counted() {
    let mut metrics = TaskMetrics::default();
    let begun = in_progress("2026-11-24T10:20:00Z", &[]);
    metrics.cancelled(&begun, now());
    let mut later = begun.clone();
    if let Stage::InProgress { started, .. } = &mut later.stage {
        *started = at("2026-11-24T10:25:00Z");
    }
    let mut over = begun.clone();
    over.stage = Stage::Finished {
        state: State::Failed,
        since: now(),
    };
    let mut waits = begun.clone();
    waits.stage = Stage::Waiting;
    let created = waits.created.as_second();
    let present = PresentTasks::from_iter([later, begun, over, waits]);
    let text = format!("{metrics}{present}");
    let labels = |state: &str| {
        format!("{{type=\"onDemandSnapshot\",state=\"{state}\",etcd=\"e\",etcd_namespace=\"n\"}}")
    };
    let since = "etcddruid_operator_task_waiting_since_timestamp_seconds";
    for line in [
        format!("etcddruid_operator_tasks_total{} 1", labels("Cancelled")),
        format!("etcddruid_operator_tasks{} 2", labels("InProgress")),
        format!("etcddruid_operator_tasks{} 1", labels("Pending")),
        format!("etcddruid_operator_tasks{} 1", labels("Failed")),
        format!(
            "etcddruid_operator_task_unresolved_failures{} 1",
            labels("Failed")
        ),
        format!(
            "{since}{} {}",
            labels("InProgress"),
            at("2026-11-24T10:20:00Z").as_second()
        ),
        format!("{since}{} {created}", labels("Pending")),
    ] {
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
    assert!(!text.contains(&format!("{since}{}", labels("Failed"))));
    assert_eq!(text.matches("# TYPE").count(), 5, "{text}");
}

/// Returns the error with which a running task ends, if it does. `waiting` is the config of a queued task, with
/// its owners.
fn interruption(running: &Value, waiting: &Value, etcd: &EtcdLookup) -> Option<String> {
    let owners = waiting["ownerReferences"].clone();
    let (mut running, mut waiting) = (object(running), object(waiting));
    waiting["metadata"]["ownerReferences"] = owners;
    running["status"] = json!({ "state": "InProgress", "startedAt": "2026-11-24T10:20:00Z" });
    waiting["metadata"]["name"] = json!("z");
    waiting["metadata"]["annotations"] = json!({
        druid_api::names::CONFIRM_RECOVERY: "true", druid_api::names::CONFIRM_RESTORE: "true",
    });
    let others = claims("e", [&parsed(&waiting)]);
    assert!(!others[0].is_running);
    let decision = decided(&parsed(&running), Some(etcd), &others, &Work::Running);
    let status = decision.status?;
    assert_eq!(
        (decision.act, status.state.as_deref()),
        (Some(Act::Release), Some("Failed"))
    );
    Some(status.last_errors?.pop()?.description)
}

#[test]
fn a_running_attempt_is_interrupted_only_for_urgent_work() {
    let defragment = json!({ "onDemandMaintenance": { "etcdDefragmentation": true } });
    let rotate = json!({ "rotateCA": {} });
    let verify = json!({ "verifyBackup": {} });
    let replace = json!({ "replaceMember": { "member": "e-0" } });
    let recover = json!({ "recoverFromQuorumLoss": {} });
    let restore = json!({ "restore": { "revision": 7 } });
    let snapshot = json!({ "onDemandSnapshot": { "type": "full" } });
    let healthy = etcd(|_| {});
    let compact = json!({ "onDemandSnapshotCompaction": {} });
    let mut awaited = snapshot.clone();
    awaited["ownerReferences"] =
        json!([{ "apiVersion": "v1", "kind": "Etcd", "name": "e", "uid": "u" }]);
    let is_full = etcd(|it| {
        it["status"]["conditions"][0]["type"] = json!("DatabaseSpaceAvailable");
        it["status"]["conditions"][0]["status"] = json!("False");
    });
    let requests = |activity, is_urgent, minutes| {
        let request = Claim {
            is_urgent,
            ..Claim::request(activity, now() - SignedDuration::from_mins(minutes))
        };
        etcd_with_grants(|it| it.set_waiting(Some(request), now()))
    };
    let reverting = requests(Activity::ScaleIn, true, 0);
    let scaling_in = requests(Activity::ScaleIn, false, 0);
    let scaling_out = requests(Activity::ScaleOut, false, 9);
    let hibernating = requests(Activity::Hibernation, false, 1);
    let late = requests(Activity::Hibernation, false, 2);
    let task = Some("interrupted for EtcdOpsTask z;");
    for (running, waiting, etcd, expected) in [
        (&defragment, &replace, &healthy, task),
        (&defragment, &recover, &healthy, task),
        (&defragment, &awaited, &healthy, None),
        (
            &defragment,
            &snapshot,
            &reverting,
            Some("for the scale-in;"),
        ),
        (&defragment, &snapshot, &scaling_in, None),
        (&defragment, &snapshot, &scaling_out, None),
        (&rotate, &replace, &healthy, task),
        (&rotate, &restore, &healthy, task),
        (&rotate, &snapshot, &healthy, None),
        (&rotate, &awaited, &healthy, task),
        (&restore, &snapshot, &hibernating, None),
        (&restore, &snapshot, &late, Some("for the hibernation;")),
        (&compact, &restore, &healthy, task),
        (&rotate, &defragment, &healthy, None),
        (&rotate, &defragment, &is_full, task),
        (&verify, &replace, &healthy, task),
        (&verify, &awaited, &healthy, task),
        (&verify, &snapshot, &healthy, None),
        (&snapshot, &replace, &healthy, None),
        (&replace, &recover, &reverting, None),
    ] {
        let found = interruption(running, waiting, etcd);
        let is_expected = match (&found, expected) {
            (Some(found), Some(expected)) => found.contains(expected),
            (found, expected) => found.is_none() && expected.is_none(),
        };
        assert!(is_expected, "{running} before {waiting}: {found:?}");
    }
}

#[test]
fn a_waiting_repair_ends_the_retries_of_maintenance_and_runs_next() {
    let mut repair = object(&json!({ "replaceMember": { "member": "e-0" } }));
    repair["metadata"]["name"] = json!("z");
    let repair = [parsed(&repair).claim(false).unwrap()];
    let started = json!({ "state": "InProgress", "startedAt": "2026-11-24T10:20:00Z" });
    let (task, found) = (maintenance(started), etcd(|_| {}));
    let work = Work::Failed {
        attempt: 1,
        at: now(),
    };
    assert_eq!(decided(&task, Some(&found), &[], &work).act, None);
    assert_eq!(
        decided(&task, Some(&found), &repair, &work).act,
        Some(Act::Release)
    );

    let older = parsed(&full());
    assert_eq!(
        decided(&older, Some(&found), &repair, &Work::None).act,
        None
    );
    assert_eq!(
        next_in_line(&task, &[older.claim(false).unwrap(), repair[0].clone()])[0],
        "z"
    );
}
