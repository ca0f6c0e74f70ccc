//! Tests of retries, timeouts and rejections.

use std::time::{Duration, Instant};

use serde_json::json;

use super::fixture::{Fixture, codes};
use super::scripted::{Scripted, SnapshotBehavior};
use super::sidecar::Sidecar;
use test_support::etcd::free_ports;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn unreachable_sidecar_is_retried_until_the_deadline() {
    let fixture = Fixture::new("down").await;
    fixture.etcd("main", free_ports(1)[0]).await;
    let _operator = fixture.operator();
    let delta = json!({ "type": "delta", "timeoutSecondsDelta": 10 });
    fixture.snapshot("t", "main", delta).await;
    let status = fixture.state("t", "Failed").await;
    assert!(status["failedAttempts"].as_i64() > Some(5), "{status}");
    assert_eq!(codes(&status), ["ERR_EXECUTE_HTTP_REQUEST"; 3]);
    let text = status["lastErrors"][2]["description"].as_str().unwrap();
    assert!(
        text.contains("refused") && text.contains("backup-restore"),
        "{text}"
    );
    let operation = &status["lastOperation"];
    assert_eq!(operation["description"], "Failed to execute HTTP request");
    let events = fixture.await_event("t", "Failed").await;
    assert_eq!(
        events.last().unwrap(),
        &("Warning".to_owned(), "Failed".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn sidecar_that_recovers_in_time_takes_the_snapshot() {
    let fixture = Fixture::new("back").await;
    let mut sidecar = Sidecar::plain(&[]).await;
    fixture.etcd("main", sidecar.port).await;
    sidecar.stop();
    let _operator = fixture.operator();
    fixture
        .snapshot("t", "main", json!({ "type": "full" }))
        .await;
    fixture
        .when("t", |it| it["status"]["failedAttempts"].as_i64() >= Some(2))
        .await;
    let fulls = sidecar.fulls().len();
    sidecar.run();
    let status = fixture.state("t", "Succeeded").await;
    let name = status["result"]["snapshot"]["name"].as_str().unwrap();
    // The task takes at most one snapshot. The sidecar may have taken another at startup.
    assert!(sidecar.fulls().len() <= fulls + 2, "{:?}", sidecar.fulls());
    assert!(sidecar.fulls().iter().any(|it| it == name));
    assert!(
        codes(&status)
            .iter()
            .all(|it| *it == "ERR_EXECUTE_HTTP_REQUEST" || *it == "ERR_CREATE_SNAPSHOT")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn status_500_is_final_and_status_405_is_retried() {
    let fixture = Fixture::new("no").await;
    let no = Scripted::new(&[SnapshotBehavior::Says(500, "no space left")]).await;
    let leaderless = Scripted::new(&[
        SnapshotBehavior::Says(405, "nobody leads"),
        SnapshotBehavior::Says(503, ""),
        SnapshotBehavior::Takes(Duration::ZERO),
    ])
    .await;
    let odd = Scripted::new(&[SnapshotBehavior::Says(200, "<html>")]).await;
    fixture.etcd("no", no.port).await;
    fixture.etcd("leaderless", leaderless.port).await;
    fixture.etcd("odd", odd.port).await;
    let _operator = fixture.operator();
    for name in ["no", "leaderless", "odd"] {
        fixture
            .snapshot(name, name, json!({ "type": "full" }))
            .await;
    }
    let status = fixture.state("no", "Failed").await;
    assert_eq!(codes(&status), ["ERR_CREATE_SNAPSHOT"]);
    let text = status["lastErrors"][0]["description"].as_str().unwrap();
    assert!(text.contains("no space left (status 500)"), "{text}");
    assert_eq!(no.asked(), ["POST /snapshot/full"]);

    let status = fixture.state("leaderless", "Succeeded").await;
    assert_eq!(codes(&status), ["ERR_CREATE_SNAPSHOT"; 2]);
    assert_eq!(leaderless.posts(), 3);

    let status = fixture.state("odd", "Failed").await;
    assert_eq!(codes(&status), ["ERR_CREATE_SNAPSHOT"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_real_sidecar_that_cannot_write_makes_the_task_fail() {
    let fixture = Fixture::new("unwritable").await;
    let sidecar = Sidecar::plain(&[]).await;
    fixture.etcd("main", sidecar.port).await;
    // Replace the directory with a file.
    let store = sidecar.store();
    std::fs::rename(&store, store.with_extension("away")).unwrap();
    std::fs::write(&store, "").unwrap();
    let _operator = fixture.operator();
    fixture
        .snapshot("t", "main", json!({ "type": "full" }))
        .await;
    let status = fixture.state("t", "Failed").await;
    assert_eq!(codes(&status), ["ERR_CREATE_SNAPSHOT"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn hanging_sidecar_fails_the_task_at_its_timeout() {
    let fixture = Fixture::new("hangs").await;
    let hangs = Scripted::new(&[SnapshotBehavior::Hangs]).await;
    fixture.etcd("main", hangs.port).await;
    let _operator = fixture.operator();
    let delta = json!({ "type": "delta", "timeoutSecondsDelta": 10 });
    let created = Instant::now();
    fixture.snapshot("t", "main", delta).await;
    fixture.state("t", "InProgress").await;
    let started = Instant::now();
    let status = fixture.state("t", "Failed").await;
    assert_eq!(codes(&status), ["ERR_EXECUTE_HTTP_REQUEST"]);
    let text = status["lastErrors"][0]["description"].as_str().unwrap();
    assert!(text.contains("timed out after 10 s"), "{text}");
    let (at_most, at_least) = (created.elapsed(), started.elapsed());
    assert!(
        at_most > Duration::from_secs(8) && at_least < Duration::from_secs(13),
        "{at_least:?} to {at_most:?}"
    );
    assert_eq!((hangs.posts(), hangs.under_way()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn failed_precondition_rejects_the_task_without_a_request() {
    let fixture = Fixture::new("unfit").await;
    let sidecar = Scripted::new(&[SnapshotBehavior::Takes(Duration::ZERO)]).await;
    fixture.etcd("unready", sidecar.port).await;
    fixture.ready("unready", "False").await;
    fixture.etcd_with("bare", sidecar.port, json!({})).await;
    let _operator = fixture.operator();
    for (etcd, code) in [
        ("absent", "ERR_GET_ETCD"),
        ("unready", "ERR_ETCD_NOT_READY"),
        ("bare", "ERR_BACKUP_NOT_ENABLED"),
    ] {
        fixture
            .snapshot(etcd, etcd, json!({ "type": "full" }))
            .await;
        let status = fixture.state(etcd, "Rejected").await;
        assert_eq!(codes(&status), [code]);
        let events = fixture.await_event(etcd, "Rejected").await;
        assert_eq!(events, [("Warning".to_owned(), "Rejected".to_owned())]);
    }
    assert_eq!(sidecar.asked(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn etcd_failure_with_an_unreachable_sidecar_reports_both_reasons() {
    let fixture = Fixture::new("outage").await;
    fixture.etcd("main", free_ports(1)[0]).await;
    let _operator = fixture.operator();
    fixture
        .snapshot("t", "main", json!({ "type": "full" }))
        .await;
    fixture
        .when("t", |it| it["status"]["failedAttempts"].as_i64() >= Some(2))
        .await;
    fixture.ready("main", "False").await;
    let status = fixture.state("t", "Failed").await;
    let last = [
        "ERR_EXECUTE_HTTP_REQUEST",
        "ERR_EXECUTE_HTTP_REQUEST",
        "ERR_ETCD_NOT_READY",
    ];
    assert_eq!(codes(&status), last);
    assert_eq!(status["lastOperation"]["description"], "Etcd is not ready");
}
