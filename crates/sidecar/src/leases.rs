//! Reads and annotates the member Lease, and renews the snapshot Leases.

use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::TimelineId;
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::adoption::adopted_etcd;
use druid_sidecar_core::data_loss::{DataPolicy, LossReport, accepted_loss};
use druid_sidecar_core::discovery::{LastRun, Responder};
use druid_sidecar_core::endpoints::is_only_member;
use druid_sidecar_core::initialize::LeaseInstruction;
use druid_sidecar_core::lease::{self, LeaseState, RunHistory};
use druid_sidecar_core::recovery::{Instruction, OrderReport, OrderStage};
use druid_sidecar_core::replaced_objects::LeaseIdentity;
use druid_sidecar_core::shared::Sharing;
use druid_store::timeouts::Timeouts;
use druid_upgrade::etcd::member::MemberName;
use http::StatusCode;
use jiff::Timestamp;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::api_server::{ApiError, ApiServer};

/// The timeout of one request to the API server or etcd.
pub(super) const DEADLINE: Duration = Duration::from_secs(10);
/// The delay before a failed update of a snapshot Lease is retried.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);
/// The delay before a failed recovery report is retried.
const REPORT_RETRY: Duration = Duration::from_secs(1);
/// Conflicts are retried without a delay.
const MAX_CONFLICT_RETRIES: u32 = 5;

/// The state to publish in the snapshot Leases. It is sent in every delta snapshot period, even if unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Increases in every period, so that the Lease is renewed even without new revisions.
    pub(crate) tick: u64,
    /// The newest full snapshot's last revision and time.
    pub(crate) full: Option<(Revision, Timestamp)>,
    /// The newest delta's last revision.
    pub(crate) delta: Option<Revision>,
    /// The timeline, unless it is the initial one. The Leases may then have the higher revisions of another timeline.
    pub(crate) fork: Option<TimelineId>,
}

/// What the start decision needs from a member Lease.
#[derive(Debug)]
pub(super) struct MemberLease {
    pub(super) ran: RunHistory,
    pub(super) instruction: LeaseInstruction,
    pub(super) sharing: Sharing,
    pub(super) last_run: LastRun,
    pub(super) data_policy: DataPolicy,
    pub(super) accepted_loss: Loss,
    /// The Etcd whose backups this member may restore at its first start.
    pub(super) adopted_etcd: Option<String>,
    pub(super) identity: LeaseIdentity,
    /// Whether the operator states that a member with an endpoints file has no peers.
    pub(super) is_only_member: bool,
}

/// The Lease client. Without an API server, its operations do nothing.
#[derive(Debug)]
pub(crate) struct Leases {
    api: Option<ApiServer>,
    deadline: Duration,
    report_retry: tokio::sync::Mutex<Option<JoinHandle<()>>>,
    /// The instruction that the watch of the member Lease has seen last.
    watched_instruction: watch::Sender<Option<Instruction>>,
}

impl Leases {
    pub(crate) fn new(api: Option<ApiServer>) -> Self {
        Self {
            api,
            deadline: DEADLINE,
            report_retry: <_>::default(),
            watched_instruction: <_>::default(),
        }
    }

    pub(super) fn api(&self) -> Option<&ApiServer> {
        self.api.as_ref()
    }

    /// Follows the instruction without a request. It can be outdated, so the start decision reads the Lease itself.
    pub(super) fn watched_instruction(&self) -> watch::Receiver<Option<Instruction>> {
        self.watched_instruction.subscribe()
    }

    /// Receives each version of the member Lease from its watch.
    pub(super) fn on_watched(&self, lease: &Value) {
        let instruction = Instruction::from_lease(lease).unwrap_or_default();
        self.watched_instruction.send_if_modified(|known| {
            let has_changed = *known != instruction;
            *known = instruction;
            has_changed
        });
    }

    /// Reads a member's run history and the operator's instruction from the member Lease.
    pub(super) async fn member(&self, member: &MemberName) -> MemberLease {
        let unread = |ran, instruction, identity| MemberLease {
            ran,
            instruction,
            identity,
            sharing: Sharing::default(),
            last_run: LastRun::default(),
            data_policy: DataPolicy::Protected,
            accepted_loss: Loss::Refused,
            adopted_etcd: None,
            is_only_member: false,
        };
        let Some(api) = &self.api else {
            return unread(
                RunHistory::NotKept,
                LeaseInstruction::Nothing,
                LeaseIdentity::Unavailable,
            );
        };
        match api.lease(&member.0, self.deadline).await {
            Ok(lease) => MemberLease {
                ran: LeaseState::of(&lease).ran(),
                instruction: LeaseInstruction::from_lease(&lease),
                sharing: Sharing::of_lease(&lease),
                last_run: LastRun::of(&lease),
                data_policy: DataPolicy::from_lease(&lease),
                accepted_loss: accepted_loss(&lease),
                adopted_etcd: adopted_etcd(&lease),
                identity: LeaseIdentity::from_lease(&lease),
                is_only_member: is_only_member(&lease),
            },
            // The operator may create the Lease after the pod.
            Err(ApiError::NoLease { .. }) => unread(
                RunHistory::Never,
                LeaseInstruction::Nothing,
                LeaseIdentity::Missing,
            ),
            Err(error) => unread(
                RunHistory::Unknown(error.to_string()),
                LeaseInstruction::Unknown(error.to_string()),
                identity_after(&error),
            ),
        }
    }

