//! Prepares the data directory before etcd starts: gathers the inputs of the start decision
//! (`druid_sidecar_core::initialize`), and executes its outcome.
//!
//! A result is kept until the next initialization is requested. A success is also reset once etcd is seen running,
//! because every start of etcd requires its own initialization.

mod join;
mod probes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_backup_core::point::Point;
use druid_backup_core::timeline::{Reason, TimelineId};
use druid_common::clock;
use druid_etcd as etcd;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::data_loss::LossReport;
use druid_sidecar_core::handshake::Status;
use druid_sidecar_core::history::{self, PeerHistory};
use druid_sidecar_core::initialize::{
    Action, Cluster, Data, Decision, LeaseInstruction, Mode, OnDemand, Origin, Probe, Refusal,
    StartInputs, Store, Wait, decide,
};
use druid_sidecar_core::metrics::{Restore, Work};
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::etcd::version::Minor;
use thiserror::Error;
use tokio::sync::watch;

use super::api_server::ApiError;
use super::backups::StoreBackups;
use super::bootstrap::Bootstrap;
use super::clients::Clients;
use super::data::{OnDisk, blocking};
use super::delegate::Delegate;
use super::leases::{Leases, MemberLease, Names};
use super::members::Members;
use super::metrics::SharedMetrics;
use super::mounted_config::{MemberConfig, MountedError, Source};
use super::restorer::{RestoreRequest, Target};
use super::seed::Seed;
use probes::KnownBackups;

/// The message in the member Lease after a rebuild.
const REBUILT_MESSAGE: &str = "the WAL was corrupt and was rebuilt from its readable part; the latest writes may be \
    lost; the corrupt data is kept next to the data directory";
/// How often a waiting member repeats its start message, because its Lease may be created or replaced later.
const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Why etcd must not start.
#[derive(Debug, Error)]
pub(crate) enum InitError {
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error("{0}")]
    Data(String),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("cannot move the old data aside: {0}")]
    Aside(String),
    #[error(
        "cannot report the loss of the data in the member Lease: {0}; the start will be retried"
    )]
    LossReport(ApiError),
    #[error("cannot rebuild the WAL: {0}; the old data is unchanged")]
    Rebuild(String),
    #[error("the restore failed: {0}; the old data is unchanged")]
    Restore(String),
    #[error("cannot bootstrap from the source store: {0}")]
    Bootstrap(String),
    #[error("cannot join the cluster: {0}")]
    Join(etcd::Error),
    #[error(
        "cannot join the cluster ({error}): etcd adds no member while another is down, and there is no response from \
         {down}; start that member, or, if it is lost, run kubectl druid replace for it"
    )]
    JoinBlocked { error: etcd::Error, down: String },
    #[error("cannot join because the cluster does not respond; the join will be retried")]
    Silent,
}

/// The parameters of `/initialization/start`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartRequest {
    pub(crate) mode: Mode,
    /// The version of the etcd that will start. etcd-wrapper does not send it.
    pub(crate) version: Option<Minor>,
}

/// The dependencies of an initialization.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) source: Source,
    pub(crate) clients: Arc<Clients>,
    pub(crate) members: Members,
    pub(crate) leases: Arc<Leases>,
    pub(crate) delegate: Arc<Delegate>,
    pub(crate) metrics: SharedMetrics,
    pub(crate) data: Arc<OnDisk>,
    pub(crate) backups: Option<Arc<StoreBackups>>,
    pub(crate) bootstrap: Option<Bootstrap>,
    pub(crate) seed: Arc<Seed>,
    pub(crate) snapshot_leases: Option<Names>,
    /// Whether a restore or a rejoin waits for the member Lease.
    pub(crate) requires_lease: bool,
    pub(crate) accept_empty_store: bool,
}

/// Runs at most one initialization at a time, and tracks its status.
#[derive(Debug)]
pub(crate) struct Initialization {
    parts: Arc<Parts>,
    status: watch::Sender<Status>,
}

