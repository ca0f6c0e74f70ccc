//! Tests of the copy task decision.

use druid_api::names::{ACCEPT_LOSS, FINALIZER};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::EnvVar;
use serde_json::{Value, json};

use super::*;
use crate::render::{HostPaths, Images, accepts_loss, copy_job};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

fn store(provider: &str, secret: Option<&str>) -> Value {
    let mut store = json!({ "container": "bucket", "prefix": "p", "provider": provider });
    if let Some(name) = secret {
        store["secretRef"] = json!({ "name": name });
    }
    store
}

fn task(source: &Value, target: &Value, status: &Value) -> EtcdCopyBackupsTask {
    serde_json::from_value(json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
        "metadata": { "name": "copy", "namespace": "n", "uid": "t", "generation": 3,
            "finalizers": ["other", FINALIZER] },
        "spec": { "sourceStore": source, "targetStore": target },
        "status": status,
    }))
    .unwrap()
}

fn images() -> Images {
    let [etcd, backup_restore, init] = ["e", "b", "i"].map(str::to_owned);
    Images {
        etcd,
        backup_restore,
        init,
    }
}

fn local(status: &Value) -> EtcdCopyBackupsTask {
    let store = store("Local", None);
    task(&store, &store, status)
}

/// Returns the decided status, Event reason and action.
fn decided(
    task: &EtcdCopyBackupsTask,
    secrets: &[&str],
    job: &JobState,
) -> (Value, Option<&'static str>, String) {
    let wanted = CopySpec::parse(task);
    let secrets = secrets.iter().map(|it| (*it).to_owned()).collect();
    let seen = CopyTaskInputs {
        task,
        wanted: &wanted,
        secrets: &secrets,
        job,
    };
    let decision = decide(&seen, at(0));
    let act = decision.act.map_or_else(String::new, |act| match act {
        Act::CreateJob(spec) => format!("CreateJob {}", spec.job()),
        Act::AddFinalizer | Act::RemoveFinalizer | Act::DeleteJob(_) | Act::Retry => {
            format!("{act:?}")
        }
    });
    let status = serde_json::to_value(decision.status).unwrap();
    (status, decision.notice.map(|it| it.reason), act)
}

fn runs() -> JobState {
    JobState::Running {
        blocker: None,
        uid: "j".to_owned(),
    }
}

fn over(complete: bool) -> JobState {
    JobState::Ended {
        is_active: false,
        uid: "j".to_owned(),
        how: JobOutcome {
            complete,
            reason: "R".to_owned(),
            message: "m".to_owned(),
            at: None,
        },
    }
}

fn condition(kind: &str, second: i64) -> Value {
    let at = at(second).to_string();
    json!({ "type": kind, "status": "True", "reason": "R", "message": "m",
        "lastTransitionTime": at, "lastUpdateTime": at })
}

/// Returns the status of a copy that has not ended.
fn seen() -> Value {
    let mut reconciling = condition("Reconciling", 0);
    reconciling["reason"] = json!("InProgress");
    reconciling["message"] = json!("The copy has not ended");
    json!({ "observedGeneration": 3, "conditions": [reconciling] })
}

/// Returns the status of a copy that has ended at this second.
fn ended(kind: &str, second: i64) -> Value {
    let mut conditions = vec![condition(kind, second)];
    if kind == "Failed" {
        let mut stalled = condition("Stalled", second);
        stalled["reason"] = json!("Failed");
        conditions.push(stalled);
    }
    json!({ "observedGeneration": 3, "conditions": conditions })
}

#[test]
fn adds_finalizer_creates_job_and_mirrors_its_status() {
    let mut fresh = local(&Value::Null);
    fresh.metadata.finalizers = Some(vec!["other".to_owned()]);
    let marked = (Value::Null, None, "AddFinalizer".to_owned());
    assert_eq!(decided(&fresh, &[], &JobState::None), marked);
    let begun = decided(&local(&Value::Null), &[], &JobState::None);
    assert_eq!(begun, (seen(), None, "CreateJob copy-worker".to_owned()));
    let nothing = (Value::Null, None, String::new());
    assert_eq!(decided(&local(&seen()), &[], &runs()), nothing);
    for (complete, kind) in [(true, "Succeeded"), (false, "Failed")] {
        let decision = decided(&local(&seen()), &[], &over(complete));
        assert_eq!(decision, (ended(kind, 0), Some(kind), String::new()));
        // The result is reported once, and its timestamps do not change.
        let reported = ended(kind, -9);
        assert_eq!(decided(&local(&reported), &[], &over(complete)), nothing);
    }
}

