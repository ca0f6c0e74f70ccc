//! The readiness probe: etcd is ready while it serves a periodic linearizable read. `/readyz` also fails while
//! the member waits for authentication or for its links, is stopping, has diverged, or is being defragmented or removed,
//! which keeps it out of the client Service.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use druid_common::web::serve::{self, ServerResponse, Service};
use druid_etcd::Tls;
use druid_util::routes::{Access, Listener};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use tokio::sync::{SetOnce, mpsc};

use super::settings::Settings;
use super::{Args, StopRequest};
use crate::clients::{Clients, ClientsError};

const INTERVAL_WHILE_UNREADY: Duration = Duration::from_millis(100);
const INTERVAL_WHILE_READY: Duration = Duration::from_secs(1);
/// The timeout of a read. A read that waits for quorum succeeds as soon as quorum is reached.
const DEADLINE: Duration = Duration::from_secs(2);
/// How long reads may fail before etcd counts as not ready. An election must not take all members out of the Service.
const FAILURE_TOLERANCE: Duration = Duration::from_secs(4);
/// The certificates are reloaded after this many failures, because they may have been renewed.
const RELOAD_AFTER_FAILURES: u32 = 10;
/// The key to read. It does not have to exist.
const KEY: &[u8] = b"foo";

/// The readiness state of etcd.
#[derive(Debug)]
pub(crate) struct Probe {
    endpoint: String,
    tls: Tls,
    ready: AtomicBool,
    ever: SetOnce<()>,
    has_passed_gate: AtomicBool,
    stopping: AtomicBool,
    out_of_service: AtomicBool,
}

impl Probe {
    /// Starts probing in the background, until the last `Arc` is dropped.
    pub(crate) fn start(args: &Args, settings: &Settings) -> Arc<Self> {
        let scheme = if settings.client_tls { "https" } else { "http" };
        let host = match args.etcd_server_name.as_str() {
            "" => "localhost",
            name => name,
        };
        let given = |path: &Option<PathBuf>| path.clone().filter(|_| settings.client_tls);
        let probe = Arc::new(Self {
            endpoint: format!("{scheme}://{host}:{}", args.etcd_client_port),
            tls: Tls {
                ca: given(&settings.ca),
                cert: given(&args.etcd_client_cert_path),
                key: given(&args.etcd_client_key_path),
            },
            ready: AtomicBool::new(false),
            ever: SetOnce::new(),
            has_passed_gate: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            out_of_service: AtomicBool::new(false),
        });
        tokio::spawn(watch(Arc::downgrade(&probe)));
        probe
    }

    /// Returns whether a read has succeeded recently.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    /// Returns whether etcd has ever been ready.
    pub(crate) fn was_ready(&self) -> bool {
        self.ever.initialized()
    }

    /// Returns once etcd has been ready.
    pub(crate) async fn first_readiness(&self) {
        self.ever.wait().await;
    }

    pub(crate) fn set_gate_passed(&self) {
        self.has_passed_gate.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_out_of_service(&self, is_requested: bool) {
        self.out_of_service.store(is_requested, Ordering::Relaxed);
    }

    fn belongs_in_service(&self) -> bool {
        self.is_ready()
            && self.has_passed_gate.load(Ordering::Relaxed)
            && !self.stopping.load(Ordering::Relaxed)
            && !self.out_of_service.load(Ordering::Relaxed)
    }

    /// Creates etcd clients with the current certificates.
    pub(crate) fn clients(&self) -> Result<Clients, ClientsError> {
        let endpoint = self
            .endpoint
            .parse()
            .map_err(|source| ClientsError::Endpoint {
                flag: "--etcd-server-name and --etcd-client-port",
                source,
            })?;
        Clients::new(endpoint, Vec::new(), self.tls.clone(), None)
    }

    fn record(&self, ready: bool, why: &dyn std::fmt::Display) {
        if self.ready.swap(ready, Ordering::Relaxed) != ready {
            if ready {
                // Only the first readiness sets the value.
                let _ = self.ever.set(());
                tracing::info!("etcd is ready");
            } else {
                tracing::warn!(%why, "etcd is no longer ready");
            }
        }
    }
}

async fn watch(probe: std::sync::Weak<Probe>) {
    let mut client = None;
    let mut failures: u32 = 0;
    let mut last_success = Instant::now();
    loop {
        let Some(probe) = probe.upgrade() else { return };
        if client.is_none() || failures % RELOAD_AFTER_FAILURES == RELOAD_AFTER_FAILURES - 1 {
            match probe.clients() {
                Ok(clients) => client = Some(clients.local()),
                Err(why) if failures.is_multiple_of(RELOAD_AFTER_FAILURES * 60) => {
                    tracing::error!(%why, "creating the readiness probe client failed");
                }
                Err(_) => {}
            }
        }
        let (ready, why) = match &client {
            None => (false, "no etcd client".to_owned()),
            Some(client) => match client.get(KEY, true, DEADLINE).await {
                Ok(_) => (true, String::new()),
                // A denial also proves readiness, because etcd confirms quorum before it checks permissions.
                Err(error) => (error.is_access_denied(), error.to_string()),
            },
        };
        if ready {
            last_success = Instant::now();
        }
        if ready || last_success.elapsed() > FAILURE_TOLERANCE {
            probe.record(ready, &why);
        }
        failures = if ready { 0 } else { failures.wrapping_add(1) };
        drop(probe);
        tokio::time::sleep(if ready {
            INTERVAL_WHILE_READY
        } else {
            INTERVAL_WHILE_UNREADY
        })
        .await;
    }
}

/// Serves `/readyz` and `/stop`.
#[derive(Debug)]
pub(crate) struct Answers {
    probe: Arc<Probe>,
    stop_sender: mpsc::Sender<StopRequest>,
}

impl Answers {
    pub(crate) fn new(probe: Arc<Probe>, stop_sender: mpsc::Sender<StopRequest>) -> Self {
        Self { probe, stop_sender }
    }
}

impl Service for Answers {
    fn access(path: &str) -> Option<Access> {
        Listener::StartEtcd.access(path)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        match request.uri().path() {
            "/readyz" if self.probe.belongs_in_service() => serve::empty(StatusCode::OK),
            "/readyz" => serve::empty(StatusCode::SERVICE_UNAVAILABLE),
            "/stop" => {
                if request.method() == Method::POST {
                    // A full queue already contains a stop request.
                    let _ = self.stop_sender.try_send(StopRequest::Stop);
                }
                serve::empty(StatusCode::OK)
            }
            _ => serve::not_found(),
        }
    }
}
