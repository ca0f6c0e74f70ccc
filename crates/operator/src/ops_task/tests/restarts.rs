//! Tests of operator restarts, write conflicts and deletion during a task.

use std::time::Duration;

use druid_api::EtcdOpsTask;
use druid_common::clock;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::fixture::Fixture;
use super::scripted::{Scripted, SnapshotBehavior};
use super::sidecar::Sidecar;
use test_support::wait::until_async;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn resumed_task_does_not_accept_an_earlier_snapshot_with_a_later_date() {
    let fixture = Fixture::new("skewed").await;
    let sidecar = Scripted::new(&[
        SnapshotBehavior::Hangs,
        SnapshotBehavior::Takes(Duration::ZERO),
    ])
    .await;
    sidecar.store_snapshot(clock::now() + Duration::from_mins(10));
    let earlier = sidecar.newest();
    fixture.etcd("main", sidecar.port).await;
    let operator = fixture.operator();
    fixture
        .snapshot("t", "main", json!({ "type": "full" }))
        .await;
    fixture.when("t", |_| sidecar.under_way() == 1).await;
    drop(operator);
    let _operator = fixture.operator();
    let status = fixture.state("t", "Succeeded").await;
    let taken = &status["result"]["snapshot"]["name"];
    assert_ne!(taken, &earlier["snapName"]);
    assert_eq!(taken, &sidecar.newest()["snapName"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn task_survives_an_operator_crash_at_any_time() {
    let fixture = Fixture::new("dies").await;
    let sidecar = Sidecar::plain(&[]).await;
    fixture.etcd("main", sidecar.port).await;
    for after in [0, 5, 10, 20, 30, 45, 60, 80, 110, 150] {
        sidecar.write(50).await;
        let name = format!("t{after}");
        let fulls = sidecar.fulls().len();
        let operator = fixture.operator();
        fixture
            .snapshot(&name, "main", json!({ "type": "full" }))
            .await;
        tokio::time::sleep(Duration::from_millis(after)).await;
        drop(operator);
        let operator = fixture.operator();
        let status = fixture.state(&name, "Succeeded").await;
        let taken = status["result"]["snapshot"]["name"].as_str().unwrap();
        let now = sidecar.fulls();
        assert!(now.iter().any(|it| it == taken), "{taken} {now:?}");
        // There are two snapshots if the crash lost the response to the first.
        assert!(now.len() > fulls && now.len() <= fulls + 2, "{now:?}");
        drop(operator);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn deleting_a_running_task_cancels_its_request() {
    let fixture = Fixture::new("deleted").await;
    let sidecar = Scripted::new(&[
        SnapshotBehavior::Hangs,
        SnapshotBehavior::Takes(Duration::ZERO),
    ])
    .await;
    fixture.etcd("main", sidecar.port).await;
    let _operator = fixture.operator();
    fixture
        .snapshot("t", "main", json!({ "type": "full" }))
        .await;
    fixture.state("t", "InProgress").await;
    until_async("the request starts", async || sidecar.under_way() > 0).await;
    fixture.delete("t").await;
    fixture.gone("t").await;
    until_async("the request ends", async || sidecar.under_way() == 0).await;
    fixture.await_event("t", "Cancelled").await;
    // The execution slot is free again.
    fixture
        .snapshot("next", "main", json!({ "type": "full" }))
        .await;
    fixture.state("next", "Succeeded").await;
}

mod timing {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn task_finishes_despite_write_conflicts() {
        let fixture = Fixture::new("disturbed").await;
        let sidecar = Scripted::new(&[SnapshotBehavior::Takes(Duration::from_millis(700))]).await;
        fixture.etcd("main", sidecar.port).await;
        let _operator = fixture.operator();
        fixture
            .snapshot("t", "main", json!({ "type": "full" }))
            .await;
        let api = fixture.api::<EtcdOpsTask>();
        let disturb = async {
            for number in 0..u64::MAX {
                let patch = json!({ "metadata": { "annotations": { "n": number.to_string() } } });
                let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
                api.patch("t", &params, &patch).await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            () = disturb => {}
            _ = fixture.state("t", "Succeeded") => {}
        }
        assert_eq!(sidecar.posts(), 1);
    }
}
