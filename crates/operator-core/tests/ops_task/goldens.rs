//! Compares task statuses with those that etcd-druid v0.37.1 wrote. All fields must match, except the cause of an
//! error, which includes a remedy here.

use std::path::{Path, PathBuf};

use druid_api::{Etcd, EtcdOpsTask};
use druid_operator_core::arbiter::{Activity, Claim};
use druid_operator_core::ops_task::{
    Act, Attempt, Cluster, EtcdLookup, Kind, Progress, RETRY_BACKOFF, Task, TaskFailure,
    TaskInputs, TaskOutput, Work, decide, parse_snapshot_response,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

const SNAPSHOT: &str = r#"{"kind":"Full","snapName":"Full-1","lastRevision":7}"#;
const DELTA: &str = r#"{"kind":"Incr","snapName":"Incr-1","lastRevision":7}"#;

fn goldens() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/etcd-druid-output")
}

fn yaml(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).unwrap();
    serde_saphyr::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The outcome of an attempt.
#[derive(Clone)]
enum AttemptCase {
    Says(u16, &'static str),
    Nobody,
    /// The sidecar is unreachable, and the Etcd is no longer ready.
    Outage,
    /// The attempt is still running.
    Silence,
}

fn etcd(name: &str, ready: &str, store: bool) -> EtcdLookup {
    let mut object = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": name, "namespace": "golden" },
        "spec": { "labels": {}, "etcd": {}, "backup": {}, "replicas": 1 },
        "status": { "conditions": [{
            "type": "Ready", "status": ready, "reason": "Quorate", "message": "",
            "lastTransitionTime": "2026-11-24T10:00:00Z", "lastUpdateTime": "2026-11-24T10:00:00Z",
        }] },
    });
    if store {
        object["spec"]["backup"]["store"] = json!({ "prefix": "p", "provider": "Local" });
    }
    let object: Etcd = serde_json::from_value(object).unwrap();
    EtcdLookup::Found(Cluster::of(&object))
}

fn problem() -> TaskFailure {
    TaskFailure::Unreached("http://ops-unreachable-client.golden:8080: no such host".to_owned())
}

fn answered(attempt: &Attempt, status: u16, body: &str) -> Result<TaskOutput, TaskFailure> {
    let Kind::Snapshot(take) = attempt.operation.kind else {
        panic!("{attempt:?}");
    };
    parse_snapshot_response(take, status, body.as_bytes())
}

/// Runs the decision until the task finishes or waits indefinitely.
fn play(object: &mut Value, mut cluster: EtcdLookup, others: &[Claim], meets: &[AttemptCase]) {
    let mut now: Timestamp = "2026-11-24T10:20:30.5Z".parse().unwrap();
    let mut meets = meets.iter();
    let (mut work, mut asked) = (Work::None, false);
    object["metadata"]["uid"] = json!("UID");
    object["metadata"]["creationTimestamp"] = json!("2026-11-24T10:20:00Z");
    for _ in 0..40 {
        let read: EtcdOpsTask = serde_json::from_value(object.clone()).unwrap();
        let task = Task::of(&read);
        let seen = TaskInputs {
            task: &task,
            etcd: asked.then_some(&cluster),
            others,
            work: &work,
            progress: &Progress::default(),
            wound_up: true,
        };
        let decision = decide(&seen, &RETRY_BACKOFF, now);
        let (status, act, requeue_at) = (decision.status, decision.act, decision.requeue_at);
        asked = false;
        if let Some(status) = status {
            object["status"] = serde_json::to_value(status).unwrap();
        }
        let acted = act.is_some();
        match act {
            Some(Act::WindUp) => panic!("there is nothing to take back"),
            Some(Act::FetchEtcd) => asked = true,
            Some(Act::AddFinalizer) => {
                object["metadata"]["finalizers"] = json!(["druid.gardener.cloud/etcd-ops-task"]);
            }
            Some(Act::Start(attempt)) => {
                let result = match meets.next().unwrap() {
                    AttemptCase::Says(status, body) => answered(&attempt, *status, body),
                    AttemptCase::Nobody => Err(problem()),
                    AttemptCase::Outage => {
                        cluster = etcd("any", "False", true);
                        Err(problem())
                    }
                    AttemptCase::Silence => return,
                };
                work = Work::Completed {
                    attempt: attempt.number,
                    result,
                };
            }
            Some(Act::MarkRecorded) => {
                let Work::Completed { attempt, .. } = work else {
                    panic!("nothing was answered");
                };
                work = Work::Failed { attempt, at: now };
            }
            Some(Act::Release) => work = Work::None,
            // etcd-druid keeps the finalizer of a finished task, so the comparison ends here.
            Some(Act::RemoveFinalizer) => return,
            Some(Act::Delete) => panic!("the task has not expired"),
            None if task
                .state()
                .is_some_and(druid_operator_core::ops_task::State::is_end)
                || requeue_at.is_none() =>
            {
                return;
            }
            None => {}
        }
        if !acted || requeue_at.is_some() {
            now = requeue_at.unwrap();
            if !others.is_empty() {
                return;
            }
        }
    }
    panic!("it does not end: {object}");
}

