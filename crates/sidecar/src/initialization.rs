//! Prepares the data directory before etcd starts.
//!
//! **Invariant:** an initialization replaces data only as the start decision ([`druid_sidecar_core::initialize`])
//! directs, and moves that data aside instead of deleting it. The only exception is the order of a restore task, which
//! may delete the data that it has just backed up: see [`crate::recovery`].
//!
//! The invariant holds because:
//! - `start-etcd` starts etcd only after a successful initialization, and [`Initialization`] runs one at a time.
//! - [`Initializer::run`] replaces nothing while the decision is to wait or to refuse. After a wait, it reads the
//!   configuration, the Lease and the volume again.
//! - A volume that cannot be read fails the initialization, and a store that cannot be listed is never passed to the
//!   decision as an empty store.
//! - Each action either keeps the data directory, renames it, or swaps it with a complete replacement.
//!
//! [`inputs`] gathers the inputs of the decision, with [`store_probes`] and [`cluster_probes`] for the expensive
//! inputs. [`actions`], [`join`] and [`replacement`] execute the outcome.

mod actions;
mod cluster_probes;
mod error;
mod inputs;
mod join;
mod replacement;
mod store_probes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_backup::metrics::SharedMetrics;
use druid_common::clock;
use druid_sidecar_core::corruption::CorruptData;
use druid_sidecar_core::data_loss::LossReport;
use druid_sidecar_core::handshake::Status;
use druid_sidecar_core::initialize::{
    Action, Decision, LeaseInstruction, LocalData, StartInputs, ValidationMode, Wait,
};
use druid_upgrade::etcd::version::Minor;
use tokio::sync::watch;
use tokio::time::timeout;

use super::backups::StoreBackups;
use super::bootstrap::Bootstrap;
use super::clients::Clients;
use super::data::{DataError, DataVolume};
use super::delegate::Delegate;
use super::leases::{Leases, Names};
use super::members::Members;
use super::mounted_config::{MemberConfig, Source};
use super::seed::Seed;
use super::seed::held_data::HeldData;
pub(crate) use error::{InitError, RestoreFailure};
use store_probes::StoreCache;

/// How often a waiting member repeats its start message, because its Lease may be created or replaced later.
const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The parameters of `/initialization/start`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartRequest {
    pub(crate) mode: ValidationMode,
    /// The version of the etcd that will start. etcd-wrapper does not send it.
    pub(crate) version: Option<Minor>,
}

/// Runs at most one initialization at a time, and keeps its result until the next is requested.
#[derive(Debug)]
pub(crate) struct Initialization {
    initializer: Arc<Initializer>,
    status: watch::Sender<Status>,
}

impl Initialization {
    pub(crate) fn new(initializer: Initializer) -> Self {
        Self {
            initializer: Arc::new(initializer),
            status: watch::Sender::new(Status::New),
        }
    }

    /// Returns the status without resetting it.
    pub(crate) fn status(&self) -> Status {
        *self.status.borrow()
    }

    /// Returns when no initialization is in progress, or after `limit`.
    pub(crate) async fn await_result(&self, limit: Duration) {
        let mut status = self.status.subscribe();
        let ended = status.wait_for(|status| *status != Status::Progress);

        // The caller reads the status in either case.
        let _ = timeout(limit, ended).await;
    }

    pub(super) fn initializer(&self) -> &Initializer {
        &self.initializer
    }

    /// Starts an initialization unless one is in progress.
    pub(crate) fn start(&self, request: StartRequest) {
        match self.status.send_replace(Status::Progress) {
            Status::Progress => return,
            // `on_etcd_started` has not reset the success.
            Status::Successful => self.initializer.data.set_start_failed(true),
            Status::New | Status::Failed => {}
        }

        let initializer = Arc::clone(&self.initializer);
        let status = self.status.clone();
        tokio::spawn(async move {
            let outcome = Arc::clone(&initializer).run_and_report(request).await;
            status.send_replace(outcome);

            // This follows the result, because the API server may depend on this member.
            if outcome == Status::Successful {
                initializer.withdraw_start_message().await;
            }
        });
    }

    /// Resets a success once etcd has started with it, because every start of etcd requires its own initialization.
    pub(crate) fn on_etcd_started(&self) {
        self.initializer.data.set_start_failed(false);
        self.status.send_if_modified(|status| {
            let was_successful = *status == Status::Successful;
            if was_successful {
                *status = Status::New;
            }
            was_successful
        });
    }
}

/// Observes the volume, the backup store, the Leases and the cluster, and executes the start decision.
#[derive(Debug)]
pub(crate) struct Initializer {
    pub(crate) source: Source,
    pub(crate) clients: Arc<Clients>,
    pub(crate) members: Members,
    pub(crate) leases: Arc<Leases>,
    pub(crate) delegate: Arc<Delegate>,
    pub(crate) metrics: SharedMetrics,
    pub(crate) data: Arc<DataVolume>,
    pub(crate) backups: Option<Arc<StoreBackups>>,
    pub(crate) bootstrap: Option<Bootstrap>,
    pub(crate) seed: Arc<Seed>,
    pub(crate) snapshot_leases: Option<Names>,
    /// `<namespace>/<Etcd name>`.
    pub(crate) writer: Option<String>,
    /// Whether a restore or a rejoin waits for the member Lease.
    pub(crate) requires_lease: bool,
    /// Empty if no Service leads to the members.
    pub(crate) service_endpoints: Vec<String>,
    pub(crate) accept_empty_store: bool,
    /// `druid initialize --accept-loss`.
    pub(crate) accepts_loss: bool,
}

