//! Tests of full snapshots that replace a compaction Job.

use std::time::Duration;

use serde_json::{Value, json};

use super::namespace::{TestNamespace, a_while};
use crate::ops_task::tests::scripted::{Scripted, SnapshotBehavior};
use test_support::wait::until_async;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn large_backlog_triggers_a_full_snapshot_with_retries() {
    let ns = TestNamespace::new("full").await;
    let sidecar = Scripted::new(&[
        SnapshotBehavior::Says(500, "no room"),
        SnapshotBehavior::Takes(Duration::from_millis(300)),
    ])
    .await;
    ns.etcd("main", sidecar.port, 300).await;
    let _operator = ns.operator();
    let concluded = ns
        .await_condition("main", "ErrorTriggeringFullSnapshot")
        .await;
    assert_eq!(concluded["status"], "False");
    let message = concluded["message"].as_str().unwrap();
    assert!(
        message.starts_with("Error while triggering full snapshot for etcd full/main: ")
            && message.contains("no room")
            && message.ends_with(" ,Compaction will be retried"),
        "{message}"
    );
    let concluded = ns
        .await_condition("main", "FullSnapshotTakenSuccessfully")
        .await;
    assert_eq!(concluded["status"], "True");
    ns.snapshot("main", "full", 1300).await;
    a_while().await;
    assert_eq!(
        sidecar.asked(),
        ["POST /snapshot/full", "POST /snapshot/full"]
    );
    assert_eq!(ns.fixture.requests("create", "/jobs"), 0);
    let text = ns.counts.to_string();
    let name = "etcddruid_compaction_full_snapshot_triggered_total";
    for succeeded in [true, false] {
        let line =
            format!("{name}{{succeeded=\"{succeeded}\",etcd_namespace=\"full\",etcd=\"main\"}} 1");
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn job_timeout_triggers_a_full_snapshot() {
    let ns = TestNamespace::new("deadline").await;
    let sidecar = Scripted::new(&[SnapshotBehavior::Takes(Duration::ZERO)]).await;
    ns.etcd("main", sidecar.port, 100).await;
    let _operator = ns.operator();
    let job = ns.job("main", &Value::Null).await;
    ns.end(&job, false, "DeadlineExceeded").await;
    ns.await_condition("main", "DeadlineExceeded").await;
    ns.gone(&job).await;
    ns.await_condition("main", "FullSnapshotTakenSuccessfully")
        .await;
    assert_eq!(sidecar.posts(), 1);
    assert_eq!(ns.fixture.requests("create", "/jobs"), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn hanging_sidecar_times_out_without_blocking_other_etcds() {
    let ns = TestNamespace::new("hangs-long").await;
    let sidecar = Scripted::new(&[SnapshotBehavior::Hangs]).await;
    let backup = json!({ "etcdSnapshotTimeout": "10s",
        "store": { "prefix": "p", "provider": "Local", "container": "bucket" } });
    ns.etcd_with("slow", sidecar.port, backup, 300).await;
    // There is one worker.
    let _operator = ns.operator();
    until_async("the snapshot is requested", async || sidecar.posts() > 0).await;
    ns.etcd("quick", 1, 100).await;
    ns.job("quick", &Value::Null).await;
    // A watch event in the meantime does not repeat the request.
    ns.snapshot("slow", "delta", 1400).await;
    a_while().await;
    assert_eq!(sidecar.posts(), 1);
    let concluded = ns
        .await_condition("slow", "ErrorTriggeringFullSnapshot")
        .await;
    let message = concluded["message"].as_str().unwrap();
    assert!(message.contains("timed out after 10 s"), "{message}");
}