#[test]
fn only_a_failed_task_recreates_its_deleted_job() {
    let done = json!({ "observedGeneration": 3, "conditions": [condition("Succeeded", -9)] });
    let nothing = (Value::Null, None, String::new());
    for job in [JobState::None, JobState::Foreign, JobState::Deleting] {
        assert_eq!(decided(&local(&done), &[], &job), nothing);
    }
    // The status belongs to a different generation.
    let older = json!({ "observedGeneration": 2, "conditions": [condition("Succeeded", -9)] });
    let (_, _, act) = decided(&local(&older), &[], &JobState::None);
    assert_eq!(act, "CreateJob copy-worker");
    let failed = ended("Failed", -9);
    let again = (Value::Null, None, "CreateJob copy-worker".to_owned());
    assert_eq!(decided(&local(&failed), &[], &JobState::None), again);
    let (status, _, _) = decided(&local(&failed), &[], &runs());
    assert_eq!(status, seen());
}

#[test]
fn the_error_of_the_last_attempt_outlives_the_pod() {
    let task = local(&seen());
    let wanted = CopySpec::parse(&task).unwrap();
    let exit =
        json!({ "exitCode": 1, "message": "listing\ndruid copy: the source has no snapshots\n" });
    let container = json!({ "name": COPY_CONTAINER, "lastState": { "terminated": exit } });
    let crash_looping = ObservedJob {
        job: copy_job(&wanted, &images(), &[], &HostPaths::default()).unwrap(),
        pod: serde_json::from_value(json!({ "status": { "containerStatuses": [container] } }))
            .unwrap(),
        blocker: None,
    };
    let expected = "the last attempt failed: druid copy: the source has no snapshots";

    let (running, event, _) = decided(&task, &[], &JobState::of(&crash_looping, "t", false));
    assert_eq!(
        (&running["lastError"], event),
        (&json!(expected), Some("AttemptFailed"))
    );

    let (failed, _, _) = decided(&local(&running), &[], &over(false));
    assert_eq!(failed["lastError"], expected);
    let (succeeded, _, _) = decided(&local(&running), &[], &over(true));
    assert_eq!(succeeded["lastError"], Value::Null);
}

#[test]
fn job_is_recreated_once_data_loss_is_accepted() {
    let mut task = local(&seen());
    let job = |task: &EtcdCopyBackupsTask, ended: Option<&str>| {
        let wanted = CopySpec::parse(task).unwrap();
        let mut job = copy_job(&wanted, &images(), &[], &HostPaths::default()).unwrap();
        job.metadata.uid = Some("j".to_owned());
        let conditions = ended.map(|it| json!([{ "type": it, "status": "True" }]));
        job.status = serde_json::from_value(json!({ "conditions": conditions })).unwrap();
        job
    };
    let of = |task: &EtcdCopyBackupsTask, job: &Job| {
        let seen = JobState::of(&job.clone().into(), "t", accepts_loss(&task.metadata));
        decided(task, &[], &seen).2
    };
    let (refused, running, done) = (
        job(&task, Some("Failed")),
        job(&task, None),
        job(&task, Some("Complete")),
    );
    assert_eq!(of(&task, &refused), "");
    for no in ["false", "yes", ""] {
        task.metadata.annotations = Some([(ACCEPT_LOSS.to_owned(), no.to_owned())].into());
        assert_eq!(of(&task, &refused), "");
    }
    task.metadata.annotations = Some([(ACCEPT_LOSS.to_owned(), "true".to_owned())].into());
    assert_eq!(of(&task, &refused), "DeleteJob(\"j\")");
    assert_eq!(of(&task, &running), "DeleteJob(\"j\")");
    assert_eq!(of(&task, &done), "");
    for ended in [None, Some("Failed")] {
        assert_eq!(of(&task, &job(&task, ended)), "");
    }
}