impl Initialization {
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            parts: Arc::new(parts),
            status: watch::Sender::new(Status::New),
        }
    }

    /// Returns the status without resetting it.
    pub(crate) fn status(&self) -> Status {
        *self.status.borrow()
    }

    pub(super) fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Returns whether this member has ever run, and whether its data reaches `revision`.
    pub(crate) async fn history(
        &self,
        revision: Option<Revision>,
    ) -> Result<history::History, InitError> {
        self.parts.history(revision).await
    }

    /// Returns what etcd 3.6 would find in the data directory.
    pub(crate) async fn member_files(&self) -> Result<MemberFiles, String> {
        self.parts.data.member_files().await
    }

    /// Starts an initialization unless one is in progress.
    pub(crate) fn start(&self, request: StartRequest) {
        let begun = self.status.send_if_modified(|status| {
            let idle = *status != Status::Progress;
            *status = Status::Progress;
            idle
        });
        if !begun {
            return;
        }
        let (parts, status) = (Arc::clone(&self.parts), self.status.clone());
        let run = Arc::clone(&parts);
        tokio::spawn(async move {
            // The nested task turns a panic into `Failed`, so that `start-etcd` does not wait forever.
            let run = tokio::spawn(async move { run.run(request).await }).await;
            let result = match run {
                Ok(Ok(())) => Status::Successful,
                Ok(Err(error)) => {
                    tracing::error!(%error, "initialization failed; etcd cannot start");
                    parts.report_disk_fault().await;
                    parts.report_start(&error.to_string()).await;
                    Status::Failed
                }
                Err(error) => {
                    tracing::error!(%error, "initialization aborted");
                    Status::Failed
                }
            };
            status.send_replace(result);
        });
    }

    /// Resets a successful result after etcd has started with it.
    pub(crate) fn etcd_runs(&self) {
        self.status.send_if_modified(|status| {
            let used = *status == Status::Successful;
            if used {
                *status = Status::New;
            }
            used
        });
    }
}

impl Parts {
    async fn run(&self, request: StartRequest) -> Result<(), InitError> {
        let began = Instant::now();
        let mut last_wait = None;
        let mut reported_at = began;
        let mut known = KnownBackups::default();
        loop {
            // The configured members may change while this member waits.
            let config = self.source.member_config()?;
            let (inputs, decision) = self.decide(&config, request, &mut known).await?;
            if let Some(progress) = inputs.skipped_order_progress(&decision) {
                self.report(&inputs.instruction, progress, &config).await;
            }
            if let Decision::Do(action) | Decision::Obey(_, action) = decision {
                self.record_join(&inputs.sharing, action).await?;
                // The new objects are accepted. An upgrade may restart the member before a heartbeat has recorded them.
                if inputs.inherited_data.is_some() {
                    let forgotten = self.data.remember_lease_uid(None).await;
                    forgotten.map_err(InitError::Data)?;
                }
            }
            let wait = match decision {
                Decision::Do(action) => {
                    if let LeaseInstruction::Unknown(why)
                    | LeaseInstruction::Malformed { why, .. } = &inputs.instruction
                    {
                        tracing::warn!(
                            why,
                            "cannot check the Lease for a recovery order; starting anyway"
                        );
                    }
                    if action == Action::StartEmpty {
                        self.report_loss(&inputs.data, &config).await?;
                    }
                    self.seed.replay.discard();
                    self.act(action, &config).await?;
                    self.seed.end_hold(action).await;
                    return self.data.hold(false).await.map_err(InitError::Data);
                }
                Decision::Obey(order, action) => {
                    return self
                        .execute_order(&inputs.instruction, order, action, &config)
                        .await;
                }
                Decision::Refuse(refusal) => return Err(refusal.into()),
                Decision::Wait(wait) => wait,
            };
            if let Wait::Held { .. } = wait {
                self.hold(&inputs.instruction, &config).await?;
            }
            let pause = wait.retry_delay(began.elapsed());
            let is_new = last_wait.as_ref() != Some(&wait);
            if is_new {
                tracing::warn!(%wait, "etcd start postponed");
            }
            let is_due = is_new || reported_at.elapsed() > WAIT_REPORT_INTERVAL;
            if is_due && !wait.is_expected(began.elapsed()) {
                self.report_start(&wait.to_string()).await;
                reported_at = Instant::now();
            }
            last_wait = Some(wait);
            tokio::time::sleep(pause).await;
        }
    }

    /// The report precedes the start, because nothing on the volume shows the loss afterwards.
    async fn report_loss(&self, data: &Data, config: &MemberConfig) -> Result<(), InitError> {
        let report = LossReport::new(data.corruption(), clock::now());
        self.leases
            .report_loss(&config.name, &report)
            .await
            .map_err(InitError::LossReport)?;
        tracing::warn!(member = %config.name, "{report}");
        Ok(())
    }

    async fn report_start(&self, message: &str) {
        if let Ok(config) = self.source.member_config() {
            self.leases.report_start(&config.name, message).await;
        }
    }

