//! Reads and renews the member Lease and the snapshot Leases.

use std::sync::Arc;
use std::time::Duration;

use druid_core::etcd::Revision;
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::sidecar::initialize::LeaseInstruction;
use druid_core::sidecar::lease::{self, Heartbeat, LeaseState, RunHistory};
use druid_core::sidecar::recovery::Report;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::api_server::{ApiError, ApiServer};
use super::clients::Clients;
use super::leadership::Leadership;
use super::mounted::Source;
use crate::backup::store::timeouts::Timeouts;
use crate::clock;

/// The timeout of one request to the API server or etcd.
const DEADLINE: Duration = Duration::from_secs(10);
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
}

/// The Lease client. Without an API server, its operations do nothing.
#[derive(Debug)]
pub(crate) struct Leases {
    api: Option<ApiServer>,
    deadline: Duration,
    report_retry: tokio::sync::Mutex<Option<JoinHandle<()>>>,
}

impl Leases {
    pub(crate) fn new(api: Option<ApiServer>) -> Self {
        Self {
            api,
            deadline: DEADLINE,
            report_retry: <_>::default(),
        }
    }

    pub(super) fn api(&self) -> Option<&ApiServer> {
        self.api.as_ref()
    }

    /// Reads a member's run history and the operator's instruction from the member Lease.
    pub(crate) async fn read(&self, member: &MemberName) -> (RunHistory, LeaseInstruction) {
        let Some(api) = &self.api else {
            return (RunHistory::NotKept, LeaseInstruction::Nothing);
        };
        match api.lease(&member.0, self.deadline).await {
            Ok(lease) => (LeaseState::of(&lease).ran(), LeaseInstruction::of(&lease)),
            // The operator may create the Lease after the pod.
            Err(ApiError::NoLease { .. }) => (RunHistory::Never, LeaseInstruction::Nothing),
            Err(error) => {
                let why = error.to_string();
                (
                    RunHistory::Unknown(why.clone()),
                    LeaseInstruction::Unknown(why),
                )
            }
        }
    }

    /// Reports the progress of a recovery order. A failed report is retried until it is written or obsolete, because
    /// the operator may be waiting for it. The retries run in the background, because the API server may in turn be
    /// waiting for this etcd.
    pub(super) async fn report(self: &Arc<Self>, member: &MemberName, report: Report) {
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

    async fn try_report(&self, member: &MemberName, report: &Report) -> Result<(), ApiError> {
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

    async fn delta(&self, name: &str, newest: Option<Revision>) -> Result<(), ApiError> {
        let Some(api) = &self.api else { return Ok(()) };
        let held = LeaseState::of(&api.lease(name, self.deadline).await?);
        let patch = lease::delta(&held, newest, clock::now());
        api.patch(name, &patch, self.deadline).await
    }
}

/// Renews the member Lease once per period.
pub(crate) async fn heartbeat(
    leases: Arc<Leases>,
    clients: Arc<Clients>,
    source: Source,
    period: Duration,
    mut leadership: watch::Receiver<Leadership>,
) {
    let Some(api) = &leases.api else { return };
    let mut reported = String::new();
    loop {
        // As in etcd-backup-restore, the Lease is not renewed while the member's role is unknown.
        if leadership
            .wait_for(|it| *it != Leadership::Unknown)
            .await
            .is_err()
        {
            return;
        }
        let why = match renew_member_lease(api, &clients, &source).await {
            Ok(()) => String::new(),
            Err(why) => why,
        };
        if why != reported {
            if why.is_empty() {
                tracing::info!("member Lease renewal resumed");
            } else {
                tracing::warn!(why, "member Lease renewal failed");
            }
            reported = why;
        }
        tokio::time::sleep(period).await;
    }
}

async fn renew_member_lease(
    api: &ApiServer,
    clients: &Clients,
    source: &Source,
) -> Result<(), String> {
    let config = source.member_config().map_err(|error| error.to_string())?;
    let local = clients.local();
    let text = |error: crate::etcd::Error| error.to_string();
    let status = local.status(DEADLINE).await.map_err(text)?;
    // A learner does not serve the member list, so fall back to the configured URLs.
    let peer_urls = match local.member_list(DEADLINE).await {
        Ok(listed) => listed
            .into_iter()
            .find(|member| member.id == status.id)
            .map_or(config.peer_urls, |member| member.peer_urls),
        Err(_) => config.peer_urls,
    };
    let beat = Heartbeat {
        member: status.id,
        cluster: status.cluster,
        leads: status.leader == status.id && status.id != MemberId::NONE,
        peer_urls,
    };
    let patch = lease::heartbeat(&beat, clock::now());
    api.patch(&config.name.0, &patch, DEADLINE)
        .await
        .map_err(|error| error.to_string())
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
        if let Some((last, created)) = now.full
            && reported.full != now.full
        {
            match leases.full(&names.full, last, created).await {
                Ok(()) => reported.full = now.full,
                Err(error) => tracing::warn!(%error, "full snapshot Lease renewal failed"),
            }
        }
        if reported.tick != now.tick {
            match leases.delta(&names.delta, now.delta).await {
                Ok(()) => reported.tick = now.tick,
                Err(error) => tracing::warn!(%error, "delta snapshot Lease renewal failed"),
            }
        }
        let changed = if (reported.full, reported.tick) == (now.full, now.tick) {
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
