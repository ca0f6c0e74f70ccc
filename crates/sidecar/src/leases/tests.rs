//! Tests with a fake API server, for conflicts, errors and hangs that a real one cannot produce on demand. The other
//! Lease tests are in `tests/sidecar_leases.rs`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

use druid_common::web::serve::{self, ServerResponse, Service};
use druid_sidecar_core::maintenance::{DefragmentRequest, LeaseAnnotation as _};
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};
use druid_util::routes::Access;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::*;
use crate::defragment::request::hand_over;

#[derive(Debug, Default)]
struct FakeLeases {
    leases: Mutex<BTreeMap<String, Value>>,
    /// The number of upcoming patches that fail with a conflict.
    conflicts: Mutex<u32>,
    /// The status for every response.
    fails: Mutex<Option<StatusCode>>,
    asked: AtomicU32,
}

impl FakeLeases {
    fn of(&self, name: &str) -> Value {
        let leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        leases.get(name).cloned().unwrap_or_default()
    }
}

fn merge(into: &mut Value, requested: &Value) {
    let Value::Object(fields) = requested else {
        *into = requested.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (key, value) in fields {
        merge(&mut into[key.as_str()], value);
    }
}

struct Api(Arc<FakeLeases>);

impl Service for Api {
    fn access(_path: &str) -> Option<Access> {
        Some(Access::Anyone)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        self.0.asked.fetch_add(1, Ordering::SeqCst);
        if let Some(status) = *self.0.fails.lock().unwrap() {
            return serve::text(status, "etcdserver: request timed out");
        }
        let (head, body) = request.into_parts();
        let path = head.uri.path().to_owned();
        let Some(name) = path.strip_prefix("/apis/coordination.k8s.io/v1/namespaces/ns/leases/")
        else {
            return serve::empty(StatusCode::BAD_REQUEST);
        };
        if head
            .headers
            .get("authorization")
            .is_none_or(|it| it != "Bearer secret")
        {
            return serve::empty(StatusCode::UNAUTHORIZED);
        }
        let body = body.collect().await.unwrap().to_bytes();
        let mut leases = self.0.leases.lock().unwrap();
        let Some(lease) = leases.get_mut(name) else {
            return serve::empty(StatusCode::NOT_FOUND);
        };
        if head.method == Method::PATCH {
            if head.headers["content-type"] != "application/merge-patch+json" {
                return serve::empty(StatusCode::UNSUPPORTED_MEDIA_TYPE);
            }
            let requested: Value = serde_json::from_slice(&body).unwrap();
            let wanted = &requested["metadata"]["resourceVersion"];
            let mut conflicts = self.0.conflicts.lock().unwrap();
            if *conflicts > 0
                || (!wanted.is_null() && *wanted != lease["metadata"]["resourceVersion"])
            {
                *conflicts = conflicts.saturating_sub(1);
                return serve::empty(StatusCode::CONFLICT);
            }
            merge(lease, &requested);
        }
        serve::reply(StatusCode::OK, "application/json", lease.to_string())
    }
}

async fn api(
    dir: &Path,
    leases: &[(&str, Value)],
) -> (Leases, Arc<FakeLeases>, watch::Sender<bool>) {
    let keeper = Arc::new(FakeLeases::default());
    let named = leases
        .iter()
        .map(|(name, lease)| ((*name).to_owned(), lease.clone()));
    keeper.leases.lock().unwrap().extend(named);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(serve::serve(
        listener,
        None,
        Arc::new(Api(Arc::clone(&keeper))),
        stopped,
    ));
    (of_port(dir, port), keeper, stop)
}

fn of_port(dir: &Path, port: u16) -> Leases {
    std::fs::write(dir.join("token"), "secret\n").unwrap();
    let kubeconfig = dir.join("kubeconfig");
    let text = format!(
        "current-context: c\ncontexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n\
         clusters: [{{name: k, cluster: {{server: 'http://127.0.0.1:{port}'}}}}]\n\
         users: [{{name: u, user: {{tokenFile: token}}}}]\n"
    );
    std::fs::write(&kubeconfig, text).unwrap();
    let api = ApiServer::find(Some(kubeconfig), "ns".to_owned()).unwrap();
    Leases::new(api)
}

fn lease(holder: &str, version: &str) -> Value {
    json!({"metadata": {"resourceVersion": version}, "spec": {"holderIdentity": holder}})
}

#[tokio::test]
async fn full_snapshot_lease_update_retries_conflicts() {
    let dir = tempfile::tempdir().unwrap();
    let (leases, keeper, _stop) = api(dir.path(), &[("full", lease("7", "1"))]).await;
    *keeper.conflicts.lock().unwrap() = 3;
    let created = "2026-11-24T00:00:00Z".parse().unwrap();
    let last = Revision::new(8).unwrap();
    leases.full("full", last, created).await.unwrap();
    let spec = &keeper.of("full")["spec"];
    assert_eq!(spec["holderIdentity"], "8");
    assert_eq!(spec["renewTime"], "2026-11-24T00:00:00.000000Z");
    // An older snapshot does not update the Lease.
    leases
        .full("full", Revision::new(5).unwrap(), created)
        .await
        .unwrap();
    assert_eq!(keeper.of("full")["spec"]["holderIdentity"], "8");
    *keeper.conflicts.lock().unwrap() = 1000;
    let before = keeper.asked.load(Ordering::SeqCst);
    let error = leases.full("full", last, created).await.unwrap_err();
    assert!(matches!(error, ApiError::Conflict(_)), "{error}");
    let asked = keeper.asked.load(Ordering::SeqCst) - before;
    assert_eq!(asked, 2 * (MAX_CONFLICT_RETRIES + 1), "retries are limited");
}

#[tokio::test]
async fn api_error_names_the_lease() {
    let dir = tempfile::tempdir().unwrap();
    let (leases, keeper, _stop) = api(dir.path(), &[("delta", lease("7", "1"))]).await;
    *keeper.fails.lock().unwrap() = Some(StatusCode::INTERNAL_SERVER_ERROR);
    let error = leases.delta("delta", None).await.unwrap_err().to_string();
    let expected =
        "GET of Lease delta failed: 500 Internal Server Error: etcdserver: request timed out";
    assert_eq!(error, expected);
    // An unreadable Lease makes the run history unknown.
    let MemberLease {
        ran,
        instruction: reported,
        ..
    } = leases.member(&"m".into()).await;
    assert!(matches!(
        (ran, reported),
        (RunHistory::Unknown(_), LeaseInstruction::Unknown(_))
    ));
}

#[tokio::test]
async fn hanging_api_server_times_out_and_is_retried() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut leases = of_port(dir.path(), listener.local_addr().unwrap().port());
    leases.deadline = Duration::from_millis(100);
    let error = leases.delta("delta", None).await.unwrap_err().to_string();
    assert!(
        error.ends_with("/leases/delta: no response within 100ms"),
        "{error}"
    );
    let (sender, progress) = watch::channel(Progress {
        tick: 1,
        ..Progress::default()
    });
    let names = Names {
        full: "full".to_owned(),
        delta: "delta".to_owned(),
    };
    let following = tokio::spawn(follow_snapshots(Arc::new(leases), names, progress));
    let mut open = Vec::new();
    let counting = async {
        loop {
            open.push(listener.accept().await.unwrap());
        }
    };
    let _ = tokio::time::timeout(Duration::from_secs(1), counting).await;
    // One connection for the request above, and one for the later updates.
    assert_eq!(open.len(), 2);
    drop(sender);
    let ended = tokio::time::timeout(Duration::from_secs(5), following).await;
    ended.unwrap().unwrap();
}