    /// Calls the start decision, and runs the probes that it requests until it decides.
    async fn decide(
        &self,
        config: &MemberConfig,
        request: StartRequest,
        known: &mut KnownBackups,
    ) -> Result<(StartInputs, Decision), InitError> {
        let started = Instant::now();
        let lease = self.lease(config).await?;
        let mut leased = lease.last_run;
        let mut inputs = self.start_inputs(config, lease, request).await?;
        let mut probes = Vec::new();
        let decision = loop {
            match decide(&inputs) {
                Ok(decision) => break decision,
                Err(probe) => probes.push(probe),
            }
            let data = InitError::Data;
            match probes.last() {
                Some(Probe::Log | Probe::Deep) => {
                    inputs.data = self.data.inspect(&probes).await.map_err(data)?;
                }
                Some(Probe::Rebuilt) => inputs.rebuilt = self.data.rebuilt().await.map_err(data)?,
                Some(Probe::Store) => inputs.store = self.store(config, &inputs, known).await,
                Some(Probe::History(reached)) => {
                    inputs.backup_history =
                        self.backup_history(&inputs.store, *reached, known).await?;
                }
                Some(Probe::Peers(revision)) => {
                    inputs.peers = Some(self.peers(config, *revision).await);
                }
                Some(Probe::Cluster) => {
                    Box::pin(self.probe_cluster(config, &mut leased, &mut inputs)).await?;
                }
                Some(Probe::Others) => inputs.others = self.others(config).await?,
                None => {}
            }
        };
        let took = started.elapsed();
        let work = |ok| self.metrics.with(|it| it.took(Work::Validation, ok, took));
        match &decision {
            Decision::Wait(_) => {}
            Decision::Refuse(_) => work(false),
            Decision::Do(action) | Decision::Obey(_, action) => {
                work(true);
                tracing::info!(?action, ?took, cluster = ?inputs.cluster, "start action chosen");
            }
        }
        Ok((inputs, decision))
    }

    /// Reads the member Lease, and adds what the volume records about a move.
    async fn lease(&self, config: &MemberConfig) -> Result<MemberLease, InitError> {
        let mut lease = self.leases.member(&config.name).await;
        lease.sharing = lease
            .sharing
            .with_record(self.data.shared().await.map_err(InitError::Data)?);
        if let (LeaseInstruction::Unknown(why), true) = (&lease.instruction, self.requires_lease) {
            lease.sharing.unknown = Some(why.clone());
        }
        Ok(lease)
    }

    async fn start_inputs(
        &self,
        config: &MemberConfig,
        lease: MemberLease,
        request: StartRequest,
    ) -> Result<StartInputs, InitError> {
        let volume = self.data.volume().await.map_err(InitError::Data)?;
        let data = self.data.inspect(&[]).await.map_err(InitError::Data)?;

        let inherited_data = if let Data::Readable { .. } = data {
            let summary = self.data.inherited_data(lease.identity).await;
            summary
                .map_err(InitError::Data)?
                .map(|summary| DataSummary {
                    binary_version: request.version,
                    ..summary
                })
        } else {
            None
        };

        Ok(StartInputs {
            volume,
            data,
            rebuilt: OnDemand::NotYet,
            memory: self.data.recovered().await.map_err(InitError::Data)?,
            held: self.data.held().await.map_err(InitError::Data)?,
            ran: lease.ran,
            instruction: lease.instruction,
            sharing: lease.sharing,
            store: self.backups.as_ref().map_or(Store::None, |_| Store::NotYet),
            backup_history: OnDemand::NotYet,
            cluster: Cluster::NotYet,
            others: PeerHistory::NotYet,
            peers: None,
            is_multi_member: config.file.several(),
            origin: match config.file.origin() {
                Origin::New if self.bootstrap.is_some() => Origin::SourceStore,
                origin @ (Origin::New | Origin::Existing | Origin::SourceStore) => origin,
            },
            unknown_member: None,
            unlisted_peer: None,
            mode: request.mode,
            accept_empty_store: self.accept_empty_store,
            data_policy: lease.data_policy,
            inherited_data,
        })
    }

