//! The server of the webhook "etcd component protection". Every replica runs it, not only the leader, because the API
//! server may call any replica.
//!
//! `answer.rs` handles requests, `certificate.rs` rotates the certificate, `pair.rs` issues and parses certificates,
//! and `callers.rs` reads and updates the `ValidatingWebhookConfiguration`.

mod answer;
mod callers;
mod certificate;
mod pair;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use druid_common::web::serve;
use druid_common::web::serve::tls::Certificates;
use druid_operator_core::config::{Protection, WebhookServer};
use druid_operator_core::webhook::certificate::{CONFIGURATION, SECRET, Terms};
use druid_operator_core::webhook::metrics::WebhookMetrics;
use druid_util::certificate::{CertificateUsage, expiry, not_after};
use kube::Client;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The interval at which certificate files are read.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) rules: Protection,
    /// Includes the directory of an externally provided certificate.
    pub(super) server: WebhookServer,
    /// The namespace of the operator and its certificate Secret.
    pub(super) namespace: String,
    /// The name of the `ValidatingWebhookConfiguration`.
    pub(super) configuration: String,
    /// The name of the Secret with the self-managed certificate.
    pub(super) secret: String,
    /// The validity of self-managed certificates.
    pub(super) terms: Terms,
    pub(super) metrics: Counts,
}

impl Settings {
    /// Returns settings with the default object names and certificate lifetime.
    pub(super) fn new(
        rules: Protection,
        server: WebhookServer,
        namespace: String,
        metrics: Counts,
    ) -> Self {
        Self {
            rules,
            server,
            namespace,
            configuration: CONFIGURATION.to_owned(),
            secret: SECRET.to_owned(),
            terms: Terms::default(),
            metrics,
        }
    }
}

/// A shared handle to the webhook's metrics.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts(Arc<Mutex<WebhookMetrics>>);

impl Counts {
    fn with(&self, count: impl FnOnce(&mut WebhookMetrics)) {
        count(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fmt(f)
    }
}

pub(super) struct End {
    /// Starts draining: each response closes its connection, so that clients move to another replica.
    pub(super) leaves: watch::Receiver<bool>,
    /// Stops the server.
    pub(super) stop: watch::Receiver<bool>,
}

/// Serves the webhook until `end` stops it. `ready` reports whether it serves a trusted certificate.
pub(super) async fn run(
    client: Client,
    settings: Settings,
    listener: TcpListener,
    ready: watch::Sender<bool>,
    end: End,
) {
    let End { leaves, mut stop } = end;
    let service = answer::Webhook::new(
        client.clone(),
        settings.rules.clone(),
        settings.metrics.clone(),
        leaves,
    );
    let directory = Path::new(&settings.server.certificates);
    let ended = stop.clone();
    let serving = async {
        let certificates = if directory.is_dir() {
            from_files(directory, &settings.metrics, &ready).await
        } else {
            tracing::info!(
                secret = settings.secret,
                "server.webhooks.serverCertDir is not a directory; using a self-managed certificate"
            );
            Certificates::Given(certificate::keep(client, settings.clone(), ready).await)
        };
        serve::serve(listener, Some(certificates), Arc::new(service), ended).await;
    };
    tokio::select! {
        () = serving => {}
        // A running server shuts down gracefully by itself. This branch ends a wait for the first certificate.
        () = shutdown_deadline(&mut stop) => {}
    }
}

/// Completes when the grace period after `stop` has passed.
async fn shutdown_deadline(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|it| *it).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
}

/// Loads the certificate from `server.webhooks.serverCertDir`, using etcd-druid's file names.
async fn from_files(
    directory: &Path,
    metrics: &Counts,
    ready: &watch::Sender<bool>,
) -> Certificates {
    let (cert, key) = (directory.join("tls.crt"), directory.join("tls.key"));
    let certificates = loop {
        match Certificates::read(&cert, &key) {
            Ok(certificates) => break certificates,
            Err(error) => tracing::error!(
                %error,
                "cannot load the webhook certificate from server.webhooks.serverCertDir; provide tls.crt and tls.key, \
                 or remove the directory to use a self-managed certificate"
            ),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    ready.send_replace(true);
    let metrics = metrics.clone();
    tokio::spawn(async move {
        loop {
            let pem = tokio::fs::read(&cert).await.unwrap_or_default();
            let each = CertificateDer::pem_slice_iter(&pem);
            let each = each.filter_map(|it| not_after(&it.ok()?).ok());
            if let Some(expires) = expiry(CertificateUsage::Own, each) {
                metrics.with(|it| it.serves_until(expires));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    certificates
}
