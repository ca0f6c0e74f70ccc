//! A mock sidecar with scripted responses.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use druid_common::clock;
use druid_common::web::serve::tls::Certificates;
use druid_common::web::serve::{self, ServerResponse, Service};
use druid_util::routes::Access;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How the sidecar responds to a snapshot request.
#[derive(Clone, Debug)]
pub(crate) enum SnapshotBehavior {
    /// Returns a snapshot after this delay.
    Takes(Duration),
    /// Returns a snapshot only after [`Scripted::release`].
    Hangs,
    /// With this status and body.
    Says(u16, &'static str),
}

#[derive(Debug)]
struct Script {
    leads: AtomicBool,
    does: Mutex<Vec<SnapshotBehavior>>,
    asked: Mutex<Vec<String>>,
    newest: Mutex<Value>,
    under_way: AtomicUsize,
    at_once: AtomicUsize,
    released: watch::Sender<bool>,
}

pub(crate) struct Scripted {
    pub(crate) port: u16,
    script: Arc<Script>,
    _stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl Scripted {
    /// Starts a sidecar that uses one behavior per request and repeats the last behavior.
    pub(crate) async fn new(does: &[SnapshotBehavior]) -> Self {
        Self::at("127.0.0.1:0", None, true, does).await
    }

    /// Starts the sidecar of a leader or a follower.
    pub(super) async fn at(
        address: &str,
        certificates: Option<Certificates>,
        leads: bool,
        does: &[SnapshotBehavior],
    ) -> Self {
        let listener = tokio::net::TcpListener::bind(address).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let script = Arc::new(Script {
            does: Mutex::new(does.iter().rev().cloned().collect()),
            leads: AtomicBool::new(leads),
            asked: Mutex::default(),
            newest: Mutex::new(Value::Null),
            under_way: AtomicUsize::new(0),
            at_once: AtomicUsize::new(0),
            released: watch::Sender::new(false),
        });
        let (stop, stopped) = watch::channel(false);
        let serving = serve::serve(listener, certificates, Arc::clone(&script), stopped);
        Self {
            port,
            script,
            _stop: stop,
            serving: tokio::spawn(serving),
        }
    }

    /// Sets whether the member is the leader.
    pub(crate) fn set_leader(&self, is_leader: bool) {
        self.script.leads.store(is_leader, Ordering::SeqCst);
    }

    /// Completes the requests that hang, and all later ones.
    pub(super) fn release(&self) {
        self.script.released.send_replace(true);
    }

    /// Records a new snapshot with this date.
    pub(super) fn store_snapshot(&self, now: jiff::Timestamp) {
        self.script.store_snapshot(now);
    }

    /// Returns the method and path of every request, except leadership checks.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.script.asked.lock().unwrap().clone()
    }

    /// Returns the newest snapshot, or null if there is none.
    pub(super) fn newest(&self) -> Value {
        self.script.newest.lock().unwrap().clone()
    }

    /// Returns the number of snapshot requests.
    pub(crate) fn posts(&self) -> usize {
        let asked = self.asked();
        asked.iter().filter(|it| it.starts_with("POST")).count()
    }

    /// Returns the number of snapshots in progress.
    pub(super) fn under_way(&self) -> usize {
        self.script.under_way.load(Ordering::SeqCst)
    }

    /// Returns the peak number of concurrent snapshots.
    pub(super) fn at_once(&self) -> usize {
        self.script.at_once.load(Ordering::SeqCst)
    }
}

/// Counts a request as long as its client waits.
struct InFlightGuard<'a>(&'a Script);

impl<'a> InFlightGuard<'a> {
    fn new(script: &'a Script) -> Self {
        let now = script.under_way.fetch_add(1, Ordering::SeqCst) + 1;
        script.at_once.fetch_max(now, Ordering::SeqCst);
        Self(script)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Service for Script {
    fn access(_path: &str) -> Option<Access> {
        Some(Access::Anyone)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        let _counted = (request.method() == "POST").then(|| InFlightGuard::new(self));
        if request.uri().path() == "/healthz" {
            return serve::empty(if self.leads.load(Ordering::SeqCst) {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            });
        }
        let asked = format!("{} {}", request.method(), request.uri());
        self.asked.lock().unwrap().push(asked);
        let newest = || self.newest.lock().unwrap().clone();
        if request.uri().path() == "/snapshot/latest" {
            let body = json!({ "fullSnapshot": newest(), "deltaSnapshots": null });
            return json(&body);
        }
        if request.uri().path() != "/snapshot/verify" {
            // etcd-druid uses the same method.
            assert_eq!(request.method(), "POST");
            assert_eq!(request.headers()["content-length"], "0");
        }
        let does = {
            let mut does = self.does.lock().unwrap();
            let next = does.last().cloned().unwrap();
            if does.len() > 1 {
                does.pop();
            }
            next
        };
        match does {
            SnapshotBehavior::Takes(after) => {
                tokio::time::sleep(after).await;
                self.store_snapshot(clock::now());
                json(&newest())
            }
            SnapshotBehavior::Hangs => {
                self.released.subscribe().wait_for(|it| *it).await.unwrap();
                self.store_snapshot(clock::now());
                json(&newest())
            }
            SnapshotBehavior::Says(status, body) => serve::reply(
                StatusCode::from_u16(status).unwrap(),
                "application/json",
                body,
            ),
        }
    }
}

impl Script {
    fn store_snapshot(&self, now: jiff::Timestamp) {
        let created = jiff::Timestamp::from_second(now.as_second()).unwrap();
        *self.newest.lock().unwrap() = json!({
            "kind": "Full", "snapName": format!("Full-{}", now.as_millisecond()),
            "startRevision": 0, "lastRevision": 7, "createdOn": created.to_string(), "isFinal": false,
        });
    }
}

fn json(body: &Value) -> ServerResponse {
    serve::reply(StatusCode::OK, "application/json", body.to_string())
}