    pub(super) async fn act(&self, action: Action, config: &MemberConfig) -> Result<(), InitError> {
        self.members.expect_list(action.joins());
        match action {
            Action::Keep => {
                self.clear_removal_marks().await;
                Ok(())
            }
            Action::Alone => {
                let removed = self
                    .data
                    .make_single_member()
                    .await
                    .map_err(InitError::Data)?;
                tracing::warn!(?removed, "converted to a single-member cluster");
                self.publish_unbumped_recovery(config).await;
                Ok(())
            }
            Action::Rebuild => {
                let aside = self.data.rebuild().await.map_err(InitError::Rebuild)?;
                tracing::warn!(at = ?aside, "WAL rebuilt; the old data was moved aside");
                self.report_start(REBUILT_MESSAGE).await;
                Ok(())
            }
            Action::Begin | Action::StartEmpty | Action::Follow => self.move_data_aside().await,
            Action::Restore => self
                .restore(config, RestoreRequest::latest())
                .await
                .map(drop),
            Action::Clone => self.clone_source(config).await,
            Action::Join => Box::pin(self.join(config)).await,
            Action::Rejoin => {
                let began = Instant::now();
                let done = Box::pin(self.rejoin(config)).await;
                let work = Work::Restoration(Restore::SingleMember);
                self.metrics
                    .with(|it| it.took(work, done.is_ok(), began.elapsed()));
                done
            }
        }
    }

    /// A failure does not keep etcd from starting: 3.5 ignores the marks, and the preflight for 3.6 finds them.
    async fn clear_removal_marks(&self) {
        match self.data.clear_removal_marks().await {
            Ok(members) => {
                for member in members {
                    tracing::warn!(%member, "cleared the removal mark of a live member");
                }
            }
            Err(error) => tracing::warn!(error, "clearing false removal marks failed"),
        }
    }

    async fn move_data_aside(&self) -> Result<(), InitError> {
        if let Some(now_at) = self.data.move_aside().await.map_err(InitError::Aside)? {
            tracing::warn!(at = %now_at.display(), "the old data was moved aside");
        }
        Ok(())
    }

    pub(super) async fn restore(
        &self,
        config: &MemberConfig,
        mut request: RestoreRequest,
    ) -> Result<RestoreReport, InitError> {
        let Some(backups) = &self.backups else {
            return Err(InitError::Restore(
                "no backup store is configured".to_owned(),
            ));
        };
        if let Ok(Data::Readable { database, .. }) = self.data.inspect(&[]).await {
            request.seen = request.seen.max(database);
        }
        let restore = backups.restore(restore_target(config), request);
        self.observe_restore(config, restore)
            .await
            .map_err(InitError::Restore)
    }

    async fn clone_source(&self, config: &MemberConfig) -> Result<(), InitError> {
        let Some(bootstrap) = self.bootstrap.clone() else {
            return Err(InitError::Bootstrap("none is configured".to_owned()));
        };
        let (member, quota) = (restore_target(config), config.file.quota());
        let restore = blocking(move || bootstrap.run(&member, quota));
        let done = self.observe_restore(config, restore).await;
        done.map(drop).map_err(InitError::Bootstrap)
    }

    /// Runs a restore, and records its metrics and its report.
    async fn observe_restore(
        &self,
        config: &MemberConfig,
        restore: impl Future<Output = Result<RestoreReport, String>>,
    ) -> Result<RestoreReport, String> {
        let began = Instant::now();
        let done = restore.await;
        let work = Work::Restoration(Restore::SingleNode);
        self.metrics
            .with(|it| it.took(work, done.is_ok(), began.elapsed()));
        let report = done?;
        self.publish_restore(config, report.clone()).await;
        Ok(report)
    }

    async fn publish_unbumped_recovery(&self, config: &MemberConfig) {
        let Ok(Data::Readable {
            log: OnDemand::Found(revision),
            ..
        }) = self.data.inspect(&[Probe::Log]).await
        else {
            return;
        };
        let report = RestoreReport {
            reason: Reason::Recovery,
            point: Point {
                timeline: TimelineId::INITIAL,
                revision,
                before: None,
                after: None,
            },
            backed_up_at: None,
            timeline: None,
            bumped_to: revision,
            at: clock::now(),
        };
        self.publish_restore(config, report).await;
    }

    /// Leaves the report for the next heartbeat. The API server may depend on this etcd, so the start cannot wait.
    pub(super) async fn publish_restore(&self, config: &MemberConfig, report: RestoreReport) {
        tracing::warn!(member = %config.name, "{report}");
        if let Err(error) = self.data.set_unpublished_restore(Some(report)).await {
            tracing::warn!(error, "saving the restore report failed");
        }
    }
}

fn restore_target(config: &MemberConfig) -> Target {
    Target {
        name: config.name.clone(),
        peer_urls: config.peer_urls.clone(),
    }
}