    /// Checks the Lease of a member that has responded. A member of a foreign cluster can have any name.
    pub(super) async fn responder(&self, member: &MemberName) -> Responder {
        let is_object_name = member.0.starts_with(|it: char| it.is_ascii_alphanumeric())
            && member
                .0
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '.'));
        let Some(api) = self.api.as_ref().filter(|_| is_object_name) else {
            return Responder::Unchecked;
        };
        match api.lease(&member.0, self.deadline).await {
            Ok(lease) => Responder::of(&lease),
            // The Role does not cover the Leases of the other Etcd of a move.
            Err(
                ApiError::NoLease { .. }
                | ApiError::Status {
                    status: StatusCode::FORBIDDEN,
                    ..
                },
            ) => Responder::Unchecked,
            Err(error) => {
                tracing::warn!(%error, "reading the Lease of a responding member failed");
                Responder::Untrusted
            }
        }
    }

    /// Returns the last backed-up revision of the member's cluster, if the Leases know it.
    pub(super) async fn backed_up(
        &self,
        member: &MemberName,
        cluster: ClusterId,
        names: &Names,
    ) -> Option<Revision> {
        let api = self.api.as_ref()?;
        let member = LeaseState::of(&api.lease(&member.0, self.deadline).await.ok()?);
        let full = LeaseState::of(&api.lease(&names.full, self.deadline).await.ok()?);
        let delta = LeaseState::of(&api.lease(&names.delta, self.deadline).await.ok()?);
        lease::backed_up(cluster, &member, &full, &delta)
    }

    /// Returns the highest revision in the snapshot Leases. A Lease that is missing or outside the Role reports none.
    pub(super) async fn reported(&self, names: &Names) -> Result<Option<Revision>, ApiError> {
        let Some(api) = &self.api else {
            return Ok(None);
        };

        let mut highest = None;
        for name in [&names.full, &names.delta] {
            match api.lease(name, self.deadline).await {
                Ok(lease) => highest = highest.max(LeaseState::of(&lease).revision()),
                Err(
                    ApiError::NoLease { .. }
                    | ApiError::Status {
                        status: StatusCode::FORBIDDEN,
                        ..
                    },
                ) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(highest)
    }

    /// Reports the progress of a recovery order. A failed report is retried until it is written or obsolete, because
    /// the operator may be waiting for it. The retries run in the background, because the API server may in turn be
    /// waiting for this etcd.
    pub(super) async fn report(self: &Arc<Self>, member: &MemberName, report: OrderReport) {
        let mut retry = self.report_retry.lock().await;
        if let Some(previous_retry) = retry.take() {
            previous_retry.abort();
        }
        let Err(error) = self.try_report(member, &report).await else {
            return;
        };
        tracing::warn!(%error, "writing the recovery report failed; retrying");
        let (leases, member) = (Arc::clone(self), member.clone());
        *retry = Some(tokio::spawn(async move {
            loop {
                tokio::time::sleep(REPORT_RETRY).await;
                if leases.try_report(&member, &report).await.is_ok() {
                    return;
                }
            }
        }));
    }

    async fn try_report(&self, member: &MemberName, report: &OrderReport) -> Result<(), ApiError> {
        let Some(api) = &self.api else { return Ok(()) };
        let lease = match api.lease(&member.0, self.deadline).await {
            Err(ApiError::NoLease { .. }) => return Ok(()),
            lease => lease?,
        };
        match report.patch(&lease) {
            Some(patch) => api.patch(&member.0, &patch, self.deadline).await,
            None => Ok(()),
        }
    }

    /// Writes the stage of a recovery order. A failure is not retried, because the next stage follows soon.
    pub(super) async fn report_stage(
        &self,
        member: &MemberName,
        instruction: &Instruction,
        stage: &OrderStage,
    ) {
        if let Some(api) = &self.api
            && let Ok(current) = api.lease(&member.0, self.deadline).await
            && let Some(patch) = stage.patch(instruction, &current)
            && let Err(error) = api.patch(&member.0, &patch, self.deadline).await
        {
            tracing::debug!(%error, "writing the stage of the order to the Lease failed");
        }
    }

    /// Writes the start message to the member Lease. A failure is not retried: the next initialization reports again.
    pub(crate) async fn report_start(&self, member: &MemberName, message: &str) {
        if let Some(api) = &self.api
            && let Err(error) = api
                .patch(&member.0, &lease::start(message), self.deadline)
                .await
        {
            tracing::info!(%error, "writing the start message to the Lease failed");
        }
    }

    /// Removes an earlier start message. A failure is not retried, because a heartbeat removes the message too.
    pub(crate) async fn withdraw_start(&self, member: &MemberName) {
        if let Some(api) = &self.api
            && let Ok(current) = api.lease(&member.0, self.deadline).await
            && let Some(patch) = lease::withdraw_start(&current)
            && let Err(error) = api.patch(&member.0, &patch, self.deadline).await
        {
            tracing::info!(%error, "removing the start message from the Lease failed");
        }
    }

    pub(super) async fn report_loss(
        &self,
        member: &MemberName,
        report: &LossReport,
    ) -> Result<(), ApiError> {
        let Some(api) = &self.api else { return Ok(()) };
        api.patch(&member.0, &report.patch(), self.deadline).await
    }

    /// Records a full snapshot that a command other than `server` created. Retries transient failures for a few
    /// seconds. Returns `false` if no API server is configured.
    pub(crate) async fn report_full_snapshot(
        &self,
        name: &str,
        last: Revision,
        created: Timestamp,
    ) -> Result<bool, ApiError> {
        let mut failed = 0;
        loop {
            let error = match self.full(name, last, created).await {
                Ok(()) => return Ok(self.api.is_some()),
                Err(error) => error,
            };
            failed += 1;
            let pause = Timeouts::default().pause(failed);
            match pause.filter(|_| error.is_transient()) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(error),
            }
        }
    }

    async fn full(&self, name: &str, last: Revision, created: Timestamp) -> Result<(), ApiError> {
        let Some(api) = &self.api else { return Ok(()) };
        let mut conflicts = 0;
        loop {
            let held = LeaseState::of(&api.lease(name, self.deadline).await?);
            let Some(patch) = lease::full(&held, last, created) else {
                return Ok(());
            };
            match api.patch(name, &patch, self.deadline).await {
                Err(ApiError::Conflict(_)) if conflicts < MAX_CONFLICT_RETRIES => conflicts += 1,
                done => return done,
            }
        }
    }

    /// Records a full snapshot. After a fork to lower revisions, both Leases are lowered first. The full snapshot Lease
    /// would otherwise never be renewed, and the operator would count the abandoned revisions toward a compaction.
    async fn full_of_timeline(&self, names: &Names, progress: &Progress) -> Result<(), ApiError> {
        let (Some(api), Some((last, created))) = (&self.api, progress.full) else {
            return Ok(());
        };
        // A new store starts with the initial timeline, also if the volumes were set back.
        let held = LeaseState::of(&api.lease(&names.full, self.deadline).await?);
        if progress.fork.is_some() || lease::is_abandoned(&held, last, created) {
            let covered = progress.delta.map_or(last, |it| it.max(last));
            for (name, last) in [(&names.delta, covered), (&names.full, last)] {
                let held = LeaseState::of(&api.lease(name, self.deadline).await?);
                if let Some(patch) = lease::rewind(&held, last) {
                    api.patch(name, &patch, self.deadline).await?;
                }
            }
        }
        self.full(&names.full, last, created).await
    }

    async fn delta(&self, name: &str, newest: Option<Revision>) -> Result<(), ApiError> {
        let Some(api) = &self.api else { return Ok(()) };
        let held = LeaseState::of(&api.lease(name, self.deadline).await?);
        let patch = lease::delta(&held, newest, clock::now());
        api.patch(name, &patch, self.deadline).await
    }
}