#[test]
fn the_task_sets_the_placement_and_resources_of_its_pod() {
    let resources = json!({ "requests": { "cpu": "10m" } });
    let tolerations = json!([{ "key": "pool", "operator": "Exists" }]);
    let mut task = json!(local(&Value::Null));
    task["spec"]["podAnnotations"] = json!({ "sidecar.istio.io/inject": "false" });
    task["spec"]["nodeSelector"] = json!({ "pool": "etcd" });
    task["spec"]["tolerations"] = tolerations.clone();
    task["spec"]["resources"] = resources.clone();

    let spec = CopySpec::parse(&serde_json::from_value(task).unwrap()).unwrap();
    let job = json!(copy_job(&spec, &images(), &[], &HostPaths::default()).unwrap());

    let pod = &job["spec"]["template"];
    assert_eq!(
        pod["metadata"]["annotations"]["sidecar.istio.io/inject"],
        "false"
    );
    assert_eq!(pod["spec"]["nodeSelector"]["pool"], "etcd");
    assert_eq!(pod["spec"]["tolerations"], tolerations);
    assert_eq!(pod["spec"]["containers"][0]["resources"], resources);
    assert_eq!(pod["spec"]["initContainers"][0]["resources"], resources);
}

#[test]
fn missing_secret_is_reported_until_it_exists() {
    for provider in ["S3", "ABS", "GCS", "Swift", "OSS", "OCS", "Local"] {
        let (source, target) = (store(provider, Some("from")), store(provider, Some("to")));
        let both = |status: &Value| task(&source, &target, status);
        let (status, reported, act) = decided(&both(&Value::Null), &["from"], &JobState::None);
        assert_eq!((reported, act.as_str()), (Some("NotStarted"), "Retry"));
        let error = status["lastError"].as_str().unwrap();
        let named = "Secret `to`, referenced by spec.targetStore.secretRef.name, does not exist";
        assert!(error.contains(named), "{provider}: {error}");
        assert!(!error.contains("`from`"), "{error}");
        let again = (Value::Null, None, "Retry".to_owned());
        assert_eq!(decided(&both(&status), &["from"], &JobState::None), again);
        let there = decided(&both(&status), &["from", "to"], &JobState::None);
        assert_eq!(there.2, "CreateJob copy-worker");
        assert_eq!(decided(&both(&status), &[], &runs()).0, seen());
    }
}

