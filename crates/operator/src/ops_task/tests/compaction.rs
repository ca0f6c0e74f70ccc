//! Tests of on-demand snapshot compaction.

use k8s_openapi::api::batch::v1::Job;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};

use super::scripted::Scripted;
use super::sidecar::Sidecar;
use crate::compaction::tests::namespace::TestNamespace;

const COMPACTS: &str = "onDemandSnapshotCompaction";

fn owner(job: &Value) -> &str {
    job["metadata"]["ownerReferences"][0]["name"]
        .as_str()
        .unwrap()
}

/// The test takes the place of the Job controller.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn finished_job_is_replaced_and_running_job_is_awaited() {
    let ns = TestNamespace::new("room").await;
    let sidecar = Sidecar::plain(&[]).await;
    let etcd = ns.etcd("main", sidecar.port, 1).await;
    let _operator = ns.fixture.operator();
    let compact = async |name: &str| {
        let config = json!({ COMPACTS: {} });
        ns.fixture.task(name, "main", config, 3600).await;
    };
    compact("first").await;
    let first = ns.job("main", &Value::Null).await;
    assert_eq!(owner(&first), "first");
    let args = first["spec"]["template"]["spec"]["containers"][0]["args"].to_string();
    assert!(args.contains("--metrics-scrape-wait-duration=7s"), "{args}");
    ns.end(&first, true, "CompletionsReached").await;
    let status = ns.fixture.state("first", "Succeeded").await;
    let created = status["result"]["snapshot"]["name"].as_str().unwrap();
    assert_eq!(sidecar.fulls().last().unwrap(), created);
    let kept = ns.read::<Job>("main-compactor").await;
    assert!(kept["metadata"]["deletionTimestamp"].is_null(), "{kept:#}");

    compact("second").await;
    ns.gone(&first).await;
    let second = ns.job("main", &first).await;
    assert_eq!(owner(&second), "second");
    ns.end(&second, false, "BackoffLimitExceeded").await;
    ns.fixture.state("second", "Failed").await;

    // The Etcd's regular compaction Job, created before the task.
    let jobs = ns.fixture.api::<Job>();
    let now = DeleteParams::background();
    jobs.delete("main-compactor", &now).await.unwrap();
    let mut own = second.clone();
    own["metadata"] = json!({ "name": "main-compactor", "ownerReferences": [{
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd", "name": "main",
        "uid": etcd["metadata"]["uid"],
    }] });
    own["spec"]["selector"] = Value::Null;
    own["spec"]["template"]["metadata"] = json!({});
    own["status"] = json!({});
    let own = serde_json::from_value(own).unwrap();
    let own = jobs.create(&PostParams::default(), &own).await.unwrap();
    compact("third").await;
    let waits = |it: &Value| {
        let says = &it["status"]["lastOperation"]["description"];
        says.as_str()
            .is_some_and(|it| it.contains("Waiting for Job"))
    };
    ns.fixture.when("third", waits).await;
    let own = serde_json::to_value(own).unwrap();
    ns.end(&own, true, "CompletionsReached").await;
    // The compaction controller deletes the Job after reporting its result.
    jobs.delete("main-compactor", &now).await.unwrap();
    let third = ns.job("main", &own).await;
    assert_eq!(owner(&third), "third");
    ns.end(&third, true, "CompletionsReached").await;
    ns.fixture.state("third", "Succeeded").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn foreign_job_is_reported_and_kept() {
    let ns = TestNamespace::new("taken-name").await;
    ns.etcd("main", 1, 1).await;
    ns.job_with("main", json!({})).await;
    let _operator = ns.fixture.operator();
    let config = json!({ COMPACTS: {}});
    ns.fixture.task("t", "main", config, 3600).await;
    let key = |it: &Value| {
        let errors = it["status"]["lastErrors"].to_string();
        errors.contains("Job main-compactor already exists and does not belong to this task")
    };
    let task = ns.fixture.when("t", key).await;
    assert_eq!(
        task["status"]["lastErrors"][0]["code"],
        "ERR_COMPACTION_JOB"
    );
    let kept = ns.read::<Job>("main-compactor").await;
    assert!(kept["metadata"]["deletionTimestamp"].is_null(), "{kept:#}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn job_result_is_found_without_a_leader() {
    let ns = TestNamespace::new("headless").await;
    let sidecar = Scripted::new(&[]).await;
    sidecar.set_leader(false);
    sidecar.store_snapshot(druid_common::clock::now());
    ns.etcd("main", sidecar.port, 1).await;
    let _operator = ns.fixture.operator();
    let config = json!({ COMPACTS: {} });
    ns.fixture.task("t", "main", config, 3600).await;
    let job = ns.job("main", &Value::Null).await;
    ns.end(&job, true, "CompletionsReached").await;
    let status = ns.fixture.state("t", "Succeeded").await;
    let created = &status["result"]["snapshot"]["name"];
    assert_eq!(*created, sidecar.newest()["snapName"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_denied_pod_is_reported_and_an_injected_proxy_is_not_awaited() {
    let ns = TestNamespace::new("meshed-task").await;
    let sidecar = Sidecar::plain(&[]).await;
    ns.etcd("main", sidecar.port, 1).await;
    let _operator = ns.fixture.operator();
    ns.fixture
        .task("t", "main", json!({ COMPACTS: {} }), 3600)
        .await;
    let job = ns.job("main", &Value::Null).await;

    ns.deny_pod(&job).await;
    ns.fixture
        .when("t", |task| {
            task["status"].to_string().contains("exceeded quota")
        })
        .await;

    ns.succeed_beside_proxy(&job).await;
    ns.fixture.state("t", "Succeeded").await;
    ns.gone(&job).await;
}
