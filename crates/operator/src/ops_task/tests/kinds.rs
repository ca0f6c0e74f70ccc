//! Tests of operations that this version does not know.

use serde_json::json;

use super::fixture::{Fixture, codes};
use super::scripted::{Scripted, SnapshotBehavior};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn unknown_operation_is_rejected_without_blocking_the_queue() {
    let fixture = Fixture::new("unknown").await;
    let sidecar = Scripted::new(&[SnapshotBehavior::Takes(std::time::Duration::ZERO)]).await;
    fixture.etcd("main", sidecar.port).await;
    // No operator is running yet.
    fixture
        .task("new", "main", json!({ "levitation": {} }), 3600)
        .await;
    fixture
        .task("gone", "main", json!({ "levitation": {} }), 3600)
        .await;
    fixture
        .task(
            "later",
            "main",
            json!({ "recoverFromQuorumLoss": {} }),
            3600,
        )
        .await;
    fixture
        .snapshot("known", "main", json!({ "type": "full" }))
        .await;
    let _operator = fixture.operator();
    for name in ["new", "gone", "later"] {
        let status = fixture.state(name, "Rejected").await;
        assert_eq!(codes(&status), ["ERR_UNSUPPORTED_CONFIG"]);
    }
    fixture.state("known", "Succeeded").await;
    fixture
        .when("gone", |it| it["metadata"]["finalizers"].is_null())
        .await;
    fixture.delete("gone").await;
    fixture.gone("gone").await;
}
