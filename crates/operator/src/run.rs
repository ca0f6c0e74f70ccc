//! The operator's lifecycle: startup, leader election, the controllers and shutdown.

use std::num::NonZeroU16;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use druid_common::web::serve;
use druid_operator_core::Config;
use druid_operator_core::config::{Election, Listen};
use druid_operator_core::crd_check::DefinitionProblem;
use druid_operator_core::images::{ImageVector, ImageVectorError};
use druid_operator_core::ops_task::RETRY_BACKOFF;
use druid_operator_core::permissions::{Permission, used};
use druid_operator_core::render::{HostPaths, Release};
use druid_util::duration::GoDuration;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client};
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use super::args::Args;
use super::client::{ClientError, Clients, clients};
use super::health::{Health, Stage, WebhookReadiness};
use super::identity::OperatorIdentity;
use super::permissions::Permissions;
use super::settings::{self, LoadedSettings};
use super::sidecar_client::Sidecars;
use super::store::Namespaces;
use super::workqueue::CONTROLLER;
use super::{compaction, copy_task, crd_check, election, etcds, ops_task, secrets, webhook};

/// The exit code for an invalid configuration.
const EXIT_INVALID_CONFIG: u8 = 2;
/// How long the controllers may take to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(9);
/// How long Kubernetes may keep routing webhook requests to a terminating pod.
const DRAIN_DELAY: Duration = Duration::from_secs(3);