/// Removes volatile fields and error causes, after checking that the causes are present.
fn masked(mut status: Value) -> Value {
    for field in ["lastTransitionTime", "startedAt"] {
        if status[field].is_string() {
            status[field] = json!("TIME");
        }
    }
    status["lastOperation"]["lastUpdateTime"] = json!("TIME");
    for error in status["lastErrors"].as_array_mut().into_iter().flatten() {
        error["observedAt"] = json!("TIME");
        let text = error["description"].as_str().unwrap().to_owned();
        let (head, cause) = text.split_once(", cause: ").unwrap();
        assert!(!cause.is_empty());
        error["description"] = json!(head);
    }
    status
}

fn missing() -> EtcdLookup {
    EtcdLookup::Missing {
        namespace: "golden".to_owned(),
        name: "absent".to_owned(),
    }
}

/// Runs the task of a file under `specs-ops`, and compares it with the recorded object.
fn is_as(spec: &str, stored: &str, cluster: EtcdLookup, meets: &[AttemptCase]) {
    let mut object = yaml(&goldens().join("specs-ops").join(spec));
    // The CRD sets these defaults.
    object["spec"]["ttlSecondsAfterFinished"] = json!(3600);
    play(&mut object, cluster, &[], meets);
    let golden = yaml(&goldens().join(stored));
    let mut status = masked(object["status"].clone());
    // etcd-druid does not have these two fields.
    let more = status.as_object_mut().unwrap();
    let succeeded =
        golden["status"]["lastOperation"]["description"] == "Snapshot created successfully";
    let result = more.remove("result");
    let named = if golden["spec"]["config"]["onDemandSnapshot"]["type"] == "full" {
        "Full-1"
    } else {
        "Incr-1"
    };
    let expected = json!({ "snapshot": { "name": named, "revision": 7 } });
    assert_eq!(result, succeeded.then_some(expected), "{stored}");
    let conditions = more.remove("conditions").unwrap_or_default();
    let expected = match golden["status"]["state"].as_str().unwrap() {
        "Succeeded" => None,
        "Failed" | "Rejected" => Some("Stalled"),
        _ => Some("Reconciling"),
    };
    assert_eq!(conditions[0]["type"].as_str(), expected, "{stored}");
    let failed = more.remove("failedAttempts");
    let several = meets
        .iter()
        .filter(|it| matches!(it, AttemptCase::Nobody | AttemptCase::Outage));
    let failures =
        several.count() + usize::from(golden["status"]["state"] == "Failed" && meets.len() == 1);
    assert_eq!(failed, (failures > 0).then(|| json!(failures)), "{stored}");
    assert_eq!(status, masked(golden["status"].clone()), "{stored}");
    let finalizers = &golden["metadata"]["finalizers"];
    assert_eq!(&object["metadata"]["finalizers"], finalizers, "{stored}");
}

