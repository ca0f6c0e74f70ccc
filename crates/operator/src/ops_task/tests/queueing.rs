//! Tests of the task queue of each Etcd.

use std::time::Duration;

use serde_json::json;

use super::fixture::Fixture;
use super::scripted::{Scripted, SnapshotBehavior};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn tasks_of_one_etcd_run_in_creation_order() {
    let fixture = Fixture::new("fifo").await;
    let sidecar = Scripted::new(&[
        SnapshotBehavior::Hangs,
        SnapshotBehavior::Takes(Duration::from_secs(1)),
    ])
    .await;
    fixture.etcd("main", sidecar.port).await;
    let _operator = fixture.operator();
    let names = ["a", "b", "c"];
    for name in names {
        fixture
            .snapshot(name, "main", json!({ "type": "full" }))
            .await;
    }
    let second = fixture.state("b", "Pending").await;
    let text = second["lastOperation"]["description"].as_str().unwrap();
    assert!(text.starts_with("Waiting for EtcdOpsTask a,"), "{text}");
    let third = fixture.state("c", "Pending").await;
    let text = third["lastOperation"]["description"].as_str().unwrap();
    assert!(text.starts_with("Waiting for EtcdOpsTask b,"), "{text}");
    sidecar.release();
    let mut began = Vec::new();
    for name in names {
        let status = fixture.state(name, "Succeeded").await;
        began.push(status["startedAt"].as_str().unwrap().to_owned());
        assert_eq!(status.get("lastErrors"), None);
    }
    assert!(began.is_sorted(), "{began:?}");
    assert_eq!((sidecar.posts(), sidecar.at_once()), (3, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn deleting_a_waiting_task_advances_the_queue() {
    let fixture = Fixture::new("leaves").await;
    let sidecar = Scripted::new(&[SnapshotBehavior::Hangs]).await;
    fixture.etcd("main", sidecar.port).await;
    let _operator = fixture.operator();
    for name in ["a", "b", "c"] {
        fixture
            .snapshot(name, "main", json!({ "type": "full" }))
            .await;
    }
    fixture.state("b", "Pending").await;
    fixture.state("c", "Pending").await;
    fixture.delete("b").await;
    fixture.gone("b").await;
    fixture
        .when("c", |it| {
            let text = it["status"]["lastOperation"]["description"]
                .as_str()
                .unwrap();
            text.starts_with("Waiting for EtcdOpsTask a,")
        })
        .await;
    sidecar.release();
    fixture.state("c", "Succeeded").await;
    assert_eq!((sidecar.posts(), sidecar.at_once()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn tasks_of_different_etcds_run_concurrently() {
    let mut fixture = Fixture::new("many").await;
    fixture.workers = 1;
    let slow = Scripted::new(&[SnapshotBehavior::Hangs]).await;
    let quick = Scripted::new(&[SnapshotBehavior::Takes(Duration::ZERO)]).await;
    let etcds: Vec<String> = (0..12).map(|it| format!("slow{it}")).collect();
    for etcd in &etcds {
        fixture.etcd(etcd, slow.port).await;
    }
    fixture.etcd("quick", quick.port).await;
    let _operator = fixture.operator();
    for etcd in &etcds {
        fixture
            .snapshot(etcd, etcd, json!({ "type": "full" }))
            .await;
    }
    fixture
        .when("slow0", |_| slow.under_way() == etcds.len())
        .await;
    fixture
        .snapshot("quick", "quick", json!({ "type": "full" }))
        .await;
    fixture.state("quick", "Succeeded").await;
    slow.release();
    for etcd in &etcds {
        fixture.state(etcd, "Succeeded").await;
    }
    assert_eq!(slow.posts(), etcds.len());
}
