//! The client with which `start-etcd` requests an initialization and the configuration, and waits until the member
//! may enter the client Service. The sidecar may not be running yet, so failures are logged and retried indefinitely.

use std::time::{Duration, Instant};

use bytes::Bytes;
use druid_common::web::{HttpClient, HttpError, HttpResponse, Trust};
use druid_sidecar_core::handshake::{self, Handshake, Next, Status};
use druid_sidecar_core::initialize::ValidationMode;
use druid_sidecar_core::marker;
use druid_upgrade::etcd::version::Minor;
use druid_util::routes::SidecarRoute;
use http::StatusCode;
use thiserror::Error;

use super::Args;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// `/config` queries the other members, which is slow in etcd-backup-restore.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(90);
/// Each check of a closed gate reads all member Leases.
const GATE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The sidecar queries the API server first.
const HIBERNATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum interval between identical log messages.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
enum RequestError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("{url}: {status}: {body}")]
    Rejected {
        url: String,
        status: StatusCode,
        body: String,
    },
    #[error(transparent)]
    UnknownStatus(#[from] handshake::UnknownStatus),
}

#[derive(Debug)]
pub(crate) struct Sidecar {
    url: String,
    http_client: HttpClient,
}

/// Logs a failure when it changes, and otherwise once per [`LOG_INTERVAL`].
#[derive(Debug, Default)]
struct ThrottledLog {
    last: Option<(String, Instant)>,
    failures: u32,
}

impl ThrottledLog {
    /// Records a failure and returns the retry delay.
    fn record(&mut self, what: &'static str, why: String) -> Duration {
        let is_repeat = self
            .last
            .as_ref()
            .is_some_and(|(message, when)| *message == why && when.elapsed() < LOG_INTERVAL);
        if !is_repeat {
            tracing::warn!(why, "{what}; retrying");
            self.last = Some((why, Instant::now()));
        }
        self.failures = self.failures.saturating_add(1);
        handshake::pause(self.failures)
    }

    fn reset(&mut self) {
        self.failures = 0;
    }
}

impl Sidecar {
    pub(crate) fn new(args: &Args) -> Result<Self, HttpError> {
        let trust = match &args.backup_restore_ca_cert_bundle_path {
            Some(path) => Trust::of_file(path)?,
            None => Trust::default(),
        };
        Ok(Self {
            url: args.sidecar_url(),
            http_client: HttpClient::new(&trust)?,
        })
    }

    /// Waits for a successful initialization, then returns etcd's configuration.
    pub(crate) async fn prepare(&self, mode: ValidationMode, version: Option<Minor>) -> Bytes {
        self.initialize(mode, version).await;
        self.config().await
    }

    /// Returns once the member may enter the client Service. A sidecar without the route has no such gate.
    pub(crate) async fn pass_service_gate(&self) {
        let url = format!("{}{}", self.url, SidecarRoute::ServiceGate);
        let mut problems = ThrottledLog::default();
        loop {
            let why = match self.http_client.get(&url, REQUEST_TIMEOUT).await {
                Ok(answer) if answer.status != StatusCode::SERVICE_UNAVAILABLE => return,
                Ok(answer) => answer.text(),
                Err(error) => error.to_string(),
            };
            problems.record("the member stays out of the client Service", why);
            tokio::time::sleep(GATE_POLL_INTERVAL).await;
        }
    }

    /// Returns whether all members are stopping. An earlier sidecar lacks the route, and any sidecar stops its server
    /// early unless it has a final delta snapshot to wait for.
    pub(crate) async fn is_hibernating(&self) -> bool {
        let url = format!("{}{}", self.url, SidecarRoute::Hibernating);
        let answer = self.http_client.get(&url, HIBERNATION_TIMEOUT).await;
        answer.is_ok_and(|answer| answer.text().trim() == "true")
    }

    async fn initialize(&self, mode: ValidationMode, version: Option<Minor>) {
        let mut handshake = Handshake::default();
        let mut problems = ThrottledLog::default();
        tracing::info!(
            sidecar = self.url,
            mode = marker::mode_parameter(mode),
            "waiting for initialization"
        );
        loop {
            let polled_at = Instant::now();
            let next = match self.status().await {
                Ok(status) => handshake.on(status),
                Err(error) => {
                    let pause = problems.record("sidecar does not respond", error.to_string());
                    tokio::time::sleep(pause).await;
                    continue;
                }
            };
            let pause = match next {
                Next::Done => return,
                Next::Wait(pause) => pause.saturating_sub(polled_at.elapsed()),
                Next::Again(pause) => {
                    tracing::error!(?pause, "initialization failed; see the sidecar's log");
                    pause
                }
                Next::Begin => match self.begin(mode, version).await {
                    Ok(()) => handshake.begun(),
                    Err(error) => {
                        problems.record("initialization request failed", error.to_string())
                    }
                },
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn status(&self) -> Result<Status, RequestError> {
        let path = format!(
            "{}?{}=true",
            SidecarRoute::InitializationStatus,
            handshake::WAIT_PARAMETER
        );
        let answer = self.get(&path, REQUEST_TIMEOUT).await?;
        Ok(answer.text().parse()?)
    }

    async fn begin(
        &self,
        mode: ValidationMode,
        version: Option<Minor>,
    ) -> Result<(), RequestError> {
        let mode = marker::mode_parameter(mode);
        let route = SidecarRoute::StartInitialization;
        let path = match version {
            Some(version) => format!("{route}?mode={mode}&version={version}"),
            None => format!("{route}?mode={mode}"),
        };
        self.get(&path, REQUEST_TIMEOUT).await.map(|_| ())
    }

    async fn config(&self) -> Bytes {
        let mut problems = ThrottledLog::default();
        loop {
            match self.get(SidecarRoute::Config.path(), CONFIG_TIMEOUT).await {
                Ok(answer) => {
                    problems.reset();
                    tracing::info!("initialization complete; configuration received");
                    return answer.body;
                }
                Err(error) => {
                    let pause = problems
                        .record("fetching the etcd configuration failed", error.to_string());
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    async fn get(&self, path: &str, deadline: Duration) -> Result<HttpResponse, RequestError> {
        let url = format!("{}{path}", self.url);
        let answer = self.http_client.get(&url, deadline).await?;
        if answer.status == StatusCode::OK {
            Ok(answer)
        } else {
            Err(RequestError::Rejected {
                url,
                status: answer.status,
                body: answer.text(),
            })
        }
    }
}
