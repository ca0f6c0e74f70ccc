//! Rotates the webhook's self-managed certificate, and serves a new certificate once the API server trusts it. The
//! Secret and the `ValidatingWebhookConfiguration` hold all progress, so any reconcile can resume a rotation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use druid_api::names;
use druid_common::clock;
use druid_operator_core::webhook::certificate::{
    Authority, Caller, CertificateProblem, CertificateSecret, Change, Pair, RenewalReason, Step,
    change, is_trusted, next,
};
use futures_util::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, watcher};
use thiserror::Error;
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;

use super::{Settings, callers, pair};
use crate::request::{ApiError, with_timeout};

/// The requeue delay after a write. The watch event usually arrives sooner.
const REQUEUE_AFTER_WRITE: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum time between reconciles.
const RESYNC_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Debug, Error)]
enum RenewalError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("cannot issue a webhook certificate: {0}")]
    Issue(#[from] rcgen::Error),
}

/// Starts the rotation, and returns once a certificate is available. `ready` reports whether it is trusted.
pub(super) async fn keep(
    client: Client,
    settings: Settings,
    ready: watch::Sender<bool>,
) -> watch::Receiver<TlsAcceptor> {
    let gvk = ("admissionregistration.k8s.io", "v1");
    let gvk = GroupVersionKind::gvk(gvk.0, gvk.1, "ValidatingWebhookConfiguration");
    let configurations = Api::all_with(client.clone(), &ApiResource::from_gvk(&gvk));
    let secrets = Api::<Secret>::namespaced(client, &settings.namespace);
    let changed = Arc::new(Notify::new());
    let only = |name: &str| watcher::Config::default().fields(&format!("metadata.name={name}"));
    let events = watcher(configurations.clone(), only(&settings.configuration));
    tokio::spawn(listen(events.default_backoff(), Arc::clone(&changed)));
    let events = watcher(secrets.clone(), only(&settings.secret));
    tokio::spawn(listen(events.default_backoff(), Arc::clone(&changed)));
    let (acceptor_sender, mut acceptors) = watch::channel(None);
    let renewer = CertificateRenewer {
        configurations,
        secrets,
        settings,
        ready,
        acceptor_sender,
        serves: None,
        trusted: None,
        problem: None,
    };
    tokio::spawn(renewer.run(changed));
    let first = loop {
        if let Some(acceptor) = acceptors.borrow_and_update().clone() {
            break acceptor;
        }
        if acceptors.changed().await.is_err() {
            // The sender is dropped only when the process exits.
            std::future::pending::<()>().await;
        }
    };
    let (sender, patched) = watch::channel(first);
    tokio::spawn(async move {
        while acceptors.changed().await.is_ok() {
            if let Some(acceptor) = acceptors.borrow_and_update().clone() {
                sender.send_replace(acceptor);
            }
        }
    });
    patched
}

async fn listen<K>(
    events: impl futures_util::Stream<Item = watcher::Result<watcher::Event<K>>>,
    changed: Arc<Notify>,
) {
    let mut events = std::pin::pin!(events);
    while let Some(event) = events.next().await {
        match event {
            Ok(_) => changed.notify_one(),
            Err(error) => tracing::warn!(%error, "webhook certificate watch failed; retrying"),
        }
    }
}

struct CertificateRenewer {
    configurations: Api<DynamicObject>,
    secrets: Api<Secret>,
    settings: Settings,
    ready: watch::Sender<bool>,
    acceptor_sender: watch::Sender<Option<TlsAcceptor>>,
    /// The certificate being served.
    serves: Option<Pair>,
    /// The stored certificate's CA, and the time at which it was first observed to be trusted.
    trusted: Option<(Vec<u8>, Timestamp)>,
    /// The last problem that was logged.
    problem: Option<CertificateProblem>,
}

