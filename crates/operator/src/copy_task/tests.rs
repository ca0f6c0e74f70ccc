//! Tests of the copy task controller against a real API server. Only the node tests run a real Job.

use druid_api::EtcdCopyBackupsTask;
use druid_operator_core::render::Images;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Secret;
use kube::api::DeleteParams;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::{Settings, run};
use crate::compaction::tests::namespace::{TestNamespace, a_while};
use crate::store::Namespaces;

/// Dropping this aborts the controller, which simulates an operator crash.
struct Operator(JoinHandle<()>);

impl Drop for Operator {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn operator(ns: &TestNamespace) -> Operator {
    let settings = Settings {
        workers: std::num::NonZeroU32::MIN,
        image_pull_secrets: Vec::new(),
        images: Images {
            etcd: "i/etcd".to_owned(),
            backup_restore: "i/backup-restore".to_owned(),
            init: "i/init".to_owned(),
        },
        namespaces: Namespaces(vec![ns.fixture.namespace.clone()]),
        host_paths: <_>::default(),
        instance: Some("test".to_owned()),
    };
    let client = ns.fixture.client.clone();
    Operator(tokio::spawn(run(client, settings, std::future::pending())))
}

async fn create(ns: &TestNamespace, name: &str, provider: &str, secret: Option<&str>) -> Value {
    let store = |bucket: &str| {
        let mut store = json!({ "container": bucket, "prefix": "p", "provider": provider });
        if let Some(secret) = secret {
            store["secretRef"] = json!({ "name": secret });
        }
        store
    };
    let created = ns
        .create::<EtcdCopyBackupsTask>(json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
            "metadata": { "name": name },
            "spec": { "sourceStore": store("from"), "targetStore": store("into") },
        }))
        .await;
    serde_json::to_value(created).unwrap()
}

async fn when(ns: &TestNamespace, name: &str, so: impl Fn(&Value) -> bool) -> Value {
    ns.when::<EtcdCopyBackupsTask>(name, so).await
}

async fn worker(ns: &TestNamespace, task: &str) -> Value {
    let name = format!("{task}-worker");
    ns.when::<Job>(&name, |it| !it.is_null()).await
}

fn says(task: &Value, kind: &str) -> bool {
    let condition = &task["status"]["conditions"][0];
    condition["type"] == kind && condition["status"] == "True"
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn task_creates_one_job_and_is_deleted_after_it() {
    let ns = TestNamespace::new("copies").await;
    let _operator = operator(&ns);
    let task = create(&ns, "copy", "Local", None).await;
    let job = worker(&ns, "copy").await;
    let owner = &job["metadata"]["ownerReferences"][0];
    assert_eq!(owner["uid"], task["metadata"]["uid"]);
    let container = &job["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], "i/backup-restore");
    let task = when(&ns, "copy", |it| it["status"]["observedGeneration"] == 1).await;
    let finalizers = json!(["druid.gardener.cloud/etcd-druid"]);
    assert_eq!(task["metadata"]["finalizers"], finalizers);
    ns.end(&job, true, "CompletionsReached").await;
    let task = when(&ns, "copy", |it| says(it, "Succeeded")).await;
    let condition = &task["status"]["conditions"][0];
    assert_eq!(condition["reason"], "CompletionsReached");
    assert_eq!(task["status"]["lastError"], Value::Null);
    let written = ns.fixture.requests("patch", "/etcdcopybackupstasks");
    a_while().await;
    assert_eq!(ns.fixture.requests("create", "/jobs"), 1);
    assert_eq!(
        ns.fixture.requests("patch", "/etcdcopybackupstasks"),
        written
    );
    let api = ns.fixture.api::<EtcdCopyBackupsTask>();
    api.delete("copy", &DeleteParams::default()).await.unwrap();
    // The Job is deleted first.
    let name = "copy-worker";
    ns.when::<Job>(name, |it| !it["metadata"]["deletionTimestamp"].is_null())
        .await;
    assert_ne!(ns.read::<EtcdCopyBackupsTask>("copy").await, Value::Null);
    ns.gone(&job).await;
    when(&ns, "copy", Value::is_null).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn failed_job_is_reported_and_recreated_after_deletion() {
    let ns = TestNamespace::new("copies-again").await;
    create(&ns, "copy", "Local", None).await;
    let _operator = operator(&ns);
    let job = worker(&ns, "copy").await;
    ns.end(&job, false, "BackoffLimitExceeded").await;
    when(&ns, "copy", |it| says(it, "Failed")).await;
    let jobs = ns.fixture.api::<Job>();
    jobs.delete("copy-worker", &DeleteParams::background())
        .await
        .unwrap();
    ns.when::<Job>("copy-worker", |it| {
        !it.is_null() && it["metadata"]["uid"] != job["metadata"]["uid"]
    })
    .await;
    when(&ns, "copy", |it| says(it, "Reconciling")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn rejected_job_is_reported() {
    let ns = TestNamespace::new("copies-refused").await;
    let store = json!({ "container": "same", "prefix": "p", "provider": "Local" });
    ns.create::<EtcdCopyBackupsTask>(json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
        "metadata": { "name": "copy" },
        "spec": { "sourceStore": store, "targetStore": store },
    }))
    .await;
    let _operator = operator(&ns);
    let task = when(&ns, "copy", |it| it["status"]["lastError"].is_string()).await;
    let error = task["status"]["lastError"].as_str().unwrap();
    // One directory cannot be mounted twice.
    assert!(error.contains("must be unique"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn missing_secret_is_reported_and_awaited() {
    let ns = TestNamespace::new("copies-secret").await;
    create(&ns, "copy", "S3", Some("keys")).await;
    create(&ns, "odd", "Sieve", None).await;
    let _operator = operator(&ns);
    let error = |it: &Value| it["status"]["lastError"].as_str().map(str::to_owned);
    let task = when(&ns, "copy", |it| error(it).is_some()).await;
    assert!(error(&task).unwrap().contains("Secret `keys`"), "{task:#}");
    let odd = when(&ns, "odd", |it| error(it).is_some()).await;
    assert!(error(&odd).unwrap().contains("Sieve"), "{odd:#}");
    assert_eq!(ns.fixture.requests("create", "/jobs"), 0);
    ns.create::<Secret>(json!({ "metadata": { "name": "keys" } }))
        .await;
    worker(&ns, "copy").await;
    when(&ns, "copy", |it| error(it).is_none()).await;
    // This task has no Job, so it is deleted immediately.
    let api = ns.fixture.api::<EtcdCopyBackupsTask>();
    api.delete("odd", &DeleteParams::default()).await.unwrap();
    when(&ns, "odd", Value::is_null).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_denied_pod_is_reported_and_an_injected_proxy_is_not_awaited() {
    let ns = TestNamespace::new("meshed-copy").await;
    create(&ns, "t", "Local", None).await;
    let first = operator(&ns);
    let job = worker(&ns, "t").await;

    // A restart triggers a reconcile, so the test waits for only one poll.
    drop(first);
    ns.deny_pod(&job).await;
    let _operator = operator(&ns);
    when(&ns, "t", |task| {
        task["status"]["lastError"]
            .to_string()
            .contains("exceeded quota")
    })
    .await;

    ns.succeed_beside_proxy(&job).await;
    when(&ns, "t", |task| says(task, "Succeeded")).await;
    ns.gone(&job).await;
}
