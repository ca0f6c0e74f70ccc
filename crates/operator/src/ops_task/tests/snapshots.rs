//! Tests of on-demand snapshots with a real sidecar.

use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::fixture::{Fixture, codes};
use super::sidecar::Sidecar;
use druid_etcd_format::snapshot_file::hex;

/// Checks that the snapshot file exists and matches the result.
fn is_stored(sidecar: &Sidecar, snapshot: &Value) {
    let path = sidecar.store().join(snapshot["name"].as_str().unwrap());
    let bytes = std::fs::read(&path).unwrap();
    assert_eq!(snapshot["size"], json!(bytes.len()));
    assert_eq!(snapshot["sha256"], json!(hex(&Sha256::digest(&bytes))));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn full_delta_and_final_snapshots_are_taken_and_reported() {
    let fixture = Fixture::new("taken").await;
    let sidecar = Sidecar::plain(&[]).await;
    fixture.etcd("main", sidecar.port).await;
    let _operator = fixture.operator();

    let revision = sidecar.write(3).await;
    fixture
        .snapshot("full", "main", json!({ "type": "full" }))
        .await;
    let status = fixture.state("full", "Succeeded").await;
    let snapshot = &status["result"]["snapshot"];
    assert_eq!(snapshot["revision"], json!(revision));
    assert_eq!(
        sidecar.fulls().last().map(String::as_str),
        snapshot["name"].as_str()
    );
    is_stored(&sidecar, snapshot);
    let operation = &status["lastOperation"];
    assert_eq!(operation["description"], "Snapshot created successfully");
    assert_eq!(
        (&operation["type"], &operation["state"]),
        (&json!("Execution"), &json!("Completed"))
    );
    assert!(status["startedAt"].is_string() && codes(&status).is_empty());

    let revision = sidecar.write(2).await;
    fixture
        .snapshot("delta", "main", json!({ "type": "delta" }))
        .await;
    let status = fixture.state("delta", "Succeeded").await;
    let snapshot = &status["result"]["snapshot"];
    assert_eq!(snapshot["revision"], json!(revision));
    assert_eq!(
        sidecar.deltas().last().map(String::as_str),
        snapshot["name"].as_str()
    );
    is_stored(&sidecar, snapshot);

    let deltas = sidecar.deltas();
    fixture
        .snapshot("nothing-new", "main", json!({ "type": "delta" }))
        .await;
    let status = fixture.state("nothing-new", "Succeeded").await;
    assert_eq!(
        status["lastOperation"]["description"],
        "Delta snapshot was skipped by backup-restore server"
    );
    assert_eq!(status.get("result"), None);
    assert_eq!(sidecar.deltas(), deltas);

    fixture
        .snapshot("final", "main", json!({ "type": "full", "isFinal": true }))
        .await;
    let status = fixture.state("final", "Succeeded").await;
    let name = status["result"]["snapshot"]["name"].as_str().unwrap();
    assert!(name.contains(".final"), "{name}");
    is_stored(&sidecar, &status["result"]["snapshot"]);

    let pair = |kind: &str, reason: &str| (kind.to_owned(), reason.to_owned());
    let reported = [pair("Normal", "InProgress"), pair("Normal", "Succeeded")];
    for task in ["full", "delta", "nothing-new", "final"] {
        assert_eq!(fixture.await_event(task, "Succeeded").await, reported);
    }
    // The patches add the finalizer, record the start and the completion, and remove the finalizer.
    let patches = fixture.requests("patch", "/etcdopstasks/full");
    assert_eq!((patches, fixture.requests("create", "/events")), (4, 8));
    let labels =
        "type=\"onDemandSnapshot\",state=\"Succeeded\",etcd=\"main\",etcd_namespace=\"taken\"";
    let text = fixture.counts.to_string();
    for line in [
        format!("etcddruid_operator_tasks_total{{{labels}}} 4"),
        format!("etcddruid_operator_task_duration_seconds_count{{{labels}}} 4"),
    ] {
        assert!(text.lines().any(|it| it == line), "{line}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn finished_task_is_kept_for_its_ttl_without_writes() {
    let fixture = Fixture::new("kept").await;
    let sidecar = Sidecar::plain(&[]).await;
    fixture.etcd("main", sidecar.port).await;
    let _operator = fixture.operator();
    let full = json!({ "onDemandSnapshot": { "type": "full" } });
    fixture.task("long", "main", full.clone(), 3600).await;
    fixture.state("long", "Succeeded").await;
    fixture.task("short", "main", full, 8).await;
    fixture.state("short", "Succeeded").await;
    let before = fixture.read("long").await;
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(fixture.read("short").await.is_object());
    fixture.gone("short").await;
    assert_eq!(fixture.read("long").await, before);
}