#[test]
fn invalid_spec_is_reported_without_retry() {
    let good = store("Local", None);
    let mut bare = good.clone();
    bare.as_object_mut().unwrap().remove("container");
    for (source, part) in [
        (store("Sieve", None), r#"unknown storage provider "Sieve""#),
        (
            store("Swift", None),
            "spec.sourceStore.secretRef.name is not set",
        ),
        (bare, "spec.sourceStore.container is missing"),
    ] {
        let (status, reported, act) =
            decided(&task(&source, &good, &Value::Null), &[], &JobState::None);
        assert_eq!((reported, act.as_str()), (Some("NotStarted"), ""));
        let error = status["lastError"].as_str().unwrap();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn ecs_stores_must_share_one_secret() {
    let names = ["ECS_ENDPOINT", "ECS_ACCESS_KEY_ID", "ECS_SECRET_ACCESS_KEY"];
    let credentials = |source: &Value, target: &Value| {
        let wanted = CopySpec::parse(&task(source, target, &Value::Null)).unwrap();
        let job = copy_job(&wanted, &images(), &[], &HostPaths::default()).unwrap();
        let pod = job.spec.unwrap().template.spec.unwrap();
        let env = pod.containers[0].env.clone().unwrap();
        let of = |it: &EnvVar| Some(it.value_from.clone()?.secret_key_ref?.name);
        let all = env.iter().filter_map(|it| Some((it.name.clone(), of(it)?)));
        all.collect::<Vec<_>>()
    };
    let (ecs, s3) = (store("ECS", Some("e")), store("S3", Some("s")));
    let expected = names.map(|it| (it.to_owned(), "e".to_owned()));
    for (source, target) in [(&ecs, &s3), (&s3, &ecs), (&ecs, &ecs)] {
        assert_eq!(credentials(source, target), expected);
    }
    assert_eq!(credentials(&s3, &s3), []);

    let two = task(&ecs, &store("ECS", Some("f")), &Value::Null);
    let (status, reported, act) = decided(&two, &["e", "f"], &JobState::None);
    assert_eq!((reported, act.as_str()), (Some("NotStarted"), ""));
    let error = status["lastError"].as_str().unwrap();
    assert!(error.contains("reference different Secrets"), "{error}");
}

#[test]
fn foreign_job_is_reported_and_kept() {
    let (status, reported, act) = decided(&local(&Value::Null), &[], &JobState::Foreign);
    assert_eq!((reported, act.as_str()), (Some("NotStarted"), "Retry"));
    let error = status["lastError"].as_str().unwrap();
    assert!(
        error.starts_with("Job copy-worker already exists"),
        "{error}"
    );
    let task = local(&Value::Null);
    let no = refused(&task, "no room (403)".to_owned(), at(0));
    assert_eq!(no.act, Some(Act::Retry));
    let error = no.status.unwrap().last_error.unwrap();
    assert_eq!(error, "cannot create the copy Job: no room (403)");
}

#[test]
fn refusal_stays_in_the_status_while_the_creation_is_retried() {
    let refusal = refused(&local(&Value::Null), "no room (403)".to_owned(), at(0));
    let task = local(&json!(refusal.status));

    let retry = (Value::Null, None, "CreateJob copy-worker".to_owned());
    assert_eq!(decided(&task, &[], &JobState::None), retry);
    assert_eq!(decided(&task, &[], &runs()).0, seen());
}

#[test]
fn finalizer_is_removed_after_the_job() {
    let mut gone = local(&seen());
    gone.metadata.deletion_timestamp = serde_json::from_value(json!("2026-11-24T10:00:00Z")).ok();
    for (job, act) in [
        (runs(), "DeleteJob(\"j\")"),
        (over(true), "DeleteJob(\"j\")"),
        (JobState::Deleting, ""),
        (JobState::None, "RemoveFinalizer"),
        (JobState::Foreign, "RemoveFinalizer"),
    ] {
        assert_eq!(
            decided(&gone, &[], &job),
            (Value::Null, None, act.to_owned())
        );
    }
    gone.metadata.finalizers = Some(vec!["other".to_owned()]);
    let nothing = (Value::Null, None, String::new());
    assert_eq!(decided(&gone, &[], &JobState::None), nothing);
}

#[test]
fn job_is_classified_by_owner_and_status() {
    let job = |owner: &str, status: Value| -> Job {
        let owner =
            json!({ "apiVersion": "v", "kind": "EtcdCopyBackupsTask", "name": "t", "uid": owner });
        serde_json::from_value(json!({
            "metadata": { "uid": "j", "ownerReferences": [owner] }, "status": status,
        }))
        .unwrap()
    };
    let ended = |kind: &str| json!({ "conditions": [{ "type": kind, "status": "True", "reason": "R", "message": "m" }] });
    assert_eq!(
        JobState::of(&job("x", ended("Complete")).into(), "t", false),
        JobState::Foreign
    );
    assert_eq!(
        JobState::of(&job("t", json!({})).into(), "t", false),
        runs()
    );
    assert_eq!(
        JobState::of(&job("t", ended("FailureTarget")).into(), "t", false),
        runs()
    );
    assert_eq!(
        JobState::of(&job("t", ended("Complete")).into(), "t", false),
        over(true)
    );
    assert_eq!(
        JobState::of(&job("t", ended("Failed")).into(), "t", false),
        over(false)
    );
    let mut leaves = job("t", json!({}));
    leaves.metadata.deletion_timestamp = serde_json::from_value(json!("2026-11-24T10:00:00Z")).ok();
    assert_eq!(JobState::of(&leaves.into(), "t", false), JobState::Deleting);
}