impl CertificateRenewer {
    async fn run(mut self, changed: Arc<Notify>) {
        loop {
            let wait = match self.reconcile().await {
                Ok(wait) => wait.min(RESYNC_INTERVAL),
                Err(RenewalError::Api(error)) if error.is_conflict() => {
                    tracing::debug!(%error, "another replica updated the webhook certificate first");
                    REQUEUE_AFTER_WRITE
                }
                Err(error) => {
                    tracing::warn!(%error, "webhook certificate reconcile failed");
                    RETRY_DELAY
                }
            };
            tokio::select! {
                () = changed.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Executes one step, and returns the time until the next step is due.
    async fn reconcile(&mut self) -> Result<Duration, RenewalError> {
        let (api, name) = (&self.configurations, &self.settings.configuration);
        let call = "read the ValidatingWebhookConfiguration of the webhook";
        let configuration = with_timeout(call, api.get_opt(name)).await?;
        let call = "read the Secret with the certificate of the webhook";
        let secret = with_timeout(call, self.secrets.get_opt(&self.settings.secret)).await?;
        let now = clock::now();
        let callers = configuration.as_ref().map(callers::callers);
        let callers = callers.unwrap_or_default();
        let names = callers.iter().filter_map(|it| it.server.clone()).collect();
        let (stored, acceptor) = pair::read(secret.as_ref(), &names, now);
        let changes = self.serve(&stored, acceptor, &callers, now);
        let step = next(&stored, &callers, now, self.settings.terms);
        self.report_problem(&step);
        let until = match step {
            Step::Issue { why, names, before } => {
                self.issue(secret, &why, &names, &before, now).await?;
                return Ok(REQUEUE_AFTER_WRITE);
            }
            Step::PublishCaBundle(trusted) => {
                if let Some(configuration) = configuration {
                    self.write_ca_bundle(configuration, &trusted).await?;
                }
                return Ok(REQUEUE_AFTER_WRITE);
            }
            Step::WaitUntil(until) => changes.map_or(until, |it| it.min(until)),
            Step::Stuck(_) => return Ok(RESYNC_INTERVAL),
        };
        let wait = Duration::try_from(until.duration_since(now)).unwrap_or_default();
        Ok(wait.max(Duration::from_millis(20)))
    }

    /// Switches to the stored certificate if that is due. Returns the time of a pending switch.
    fn serve(
        &mut self,
        stored: &CertificateSecret,
        acceptor: Option<TlsAcceptor>,
        callers: &[Caller],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let mut again = None;
        if let (CertificateSecret::Pair(pair), Some(acceptor)) = (stored, acceptor) {
            let since = self.trusted_since(&pair.authority, callers, now);
            let serves = self.serves.as_ref();
            let serves = serves.map(|it| (it.certificate.as_slice(), it.expires));
            match change(serves, pair, since, now, self.settings.terms) {
                Change::No => {}
                Change::At(when) => again = Some(when),
                Change::Now => {
                    let expires = pair.expires;
                    tracing::info!(%expires, "serving the webhook certificate from the Secret");
                    self.settings.metrics.with(|it| it.serves_until(expires));
                    self.serves = Some(pair.clone());
                    self.acceptor_sender.send_replace(Some(acceptor));
                }
            }
        }
        let serves = self.serves.as_ref();
        let trusted = serves.is_some_and(|it| is_trusted(&it.authority, callers));
        let ready = callers.is_empty() || trusted;
        self.ready
            .send_if_modified(|it| std::mem::replace(it, ready) != ready);
        again
    }

    fn trusted_since(
        &mut self,
        authority: &[u8],
        callers: &[Caller],
        now: Timestamp,
    ) -> Option<Timestamp> {
        if callers.is_empty() || !is_trusted(authority, callers) {
            self.trusted = None;
            return None;
        }
        match &self.trusted {
            Some((known, since)) if known == authority => Some(*since),
            Some(_) | None => {
                self.trusted = Some((authority.to_vec(), now));
                Some(now)
            }
        }
    }

    /// Logs a problem once for as long as it persists.
    fn report_problem(&mut self, step: &Step) {
        let problem = match step {
            Step::Stuck(problem) => Some(*problem),
            Step::Issue { .. } | Step::PublishCaBundle(_) | Step::WaitUntil(_) => None,
        };
        if let Some(problem) = problem
            && self.problem != Some(problem)
        {
            tracing::error!(
                secret = self.settings.secret,
                configuration = self.settings.configuration,
                "{problem}"
            );
        }
        self.problem = problem;
    }

    /// Issues a certificate and stores it in the Secret, unless the Secret has changed since it was read.
    async fn issue(
        &self,
        secret: Option<Secret>,
        why: &RenewalReason,
        names: &BTreeSet<String>,
        before: &[Authority],
        now: Timestamp,
    ) -> Result<(), RenewalError> {
        let data = pair::issue(names, before, now, self.settings.terms)?;
        let name = &self.settings.secret;
        let mark = names::WEBHOOK_CERTIFICATE.to_owned();
        let value = "made and renewed by the operator".to_owned();
        let version = secret
            .as_ref()
            .and_then(kube::ResourceExt::resource_version);
        let object = Secret {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                annotations: Some([(mark, value)].into()),
                resource_version: version,
                ..ObjectMeta::default()
            },
            string_data: Some(data),
            // The type of a Secret is immutable.
            type_: secret.is_none().then(|| "kubernetes.io/tls".to_owned()),
            ..Secret::default()
        };
        if secret.is_some() {
            let (params, patch) = (PatchParams::default(), Patch::Merge(&object));
            let patched = self.secrets.patch_metadata(name, &params, &patch);
            with_timeout("write the certificate of the webhook", patched).await?;
        } else {
            let params = PostParams::default();
            let created = self.secrets.create(&params, &object);
            with_timeout("create the Secret with the webhook's certificate", created).await?;
        }
        tracing::info!(secret = name, "issued a webhook certificate: {why}");
        Ok(())
    }

    /// Updates `caBundle`, unless the configuration has changed since it was read.
    async fn write_ca_bundle(
        &self,
        configuration: DynamicObject,
        trusted: &[Authority],
    ) -> Result<(), RenewalError> {
        let name = &self.settings.configuration;
        let patched = callers::with_ca_bundle(configuration, trusted);
        let params = PostParams::default();
        let replaced = self.configurations.replace(name, &params, &patched);
        with_timeout("update the CA bundle of the webhook", replaced).await?;
        let authorities = trusted.len();
        tracing::info!(authorities, "updated the CA bundle of the webhook");
        Ok(())
    }
}
