//! Tests for `etcds::image_check`.

use serde_json::{Value, json};

use super::*;
use crate::etcds::NEXT;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn pod_spec(image: &str) -> Value {
    json!({ "containers": [{ "name": "etcd", "image": image }] })
}

fn job(status: &Value) -> Job {
    let job = json!({
        "metadata": { "creationTimestamp": at(0) },
        "spec": { "template": { "spec": pod_spec("new") } },
        "status": status,
    });
    serde_json::from_value(job).unwrap()
}

fn kind(verdict: &Verdict) -> String {
    format!("{verdict:?}").split('(').next().unwrap().to_owned()
}

#[test]
fn negative_evidence_is_told_apart_from_a_check_that_could_not_be_made() {
    let exits =
        |code: i32, text: &str| json!({ "terminated": { "exitCode": code, "message": text } });
    let killed = |reason: &str| json!({ "terminated": { "exitCode": 137, "reason": reason } });
    let waits = |reason: &str| json!({ "waiting": { "reason": reason } });
    let right = "running etcd on unsupported architecture\netcd Version: 3.5.27\nGit SHA: 1";
    for (image, state, age, expected) in [
        ("new", exits(0, right), 99, "Passed"),
        ("mirror/new", exits(0, right), 1, "Rewritten"),
        ("mirror/new", waits("ErrImagePull"), 1, "Unusable"),
        (
            "mirror/new",
            exits(0, "etcd Version: 3.6.15"),
            1,
            "Unusable",
        ),
        ("new", exits(0, "etcd Version: 3.5.2"), 1, "Unusable"),
        ("new", exits(1, right), 1, "Unusable"),
        ("new", exits(255, "exec format error"), 1, "Unusable"),
        ("new", waits("ImagePullBackOff"), 99, "Unusable"),
        ("new", waits("CreateContainerError"), 1, "Unusable"),
        ("new", exits(2, "Usage of /etcd-wrapper:"), 1, "Unverified"),
        ("new", killed("OOMKilled"), 1, "NotRun"),
        ("new", killed("ContainerStatusUnknown"), 1, "Lost"),
        ("new", waits("ContainerCreating"), 59, "Running"),
        ("new", waits("ContainerCreating"), 9000, "Stalled"),
        ("new", json!({ "running": {} }), 59, "Running"),
        ("new", json!({ "running": {} }), 60, "NotRun"),
    ] {
        let status = json!({ "containerStatuses": [{ "name": "etcd", "state": state }] });
        let pod =
            serde_json::from_value(json!({ "spec": pod_spec(image), "status": status })).unwrap();
        let observed = ObservedJob {
            pod,
            ..job(&json!({})).into()
        };
        let verdict = Verdict::of(&observed, NEXT, at(age));
        assert_eq!(kind(&verdict), expected, "{image} {state}");
    }
}

fn verdict_on(spec: &Value, status: &Value) -> Verdict {
    let observed = ObservedJob {
        pod: serde_json::from_value(json!({ "spec": spec, "status": status })).unwrap(),
        ..job(&json!({})).into()
    };
    Verdict::of(&observed, NEXT, at(90))
}

/// kubelet reports `PodInitializing` instead of `ContainerCreating` in every pod with an init container.
#[test]
fn injected_init_containers_do_not_hide_a_stalled_pull() {
    let waits = json!({ "waiting": { "reason": "PodInitializing" } });
    let completed = json!({ "terminated": { "exitCode": 0 } });
    let runs = json!({ "running": {} });
    let crashes = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
    // The states of a native sidecar, whether it has passed its startup probe, and the state of a later init container.
    for (sidecar, started, init, expected) in [
        (&runs, true, &completed, "Stalled"),
        (&runs, true, &waits, "Stalled"),
        (&waits, false, &waits, "Stalled"),
        (&runs, true, &runs, "NotRun"),
        (&runs, false, &waits, "NotRun"),
        (&crashes, false, &waits, "NotRun"),
    ] {
        let mut spec = pod_spec("new");
        spec["initContainers"] =
            json!([{ "name": "proxy", "restartPolicy": "Always" }, { "name": "init" }]);
        let status = json!({
            "initContainerStatuses": [
                { "name": "proxy", "state": sidecar, "started": started },
                { "name": "init", "state": init, "started": init == &runs },
            ],
            "containerStatuses": [{ "name": "etcd", "state": waits }],
        });
        assert_eq!(kind(&verdict_on(&spec, &status)), expected, "{status}");
    }
}

#[test]
fn pod_is_replaced_if_only_the_check_got_a_pull_secret() {
    let ended = json!({ "terminated": { "exitCode": 0, "message": "etcd Version: 3.5.27" } });
    let status = json!({ "containerStatuses": [{ "name": "etcd", "state": ended }] });
    let mut spec = pod_spec("new");
    assert_eq!(
        verdict_on(&spec, &status).patchability(),
        Patchability::Ready
    );

    spec["imagePullSecrets"] = json!([{ "name": "of-the-service-account" }]);
    let verdict = verdict_on(&spec, &status);
    assert!(verdict.accepts());
    assert_eq!(
        verdict.patchability(),
        Patchability::Never(Fallback::PullSecretAdded)
    );
}

#[test]
fn a_deleted_pod_is_not_mistaken_for_a_rejected_one() {
    let judge = |status, age| kind(&Verdict::of(&job(&status).into(), NEXT, at(age)));
    assert_eq!(judge(json!({}), 15), "Running");
    assert_eq!(judge(json!({}), 16), "NotRun");
    assert_eq!(judge(json!({ "failed": 1 }), 400), "Lost");
    assert!(!Verdict::Lost.accepts());
    assert!(Verdict::Lost.needs_retry(&job(&json!({})), at(400)));
}

#[test]
fn only_a_run_of_the_images_overrides_negative_evidence() {
    let unusable = Verdict::Unusable("wrong".to_owned());
    let not_run = Verdict::NotRun("quota".to_owned());
    assert!(not_run.accepts());
    assert_eq!(not_run.after(Some(&unusable)), unusable);
    assert_eq!(Verdict::Passed.after(Some(&unusable)), Verdict::Passed);
    assert!(!unusable.is_expired(SignedDuration::MAX));
    assert_eq!(
        combine([Some(&Verdict::Passed), None, Some(&unusable)]),
        ImageCheck::Failed("wrong".to_owned())
    );
}
