//! Tests of the lifecycle of compaction Jobs.

use druid_api::{Etcd, EtcdOpsTask};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};

use super::namespace::{TestNamespace, a_while, condition};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn backlog_starts_a_job_and_its_result_is_reported() {
    let ns = TestNamespace::new("jobs").await;
    let etcd = ns.etcd("main", 1, 99).await;
    let _operator = ns.operator();
    a_while().await;
    assert_eq!(ns.read::<Job>("main-compactor").await, Value::Null);
    ns.snapshot("main", "delta", 1100).await;
    let first = ns.job("main", &Value::Null).await;
    let owner = &first["metadata"]["ownerReferences"][0];
    assert_eq!(
        (&owner["kind"], &owner["uid"]),
        (&json!("Etcd"), &etcd["metadata"]["uid"])
    );
    assert_eq!(first["spec"]["activeDeadlineSeconds"], 3000);
    let container = &first["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], "i/backup-restore:live");
    let wait = json!("--metrics-scrape-wait-duration=7s");
    assert!(container["args"].as_array().unwrap().contains(&wait));
    ns.pod("main", &first, 1).await;
    ns.end(&first, false, "BackoffLimitExceeded").await;
    let concluded = ns.await_condition("main", "ProcessFailure").await;
    assert_eq!(concluded["status"], "False");
    let message = "Compaction job jobs/main-compactor completed with state BackoffLimitExceeded, \
                   Compaction will be retried";
    assert_eq!(concluded["message"], message);
    ns.gone(&first).await;
    // The Job is retried.
    let second = ns.job("main", &first).await;
    ns.end(&second, true, "CompletionsReached").await;
    let concluded = ns.await_condition("main", "None").await;
    assert_eq!(concluded["status"], "True");
    // The other conditions are preserved.
    let all = ns.read::<Etcd>("main").await["status"]["conditions"].clone();
    assert_eq!(all[1]["type"], "Ready", "{all}");
    ns.snapshot("main", "full", 1100).await;
    ns.gone(&second).await;
    a_while().await;
    assert_eq!(ns.fixture.requests("create", "/jobs"), 2);
    let events = ns
        .fixture
        .await_event("main", "SnapshotCompactionSucceeded")
        .await;
    let normal = |reason: &str| ("Normal".to_owned(), reason.to_owned());
    let warning = ("Warning".to_owned(), "SnapshotCompactionFailed".to_owned());
    // The second start is aggregated into the same Event.
    assert_eq!(
        events,
        [
            normal("SnapshotCompactionStarted"),
            warning,
            normal("SnapshotCompactionSucceeded"),
        ]
    );
    let text = ns.counts.to_string();
    for line in [
        "etcddruid_compaction_jobs_total{succeeded=\"true\",failureReason=\"none\",etcd_namespace=\"jobs\",etcd=\"main\"} 1",
        "etcddruid_compaction_jobs_total{succeeded=\"false\",failureReason=\"processFailure\",etcd_namespace=\"jobs\",etcd=\"main\"} 1",
        "etcddruid_compaction_jobs_current{etcd_namespace=\"jobs\",etcd=\"main\"} 0",
        "etcddruid_compaction_num_delta_events{etcd_namespace=\"jobs\",etcd=\"main\"} 0",
    ] {
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn new_leader_reports_the_existing_job() {
    let ns = TestNamespace::new("takeover").await;
    ns.etcd("main", 1, 100).await;
    let operator = ns.operator();
    let job = ns.job("main", &Value::Null).await;
    drop(operator);
    ns.snapshot("main", "delta", 1200).await;
    let operator = ns.operator();
    a_while().await;
    assert_eq!(ns.fixture.requests("create", "/jobs"), 1);
    assert!(
        ns.counts
            .to_string()
            .contains("jobs_current{etcd_namespace=\"takeover\",etcd=\"main\"} 1")
    );
    drop(operator);
    ns.end(&job, true, "CompletionsReached").await;
    let _operator = ns.operator();
    ns.await_condition("main", "None").await;
    ns.gone(&job).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn waits_for_tasks_and_upgrades() {
    let ns = TestNamespace::new("busy").await;
    ns.etcd("rolls", 1, 100).await;
    ns.etcd("works", 1, 100).await;
    ns.fixture.start_update("rolls").await;
    ns.fixture
        .snapshot("task", "works", json!({ "type": "full" }))
        .await;
    let state =
        |state: &str| json!({ "state": state, "lastTransitionTime": "2026-11-24T10:00:00Z" });
    ns.patch_status::<EtcdOpsTask>("task", state("InProgress"))
        .await;
    let _operator = ns.operator();
    a_while().await;
    assert_eq!(ns.fixture.requests("create", "/jobs"), 0);
    ns.fixture
        .api::<ConfigMap>()
        .delete("rolls-druid-state", &<_>::default())
        .await
        .unwrap();
    ns.patch_status::<EtcdOpsTask>("task", state("Succeeded"))
        .await;
    ns.job("rolls", &Value::Null).await;
    ns.job("works", &Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn foreign_job_is_kept() {
    let ns = TestNamespace::new("foreign-job").await;
    ns.etcd("main", 1, 100).await;
    ns.job_with("main", json!({})).await;
    let _operator = ns.operator();
    a_while().await;
    let job = ns.read::<Job>("main-compactor").await;
    assert_eq!(job["metadata"]["deletionTimestamp"], Value::Null);
    assert_eq!(
        ns.fixture.requests("create", "/jobs"),
        1,
        "that of the test"
    );
    assert_eq!(condition(&ns.read::<Etcd>("main").await), Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn task_job_is_awaited_then_deleted() {
    let ns = TestNamespace::new("ofatask").await;
    ns.etcd("main", 1, 100).await;
    ns.fixture
        .snapshot("task", "main", json!({ "type": "full" }))
        .await;
    let done = json!({ "state": "Succeeded", "lastTransitionTime": "2026-11-24T10:00:00Z" });
    ns.patch_status::<EtcdOpsTask>("task", done).await;
    let uid = &ns.read::<EtcdOpsTask>("task").await["metadata"]["uid"];
    let metadata = json!({
        "labels": {
            "app.kubernetes.io/managed-by": "etcd-druid",
            "app.kubernetes.io/part-of": "main",
            "app.kubernetes.io/component": "etcd-snapshot-compaction-job",
        },
        "ownerReferences": [{
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
            "name": "task", "uid": uid,
        }],
    });
    ns.job_with("main", metadata).await;
    let job = ns.read::<Job>("main-compactor").await;
    let _operator = ns.operator();
    a_while().await;
    let kept = ns.read::<Job>("main-compactor").await;
    assert_eq!(kept["metadata"]["deletionTimestamp"], Value::Null);
    ns.end(&job, true, "CompletionsReached").await;
    ns.gone(&job).await;
    let own = ns.job("main", &job).await;
    assert_eq!(own["metadata"]["ownerReferences"][0]["kind"], "Etcd");
    assert_eq!(condition(&ns.read::<Etcd>("main").await), Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn job_creation_failure_is_reported_and_unneeded_job_is_deleted() {
    let ns = TestNamespace::new("unmade").await;
    let store = json!({ "store": { "prefix": "p", "provider": "Local", "container": "bucket",
        "secretRef": { "name": "gone" } } });
    ns.etcd_with("main", 1, store, 100).await;
    let _operator = ns.operator();
    let concluded = ns.await_condition("main", "JobNotMade").await;
    let message = concluded["message"].as_str().unwrap();
    assert!(message.contains("gone"), "{message}");
    assert_eq!(ns.fixture.requests("create", "/jobs"), 0);
    // The Secret is not needed any more.
    let plain = json!({ "spec": { "backup": { "store": { "secretRef": null } } } });
    ns.patch::<Etcd>("main", plain).await;
    let job = ns.job("main", &Value::Null).await;
    let none = json!({ "spec": { "backup": { "store": null } } });
    ns.patch::<Etcd>("main", none).await;
    ns.snapshot("main", "delta", 1101).await;
    ns.gone(&job).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_denied_pod_is_reported_and_an_injected_proxy_is_not_awaited() {
    let ns = TestNamespace::new("meshed-job").await;
    ns.etcd("main", 1, 100).await;
    let _operator = ns.operator();
    let job = ns.job("main", &Value::Null).await;

    ns.deny_pod(&job).await;
    // A new snapshot triggers a reconcile, so the test waits for only one poll.
    ns.snapshot("main", "delta", 1101).await;
    let denied = ns.await_condition("main", "PodDenied").await;
    assert!(denied.to_string().contains("exceeded quota"), "{denied}");
    a_while().await;
    assert_eq!(condition(&ns.read::<Etcd>("main").await), denied);

    ns.succeed_beside_proxy(&job).await;
    assert_eq!(ns.await_condition("main", "None").await["status"], "True");
    ns.gone(&job).await;
}