#[test]
fn every_status_matches_etcd_druid() {
    let absent = missing();
    let (unready, bare) = (etcd("a", "False", true), etcd("a", "True", false));
    let ready = || etcd("a", "True", true);
    for gate in ["gate-off-ops", "gate-on-ops"] {
        for (spec, name, cluster) in [
            ("01-ops-etcd-not-ready", "ops-etcd-not-ready", &unready),
            ("02-ops-etcd-missing", "ops-etcd-missing", &absent),
            ("03-ops-backup-disabled", "ops-backup-disabled", &bare),
            ("04-ops-short-ttl", "ops-short-ttl", &absent),
        ] {
            let stored = format!("{gate}/{spec}/EtcdOpsTask-{name}.yaml");
            is_as(&format!("{spec}.yaml"), &stored, cluster.clone(), &[]);
        }
    }
    let outage = [AttemptCase::Nobody, AttemptCase::Outage];
    for (spec, file, meets) in [
        (
            "05-ops-full-ok",
            "ops-full-ok",
            &[AttemptCase::Says(200, SNAPSHOT)][..],
        ),
        (
            "06-ops-delta-null",
            "ops-delta-null",
            &[AttemptCase::Says(200, "null")],
        ),
        (
            "07-ops-full-http-500",
            "ops-full-http-500",
            &[AttemptCase::Says(500, "")],
        ),
        ("08-ops-unreachable", "ops-unreachable", &outage),
        (
            "09-ops-slow-running",
            "ops-slow-running.in-progress",
            &[AttemptCase::Silence],
        ),
        (
            "11-ops-delta-ok",
            "ops-delta-ok",
            &[AttemptCase::Says(200, DELTA)],
        ),
    ] {
        let stored = format!("gate-on-ops/{spec}/EtcdOpsTask-{file}.yaml");
        is_as(&format!("{spec}.yaml"), &stored, ready(), meets);
    }
    let last = r#"{"kind":"Full","snapName":"Full-1","lastRevision":7,"isFinal":true}"#;
    let stored = "gate-on-ops/09-ops-slow-running/EtcdOpsTask-ops-slow-running.yaml";
    is_as(
        "09-ops-slow-running.yaml",
        stored,
        ready(),
        &[AttemptCase::Says(200, last)],
    );
}

#[test]
fn a_task_whose_etcd_is_busy_waits_where_etcd_druid_rejects_it() {
    let mut object = yaml(&goldens().join("specs-ops/10-ops-duplicate.yaml"));
    let before = Claim {
        task: Some("ops-slow-running".to_owned()),
        is_running: true,
        ..Claim::request(Activity::Snapshot, "2026-11-24T10:19:00Z".parse().unwrap())
    };
    play(&mut object, etcd("ops-slow", "True", true), &[before], &[]);
    let golden = goldens().join("gate-on-ops/10-ops-duplicate/EtcdOpsTask-ops-duplicate.yaml");
    assert_eq!(yaml(&golden)["status"]["state"], "Rejected");
    assert_eq!(object["status"]["state"], "Pending");
    assert_eq!(
        object["status"]["lastOperation"]["description"],
        "Waiting for EtcdOpsTask ops-slow-running, which is in progress"
    );
    assert_eq!(object["status"].get("lastErrors"), None);
}

/// Tasks that etcd-druid left behind are resumed from their current state.
#[test]
fn tasks_started_by_etcd_druid_are_resumed() {
    let path = "gate-on-ops/09-ops-slow-running/EtcdOpsTask-ops-slow-running.in-progress.yaml";
    let mut object = yaml(&goldens().join(path));
    let began: Timestamp = "2026-11-24T10:20:00Z".parse().unwrap();
    object["status"]["startedAt"] = json!(began.to_string());
    let read: EtcdOpsTask = serde_json::from_value(object).unwrap();
    let task = Task::of(&read);
    let cluster = etcd("ops-slow", "True", true);
    let seen = TaskInputs {
        task: &task,
        etcd: Some(&cluster),
        others: &[],
        work: &Work::None,
        progress: &Progress::default(),
        wound_up: true,
    };
    let now = began + SignedDuration::from_secs(30);
    let decision = decide(&seen, &RETRY_BACKOFF, now);
    let Some(Act::Start(attempt)) = decision.act else {
        panic!("{decision:?}");
    };
    assert_eq!(attempt.number, 1);
    assert_eq!(attempt.deadline, began + SignedDuration::from_secs(900));

    let over = "gate-on-ops/05-ops-full-ok/EtcdOpsTask-ops-full-ok.yaml";
    let mut object = yaml(&goldens().join(over));
    object["status"]["lastTransitionTime"] = json!(began.to_string());
    object["metadata"]["finalizers"] = json!([]);
    let read: EtcdOpsTask = serde_json::from_value(object).unwrap();
    let task = Task::of(&read);
    let seen = TaskInputs {
        task: &task,
        ..seen
    };
    let at = |seconds| {
        let now = began + SignedDuration::from_secs(seconds);
        decide(&seen, &RETRY_BACKOFF, now)
    };
    assert_eq!(at(3599).act, None);
    assert_eq!(
        at(3599).requeue_at,
        Some(began + SignedDuration::from_secs(3600))
    );
    assert_eq!(at(3600).act, Some(Act::Delete));
}
