//! The connection between an operator and the API server, which injects crashes, stalls and rejected requests.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{Method, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::cluster::{FakeCluster, Node};
use super::server::{Rejection, Request};

/// One operator's connection to the API server.
pub(super) struct ApiConnection {
    cluster: Arc<Mutex<FakeCluster>>,
    state: Mutex<State>,
    stops: Notify,
    wakes: Notify,
}

#[derive(Default)]
struct State {
    writes: Vec<String>,
    /// Writes left before the operator crashes.
    dies: Option<u8>,
    /// Requests left before the operator hangs.
    hangs: Option<u8>,
    /// Alternatively, the operator hangs at the next request with this method, and this kind or object name.
    hangs_at: Option<(Method, &'static str)>,
    /// Requests allowed after the hang.
    more: u8,
    /// Requests left before the operator exits.
    ends: Option<u8>,
    refused: u8,
    hung: bool,
}

impl ApiConnection {
    pub(super) fn new(cluster: Arc<Mutex<FakeCluster>>) -> Self {
        Self {
            cluster,
            state: Mutex::default(),
            stops: Notify::new(),
            wakes: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn refuse(&self, many: u8) {
        self.state().refused = many;
    }

    pub(super) fn die_after(&self, writes: u8) {
        self.state().dies = Some(writes);
    }

    pub(super) fn hang_after(&self, requests: u8) {
        self.state().hangs = Some(requests);
    }

    pub(super) fn hang_at(&self, method: Method, target: &'static str) {
        self.state().hangs_at = Some((method, target));
    }

    pub(super) fn goes_on_with(&self, more: u8) {
        self.state().more = more;
    }

    pub(super) fn more(&self) -> u8 {
        self.state().more
    }

    pub(super) fn end_faults(&self) {
        let mut state = self.state();
        (state.refused, state.dies, state.hangs) = (0, None, None);
    }

    pub(super) fn writes(&self) -> Vec<String> {
        self.state().writes.clone()
    }

    /// Waits until the operator stops. Returns `true` if it hangs and can be resumed.
    pub(super) async fn stops(&self) -> bool {
        self.stops.notified().await;
        self.state().hung
    }

    /// Resumes the operator, which exits after `more` requests.
    pub(super) fn wake(&self, more: u8) {
        let mut state = self.state();
        (state.hung, state.ends) = (false, Some(more));
        self.wakes.notify_one();
    }

    async fn hang_or_end(&self, request: &Request) {
        let hangs = {
            let mut state = self.state();
            state.hangs = state.hangs.map(|it| it.saturating_sub(1));
            let is_it = |(method, target): &mut (Method, &str)| {
                *method == request.method
                    && (*target == request.kind || request.name.as_deref() == Some(*target))
            };
            let hangs = state.hangs == Some(0) || state.hangs_at.take_if(is_it).is_some();
            if hangs {
                (state.hangs, state.hung) = (None, true);
            }
            hangs
        };
        if hangs {
            self.stops.notify_one();
            self.wakes.notified().await;
        }
        if self.state().ends == Some(0) {
            self.stops.notify_one();
            std::future::pending::<()>().await;
        }
    }

    async fn answer(&self, request: Request) -> Result<String, Rejection> {
        self.hang_or_end(&request).await;
        let is_write = request.is_write();
        let patches_pod = request.kind == "pods" && request.method == Method::PATCH;
        let patches_images = patches_pod && !request.body["spec"].is_null();
        let answer = {
            let mut state = self.state();
            state.ends = state.ends.map(|it| it - 1);
            if state.refused > 0 {
                state.refused -= 1;
                return Err([
                    (429, "TooManyRequests"),
                    (409, "Conflict"),
                    (500, "InternalError"),
                ][usize::from(state.refused % 3)]);
            }
            let mut cluster = self.cluster.lock().unwrap();
            cluster.server.admit(&request)?;
            cluster.maybe_evict(is_write);
            if is_write {
                let Request {
                    method, kind, name, ..
                } = &request;
                let name = name.as_deref().unwrap_or_default();
                let write = format!("{method} {kind}/{name} {}", request.body);
                super::trace(cluster.now, format_args!("{write}"));
                state.writes.push(write);
                if kind == "statefulsets" {
                    cluster.check_replicas(name, &request.body);
                }
                if kind == "pods" && (*method == Method::DELETE || patches_images) {
                    cluster.check_restart(name);
                }
            }
            if patches_images && cluster.node == Node::RefusesPatches {
                return Err((403, "Forbidden"));
            }
            if request.kind == "endpointslices" {
                return Ok(cluster.behind(&request).to_string());
            }
            if request.method == Method::GET {
                return cluster.server.read(&request);
            }
            let now = cluster.now;
            let writes_status = request.status && request.kind == "etcds";
            let mut answer = cluster.server.write(request, now);
            if let (Ok(pod), true) = (&mut answer, patches_pod) {
                cluster.patched(pod, patches_images, is_write);
            }
            if let Ok(etcd) = &answer
                && writes_status
            {
                cluster.check_status(etcd);
            }
            answer.map(|it| it.to_string())
        };
        if is_write && answer.is_ok() {
            let dies = {
                let mut state = self.state();
                state.dies = state.dies.map(|it| it.saturating_sub(1));
                state.dies == Some(0)
            };
            if dies {
                self.stops.notify_one();
                std::future::pending::<()>().await;
            }
        }
        answer
    }
}

pub(super) fn client(connection: &Arc<ApiConnection>) -> kube::Client {
    kube::Client::new(Service(Arc::clone(connection)), "n")
}

struct Service(Arc<ApiConnection>);

impl tower::Service<http::Request<Body>> for Service {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let connection = Arc::clone(&self.0);
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let kind = parts.headers.get(http::header::CONTENT_TYPE);
            let apply = kind.is_some_and(|it| it.to_str().unwrap().contains("apply"));
            let request = Request::new(parts.method, &parts.uri, apply, body);
            let (status, body) = match connection.answer(request).await {
                Ok(body) => (200, body),
                Err((code, reason)) => (
                    code,
                    json!({
                        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                        "message": reason, "reason": reason, "code": code,
                    })
                    .to_string(),
                ),
            };
            let body = Full::new(Bytes::from(body));
            Ok(Response::builder().status(status).body(body).unwrap())
        })
    }
}

/// Returns Secrets with new certificates, and their names.
pub(in super::super) fn secrets() -> [(&'static str, Value); 3] {
    let authority = test_support::ca::Authority::new();
    let (certificate, key) = authority.issue(&["client".to_owned()]);
    let [ca, certificate, key] =
        [authority.pem, certificate, key].map(|it| BASE64_STANDARD.encode(it));
    let pair = json!({ "tls.crt": certificate, "tls.key": key });
    [
        ("ca", json!({ "ca.crt": ca })),
        ("server", pair.clone()),
        ("client", pair),
    ]
}

pub(super) fn tls() -> Value {
    json!({
        "tlsCASecretRef": { "name": "ca", "dataKey": "ca.crt" },
        "serverTLSSecretRef": { "name": "server" }, "clientTLSSecretRef": { "name": "client" },
    })
}