/// Why the operator stopped without a signal.
#[derive(Debug, Error)]
enum OperatorError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot listen on {field} {port}: {source}")]
    Listen {
        field: &'static str,
        port: u16,
        source: std::io::Error,
    },
    #[error("cannot install signal handlers: {0}")]
    Signals(std::io::Error),
    #[error(transparent)]
    Images(#[from] ImageVectorError),
    #[error(transparent)]
    Undefined(#[from] DefinitionProblem),
    #[error("Lease {lease} was lost; another replica may be the leader now")]
    Lost { lease: String },
    #[error("the {of} controller stopped unexpectedly")]
    Ended { of: &'static str },
    #[error("a controller panicked: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// Runs the operator until it receives SIGTERM or SIGINT.
pub async fn run(args: Args) -> ExitCode {
    let configured = match settings::read(&args) {
        Ok(configured) => configured,
        Err(errors) => {
            for error in errors {
                druid_common::exit::print_error(format_args!("operator: {error}"));
            }
            return EXIT_INVALID_CONFIG.into();
        }
    };
    druid_common::logging::start_as(configured.config.logging);
    for warning in &configured.warnings {
        tracing::warn!("{warning}");
    }
    match Box::pin(operate(&args, configured)).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if let OperatorError::Lost { .. } = error {
                tracing::error!(%error, "restarting the operator");
                let error = restart_process();
                tracing::error!(%error, "restart failed");
            } else {
                tracing::error!(%error, "operator failed");
            }
            std::process::exit(1);
        }
    }
}

/// Re-executes the binary, which stops all work at once: an operator that has lost its Lease must not act. Exiting
/// would do that too, but kubelet delays repeated restarts by up to five minutes. Returns only on failure.
fn restart_process() -> std::io::Error {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    let mut again = Command::new(program);
    let mut args = std::env::args_os();
    if let Some(name) = args.next() {
        again.arg0(name);
    }
    again.args(args).exec()
}

async fn operate(args: &Args, configured: LoadedSettings) -> Result<(), OperatorError> {
    let stopped = watch_signals()?;
    let myself = OperatorIdentity::find(args.namespace.first().map(String::as_str));
    let LoadedSettings { config, images, .. } = configured;
    let bounds = Bounds::of(args, &config, &myself);
    let clients = clients(args.kubeconfig.as_deref(), config.client)?;
    let (sender, stage) = watch::channel(Stage::Starting);
    let (end, ended) = watch::channel(false);
    let (webhook, webhook_readiness) =
        webhook_of(&config, &clients.lease, &myself, &stopped, ended.clone()).await?;
    let health = Arc::new(Health {
        stage,
        gates: config.gates,
        lease: config.election.as_ref().map(|it| it.lease.clone()),
        etcds: etcds::Counts::default(),
        tasks: ops_task::Counts::default(),
        compaction: compaction::Counts::default(),
        webhook: webhook_readiness,
    });
    let port = config.metrics.port;
    let listener = listen("server.metrics.port", config.metrics).await?;
    let server = tokio::spawn(serve::serve(listener, None, Arc::clone(&health), ended));
    tracing::info!(
        version = druid_common::build::full_version(),
        gates = %config.gates,
        etcd = images.etcd_version(Release::Base).map(tracing::field::display),
        etcd_next = images.etcd_version(Release::Next).map(tracing::field::display),
        namespace = %bounds.namespaces,
        identity = myself.identity,
        auto_reconcile = config.etcd.auto_reconcile,
        port,
        "operator starting"
    );
    let operator = Operator {
        copies: copies(&config, &images, &bounds, &myself)?,
        secrets: secrets::Settings {
            workers: config.secret_workers,
            namespaces: bounds.namespaces.clone(),
        },
        etcds: etcds_of(&config, images, &bounds, &myself, health.etcds.clone()),
        tasks: tasks(&config, &bounds, &myself, health.tasks.clone()),
        compaction: compaction_of(&config, &bounds, &myself, health.compaction.clone()),
        used_permissions: used(&config),
        namespaces: bounds.namespaces,
        client: clients.work.clone(),
        sender,
        stopped,
    };
    let leaves = drain_timer(&operator.stopped);
    operator.run(clients, myself, config.election).await?;
    if webhook.is_some() {
        leaves.await?;
    }
    end.send_replace(true);
    // The servers enforce their own grace periods.
    server.await?;
    if let Some(webhook) = webhook {
        webhook.await?;
    }
    tracing::info!("operator stopped");
    Ok(())
}

async fn listen(field: &'static str, at: Listen) -> Result<TcpListener, OperatorError> {
    let (address, port) = (at.address, at.port);
    let listener = serve::listen_at(address, port).await;
    listener.map_err(|source| OperatorError::Listen {
        field,
        port,
        source,
    })
}

/// Starts the webhook, if it is enabled. It runs on every replica until `end`, and drains its connections from
/// `stopped` on. `client` must have no rate limit, because the API server waits for each response.
async fn webhook_of(
    config: &Config,
    client: &Client,
    myself: &OperatorIdentity,
    stopped: &watch::Receiver<bool>,
    end: watch::Receiver<bool>,
) -> Result<(Option<JoinHandle<()>>, Option<WebhookReadiness>), OperatorError> {
    let Some(rules) = config.protection.clone() else {
        return Ok((None, None));
    };
    let server = config.webhook_server.clone();
    let listener = listen("server.webhooks.port", server.listen).await?;
    let metrics = webhook::Counts::default();
    let namespace = myself.namespace.clone();
    let settings = webhook::Settings::new(rules, server, namespace, metrics.clone());
    let (sender, ready) = watch::channel(false);
    let end = webhook::End {
        leaves: stopped.clone(),
        stop: end,
    };
    let running = tokio::spawn(webhook::run(
        client.clone(),
        settings,
        listener,
        sender,
        end,
    ));
    Ok((Some(running), Some(WebhookReadiness { ready, metrics })))
}

/// Returns a task that ends [`DRAIN_DELAY`] after the stop signal.
fn drain_timer(stopped: &watch::Receiver<bool>) -> JoinHandle<()> {
    let mut stopped = stopped.clone();
    tokio::spawn(async move {
        stop_requested(&mut stopped).await;
        tokio::time::sleep(DRAIN_DELAY).await;
    })
}

/// The namespaces and host paths that the operator is restricted to.
struct Bounds {
    namespaces: Namespaces,
    host_paths: HostPaths,
}

impl Bounds {
    fn of(args: &Args, config: &Config, myself: &OperatorIdentity) -> Self {
        Self {
            namespaces: Namespaces(args.namespace.clone()),
            host_paths: HostPaths {
                allowed: config.local_stores.clone(),
                reservations_in: config.isolates_host_paths.then(|| myself.namespace.clone()),
                ..HostPaths::default()
            },
        }
    }
}

fn etcds_of(
    config: &Config,
    images: ImageVector,
    bounds: &Bounds,
    myself: &OperatorIdentity,
    metrics: etcds::Counts,
) -> etcds::Settings {
    etcds::Settings {
        config: config.etcd,
        verification_schedule: config.verification_schedule.clone(),
        rollout: config.rollout.clone(),
        gates: config.gates,
        images,
        namespaces: bounds.namespaces.clone(),
        host_paths: bounds.host_paths.clone(),
        network_policies: config.network_policies.clone(),
        known_clients: config.known_clients,
        image_pull_secrets: config.image_pull_secrets.clone(),
        instance: myself.pod.clone(),
        metrics,
        permissions: Permissions::default(),
    }
}

/// Returns the task controller's settings. The caller sets the namespace.
fn tasks(
    config: &Config,
    bounds: &Bounds,
    myself: &OperatorIdentity,
    metrics: ops_task::Counts,
) -> ops_task::Settings {
    let workers = config.ops_task.workers;
    let metrics_wait = config.compaction.map(|it| it.metrics_wait);
    ops_task::Settings {
        concurrent_syncs: NonZeroU16::try_from(workers).unwrap_or(NonZeroU16::MAX),
        backoff: RETRY_BACKOFF,
        namespace: None,
        watched: bounds.namespaces.clone(),
        host_paths: bounds.host_paths.clone(),
        instance: myself.pod.clone(),
        metrics_wait: GoDuration(metrics_wait.unwrap_or_default().unsigned_abs()),
        sidecars: Sidecars::pods(),
        metrics,
    }
}

/// Returns `None` if compaction is disabled.
fn compaction_of(
    config: &Config,
    bounds: &Bounds,
    myself: &OperatorIdentity,
    metrics: compaction::Counts,
) -> Option<compaction::Settings> {
    Some(compaction::Settings {
        config: config.compaction?,
        limits: druid_operator_core::compaction::Limits::default(),
        namespaces: bounds.namespaces.clone(),
        host_paths: bounds.host_paths.clone(),
        instance: myself.pod.clone(),
        sidecars: Sidecars::pods(),
        metrics,
    })
}

/// Returns `None` if the controller is disabled.
fn copies(
    config: &Config,
    images: &ImageVector,
    bounds: &Bounds,
    myself: &OperatorIdentity,
) -> Result<Option<copy_task::Settings>, OperatorError> {
    let Some(workers) = config.copy_task_workers else {
        return Ok(None);
    };
    Ok(Some(copy_task::Settings {
        workers,
        images: images.images(config.gates.release(None).unwrap_or(Release::Base))?,
        image_pull_secrets: config.image_pull_secrets.clone(),
        namespaces: bounds.namespaces.clone(),
        host_paths: bounds.host_paths.clone(),
        instance: myself.pod.clone(),
    }))
}

struct Operator {
    etcds: etcds::Settings,
    tasks: ops_task::Settings,
    compaction: Option<compaction::Settings>,
    copies: Option<copy_task::Settings>,
    secrets: secrets::Settings,
    used_permissions: Vec<Permission>,
    namespaces: Namespaces,
    client: Client,
    sender: watch::Sender<Stage>,
    stopped: watch::Receiver<bool>,
}

impl Operator {
    /// Waits for the CRDs and for leadership, runs the controllers, and shuts down gracefully.
    async fn run(
        self,
        clients: Clients,
        myself: OperatorIdentity,
        election: Option<Election>,
    ) -> Result<(), OperatorError> {
        let mut stopped = self.stopped.clone();
        tokio::select! {
            defined = crd_check::until_defined(&clients.lease, self.copies.is_some()) => defined?,
            () = stop_requested(&mut stopped) => return Ok(()),
        }
        // The reviews bypass the rate limit, so that they do not delay the first reconciles.
        tokio::spawn(self.etcds.permissions.clone().check(
            clients.lease.clone(),
            self.namespaces.clone(),
            self.used_permissions.clone(),
        ));
        match election {
            None => self.work().await,
            Some(Election { terms, lease }) => {
                let (release, released) = watch::channel(false);
                let api: Api<Lease> = Api::namespaced(clients.lease, &myself.namespace);
                tracing::info!(
                    lease,
                    namespace = myself.namespace,
                    "waiting for the leader election Lease"
                );
                let running = election::start(api, lease.clone(), myself.identity, terms, released);
                self.elected(running, lease, release).await
            }
        }
    }

    async fn elected(
        self,
        mut running: election::Election,
        lease: String,
        release: watch::Sender<bool>,
    ) -> Result<(), OperatorError> {
        self.sender.send_replace(Stage::Standby);
        let mut stopped = self.stopped.clone();
        let working = async {
            tokio::select! {
                // The sender is dropped only when the election ends, which is handled below.
                led = running.leads.wait_for(|it| *it) => match led {
                    Ok(_) => {}
                    Err(_) => std::future::pending().await,
                },
                () = stop_requested(&mut stopped) => {
                    self.sender.send_replace(Stage::Stopping);
                    return Ok(());
                }
            }
            self.work().await
        };
        tokio::select! {
            biased;
            _ = &mut running.task => return Err(OperatorError::Lost { lease }),
            worked = working => worked?,
        }
        release.send_replace(true);
        if tokio::time::timeout(RELEASE_TIMEOUT, running.task)
            .await
            .is_err()
        {
            tracing::warn!(lease, "timed out releasing the leader election Lease");
        }
        Ok(())
    }

    /// Runs the controllers until the stop signal.
    async fn work(self) -> Result<(), OperatorError> {
        self.sender.send_replace(Stage::Leading);
        let mut controllers = JoinSet::new();
        // Tasks queue per Etcd, so each namespace can have its own controller.
        for namespace in self.namespaces.watched() {
            let settings = ops_task::Settings {
                namespace: namespace.map(str::to_owned),
                ..self.tasks.clone()
            };
            let (client, mut stopped) = (self.client.clone(), self.stopped.clone());
            controllers.spawn(CONTROLLER.scope("ops-task", async move {
                ops_task::run(client, settings, stop_requested(&mut stopped)).await;
                "EtcdOpsTask"
            }));
        }
        if let Some(settings) = self.compaction {
            let (client, mut stopped) = (self.client.clone(), self.stopped.clone());
            controllers.spawn(CONTROLLER.scope("compaction", async move {
                compaction::run(client, settings, stop_requested(&mut stopped)).await;
                "snapshot compaction"
            }));
        }
        if let Some(settings) = self.copies {
            let (client, mut stopped) = (self.client.clone(), self.stopped.clone());
            controllers.spawn(CONTROLLER.scope("copy-task", async move {
                copy_task::run(client, settings, stop_requested(&mut stopped)).await;
                "EtcdCopyBackupsTask"
            }));
        }
        let (client, mut stopped) = (self.client.clone(), self.stopped.clone());
        let etcd_channel = super::workqueue::channel();
        let etcd_queue = etcd_channel.0.clone();
        controllers.spawn(CONTROLLER.scope("secret", async move {
            let stop = stop_requested(&mut stopped);
            secrets::run(client, self.secrets, etcd_queue, stop).await;
            "Secret"
        }));
        let (client, mut stopped) = (self.client, self.stopped.clone());
        controllers.spawn(CONTROLLER.scope("etcd", async move {
            let stop = stop_requested(&mut stopped);
            etcds::run(client, self.etcds, etcd_channel, stop).await;
            "Etcd"
        }));
        let mut stopped = self.stopped.clone();
        tokio::select! {
            biased;
            () = stop_requested(&mut stopped) => {}
            Some(ended) = controllers.join_next() => {
                let of = ended?;
                // The stop signal may have arrived after the first branch was polled.
                if !*self.stopped.borrow() {
                    return Err(OperatorError::Ended { of });
                }
            }
        }
        self.sender.send_replace(Stage::Stopping);
        let all = async { while controllers.join_next().await.is_some() {} };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, all).await.is_err() {
            tracing::warn!("controller shutdown timed out; aborting the controller");
        }
        controllers.shutdown().await;
        Ok(())
    }
}

/// Waits for the stop signal, or until its sender is dropped.
async fn stop_requested(stopped: &mut watch::Receiver<bool>) {
    let _ = stopped.wait_for(|it| *it).await;
}

/// Returns a flag that the first signal sets. A second signal exits the process with code 1.
fn watch_signals() -> Result<watch::Receiver<bool>, OperatorError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(OperatorError::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(OperatorError::Signals)?;
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        next_signal(&mut terminate, &mut interrupt).await;
        tracing::info!("shutdown signal received");
        stop.send_replace(true);
        next_signal(&mut terminate, &mut interrupt).await;
        std::process::exit(1);
    });
    Ok(stopped)
}

async fn next_signal(terminate: &mut Signal, interrupt: &mut Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
}