/// Returns what a failed read shows about the member Lease.
fn identity_after(error: &ApiError) -> LeaseIdentity {
    if let ApiError::Status {
        status: StatusCode::FORBIDDEN,
        ..
    } = error
    {
        LeaseIdentity::Missing
    } else {
        LeaseIdentity::Unavailable
    }
}

/// The names of the snapshot Leases.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    pub(crate) full: String,
    pub(crate) delta: String,
}

/// Updates the snapshot Leases until the snapshotter has stopped and its final state has been processed.
pub(crate) async fn follow_snapshots(
    leases: Arc<Leases>,
    names: Names,
    mut progress: watch::Receiver<Progress>,
) {
    if leases.api.is_none() {
        return;
    }
    let mut reported = Progress::default();
    loop {
        let now = progress.borrow_and_update().clone();
        if (reported.full, reported.fork) != (now.full, now.fork) {
            match leases.full_of_timeline(&names, &now).await {
                Ok(()) => (reported.full, reported.fork) = (now.full, now.fork),
                Err(error) => tracing::warn!(%error, "full snapshot Lease renewal failed"),
            }
        }
        if reported.tick != now.tick {
            match leases.delta(&names.delta, now.delta).await {
                Ok(()) => reported.tick = now.tick,
                Err(error) => tracing::warn!(%error, "delta snapshot Lease renewal failed"),
            }
        }
        let changed =
            if (reported.full, reported.fork, reported.tick) == (now.full, now.fork, now.tick) {
                progress.changed().await
            } else {
                match tokio::time::timeout(RETRY_INTERVAL, progress.changed()).await {
                    Ok(changed) => changed,
                    Err(_) => Ok(()),
                }
            };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