/// Limits the log lines and Lease updates of a member that waits.
struct WaitReports {
    started_at: Instant,
    reported_at: Instant,
    last_wait: Option<Wait>,
}

impl Initializer {
    async fn run_and_report(self: Arc<Self>, request: StartRequest) -> Status {
        // The nested task turns a panic into `Failed`, so that `start-etcd` does not wait forever.
        let initializer = Arc::clone(&self);
        match tokio::spawn(async move { initializer.run(request).await }).await {
            Ok(Ok(())) => Status::Successful,
            Ok(Err(error)) => {
                tracing::error!(%error, "initialization failed; etcd cannot start");
                self.report_disk_fault().await;
                self.report_start(&error.to_string()).await;
                Status::Failed
            }
            Err(error) => {
                tracing::error!(%error, "initialization aborted");
                Status::Failed
            }
        }
    }

    /// Repeats the start decision until it no longer waits, and executes it. etcd starts if the result is `Ok`.
    async fn run(&self, request: StartRequest) -> Result<(), InitError> {
        let started_at = Instant::now();
        let mut reports = WaitReports {
            started_at,
            reported_at: started_at,
            last_wait: None,
        };
        let mut store_cache = StoreCache::default();
        let mut held_data = HeldData::default();
        let mut instruction = self.leases.watched_instruction();
        self.data.set_etcd_version(request.version);

        loop {
            // The configured members may change while this member waits.
            let config = self.source.member_config()?;
            let (inputs, decision) = self
                .observe_and_decide(&config, request, &mut store_cache)
                .await?;

            let waited = reports.started_at.elapsed();
            if let Some(progress) = inputs.skipped_order_progress(&decision, waited) {
                self.report_order(&inputs.instruction, progress, &config)
                    .await;
            }

            match decision {
                Decision::Do(action) => {
                    self.record_decision(&inputs, action).await?;
                    return self.start_without_order(&inputs, action, &config).await;
                }
                Decision::Obey(order, action) => {
                    self.record_decision(&inputs, action).await?;
                    return self
                        .execute_order(&inputs.instruction, order, action, held_data, &config)
                        .await;
                }
                Decision::Refuse(refusal) => return Err(InitError::refused(refusal, &config)),
                Decision::Wait(wait) => {
                    if let Wait::Held { task } = &wait {
                        self.hold(task, &inputs.instruction, &mut held_data, &config)
                            .await?;
                        // A hold has no time limit, so it does not count toward the wait that follows it.
                        reports.started_at = Instant::now();
                    }

                    let pause = wait.retry_delay(waited);
                    self.report_wait(wait, &mut reports).await;

                    // A new instruction ends the pause.
                    let _ = timeout(pause, instruction.changed()).await;
                }
            }
        }
    }

    /// Writes what a restarted sidecar must know about a decision, before the action runs.
    async fn record_decision(&self, inputs: &StartInputs, action: Action) -> Result<(), DataError> {
        if action.joins() {
            self.record_join(&inputs.sharing, action).await?;
        }

        // The decision has accepted Kubernetes objects other than those with which the member last ran. An upgrade may
        // restart the member before a heartbeat has recorded the new Lease, and that start must not check them again.
        if inputs.inherited_data.is_some() {
            self.data.record_lease_uid(None).await?;
        }
        Ok(())
    }

    async fn start_without_order(
        &self,
        inputs: &StartInputs,
        action: Action,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        if let LeaseInstruction::Unknown(why) | LeaseInstruction::Malformed { why, .. } =
            &inputs.instruction
        {
            tracing::warn!(
                why,
                "cannot check the Lease for a recovery order; starting anyway"
            );
        }
        if action == Action::StartEmpty {
            self.report_loss(&inputs.data, config).await?;
        }

        // An order that was withdrawn may have left a WAL replay behind.
        self.seed.replay.discard();

        self.execute_action(action, CorruptData::of(&inputs.data), config)
            .await?;
        Ok(self.release_hold(action).await?)
    }

    /// Reports lost data. The report must succeed before the start, because nothing on the volume shows the loss
    /// afterwards.
    async fn report_loss(&self, data: &LocalData, config: &MemberConfig) -> Result<(), InitError> {
        let report = LossReport::new(data.corruption(), clock::now());
        self.leases
            .report_loss(&config.name, &report)
            .await
            .map_err(InitError::LossReport)?;
        tracing::warn!(member = %config.name, "{report}");
        Ok(())
    }

    async fn report_wait(&self, wait: Wait, reports: &mut WaitReports) {
        let is_new = reports.last_wait.as_ref() != Some(&wait);
        if is_new {
            tracing::warn!(%wait, "etcd start postponed");
        }

        let is_due = is_new || reports.reported_at.elapsed() > WAIT_REPORT_INTERVAL;
        if is_due && !wait.is_expected(reports.started_at.elapsed()) {
            self.report_start(&wait.to_string()).await;
            reports.reported_at = Instant::now();
        }
        reports.last_wait = Some(wait);
    }

    async fn report_start(&self, message: &str) {
        if let Ok(config) = self.source.member_config() {
            self.leases.report_start(&config.name, message).await;
        }
    }

    /// Without a quorum, etcd starts but does not serve, so no heartbeat would remove the reason for an earlier wait.
    async fn withdraw_start_message(&self) {
        if let Ok(config) = self.source.member_config() {
            self.leases.withdraw_start(&config.name).await;
        }
    }
}
