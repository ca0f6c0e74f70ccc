//! Serves `/healthz`, `/readyz` and `/metrics`.

use std::fmt;

use druid_common::web::serve::{self, ServerResponse, Service, gzip};
use druid_operator_core::Gates;
use druid_operator_core::metrics::OperatorInfo;
use druid_util::routes::{Access, Listener};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use tokio::sync::watch;

use super::{compaction, etcds, ops_task, webhook};

/// The content type of the Prometheus text format.
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The operator's lifecycle stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for the CRDs.
    Starting,
    /// Another replica is the leader.
    Standby,
    Leading,
    Stopping,
}

impl Stage {
    fn readiness(self) -> (StatusCode, &'static str) {
        match self {
            Self::Starting => (StatusCode::SERVICE_UNAVAILABLE, "waiting for the CRDs\n"),
            Self::Standby => (StatusCode::OK, "ok: standby\n"),
            Self::Leading => (StatusCode::OK, "ok: leader\n"),
            Self::Stopping => (StatusCode::SERVICE_UNAVAILABLE, "shutting down\n"),
        }
    }
}

/// The state behind the three endpoints.
#[derive(Debug)]
pub(super) struct Health {
    pub(super) stage: watch::Receiver<Stage>,
    pub(super) gates: Gates,
    pub(super) lease: Option<String>,
    pub(super) etcds: etcds::Counts,
    pub(super) tasks: ops_task::Counts,
    pub(super) compaction: compaction::Counts,
    /// `None` if the webhook is disabled.
    pub(super) webhook: Option<WebhookReadiness>,
}

#[derive(Debug)]
pub(super) struct WebhookReadiness {
    /// Whether the webhook can serve the API server's requests.
    pub(super) ready: watch::Receiver<bool>,
    pub(super) metrics: webhook::Counts,
}

impl Service for Health {
    fn access(path: &str) -> Option<Access> {
        Listener::Operator.access(path)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        match request.uri().path() {
            "/healthz" => serve::text(StatusCode::OK, "ok\n"),
            "/readyz" => {
                let (status, body) = self.readiness();
                serve::text(status, body)
            }
            // The metrics of 10,000 Etcds are 35 MB of text.
            "/metrics" => {
                let metrics = fmt::from_fn(|f| self.write_metrics(f));
                gzip::reply(METRICS, metrics)
            }
            _ => serve::not_found(),
        }
    }
}

impl Health {
    /// Reports the pod as not ready until its webhook works, so that the Service routes no request to it.
    fn readiness(&self) -> (StatusCode, &'static str) {
        let stage = self.stage.borrow().readiness();
        let webhook = self.webhook.as_ref();
        if stage.0 == StatusCode::OK && webhook.is_some_and(|it| !*it.ready.borrow()) {
            let body = "the webhook has no certificate yet that the API server trusts\n";
            return (StatusCode::SERVICE_UNAVAILABLE, body);
        }
        stage
    }

    fn write_metrics(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let about = OperatorInfo {
            version: druid_common::build::VERSION,
            gates: self.gates,
            lease: self.lease.as_deref(),
            leads: *self.stage.borrow() == Stage::Leading,
        };
        write!(f, "{about}{}{}{}", self.etcds, self.tasks, self.compaction)?;
        let mut webhook = self.webhook.iter();
        webhook.try_for_each(|it| write!(f, "{}", it.metrics))
    }
}