#[tokio::test]
async fn retried_report_does_not_overwrite_a_newer_one() {
    let dir = tempfile::tempdir().unwrap();
    let instruction = Instruction::new("t", Order::Restore);
    let told = Instruction::patch(Some(&instruction), Some("1"));
    let (leases, keeper, _stop) = api(dir.path(), &[("a-0", told)]).await;
    let (leases, member) = (Arc::new(leases), MemberName("a-0".to_owned()));
    let why = "the store is away".to_owned();
    let [failed, done] =
        [OrderProgress::Failed { why }, OrderProgress::Done].map(|it| instruction.report(it));
    *keeper.conflicts.lock().unwrap() = 1;
    leases.report(&member, failed).await;
    assert_eq!(OrderReport::from_lease(&keeper.of("a-0")), None);
    leases.report(&member, done.clone()).await;
    tokio::time::sleep(2 * REPORT_RETRY).await;
    assert_eq!(OrderReport::from_lease(&keeper.of("a-0")), Some(done));
}

#[tokio::test]
async fn forbidden_lease_of_another_etcd_does_not_discredit_its_member() {
    let dir = tempfile::tempdir().unwrap();
    let (leases, keeper, _stop) = api(dir.path(), &[("m", lease("7", "1"))]).await;
    for (failure, expected) in [
        (None, Responder::Current),
        (Some(StatusCode::FORBIDDEN), Responder::Unchecked),
        (Some(StatusCode::BAD_GATEWAY), Responder::Untrusted),
    ] {
        *keeper.fails.lock().unwrap() = failure;
        assert_eq!(leases.responder(&"m".into()).await, expected);
    }
}

#[tokio::test]
async fn a_defragmentation_request_is_withdrawn_unless_an_operator_accepts_it() {
    let dir = tempfile::tempdir().unwrap();
    let (leases, server, _stop) = api(dir.path(), &[("a-0", json!({}))]).await;
    let request = DefragmentRequest {
        slot: 7,
        timeout_seconds: 60,
    };
    let is_accepted = |seconds| {
        hand_over(
            leases.api().unwrap(),
            "a-0",
            request,
            Duration::from_secs(seconds),
        )
    };
    let is_published =
        || server.of("a-0")["metadata"]["annotations"][DefragmentRequest::NAME].is_string();
    assert!(!is_accepted(0).await && !is_published());
    let operator = async {
        while !is_published() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        server
            .leases
            .lock()
            .unwrap()
            .insert("a-0".to_owned(), json!({}));
    };
    assert!(tokio::join!(is_accepted(30), operator).0);
}

#[tokio::test]
async fn only_a_later_snapshot_lowers_the_leases_on_the_initial_timeline() {
    let dir = tempfile::tempdir().unwrap();
    let both = [("full", lease("7", "1")), ("delta", lease("9", "1"))];
    let (leases, keeper, _stop) = api(dir.path(), &both).await;
    let names = Names {
        full: "full".to_owned(),
        delta: "delta".to_owned(),
    };
    for (revision, second, expected) in [(9, 20, "9"), (5, 10, "9"), (5, 30, "5")] {
        let progress = Progress {
            full: Revision::new(revision).zip(Timestamp::from_second(second).ok()),
            ..Progress::default()
        };
        leases.full_of_timeline(&names, &progress).await.unwrap();
        for name in ["full", "delta"] {
            assert_eq!(keeper.of(name)["spec"]["holderIdentity"], expected);
        }
    }
}
