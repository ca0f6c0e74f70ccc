//! The sidecar's shutdown: it backs up the member's last writes within the pod's termination grace period of 30 s.

use std::time::Duration;

use druid_etcd::Kind;
use druid_etcd::shutdown::DRAIN_TIME;
use druid_etcd_format::Revision;
use druid_sidecar_core::hibernation::LEADER_WAIT;
use druid_sidecar_core::shutdown::{SERVICE_REMOVAL_TIME, TRANSFER_TIMEOUT};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::api_server::runs_in_pod;
use crate::clients::Clients;
use crate::leadership::Leadership;
use crate::snapshots::MemberSnapshots;

/// The time from SIGTERM until the final delta snapshot is abandoned. It includes the wait for etcd.
const FINAL_DELTA_TIMEOUT: Duration = Duration::from_secs(24);
/// How much longer the snapshotter may take to exit.
const SNAPSHOTTER_EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the shutdown waits for the final update of the snapshot Leases.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time for which `start-etcd` keeps the client port open after its own SIGTERM.
const ETCD_STOP_TIMEOUT: Duration = SERVICE_REMOVAL_TIME.saturating_add(TRANSFER_TIMEOUT);
/// The same in a hibernation.
const HIBERNATION_STOP_TIMEOUT: Duration = LEADER_WAIT.saturating_add(REQUEST_TIMEOUT);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits for the first SIGTERM or SIGINT, which starts a graceful shutdown. A second signal exits immediately.
pub(crate) async fn await_signal() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut next_signal = async move || {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };

    next_signal().await;
    tracing::info!("shutdown requested");

    tokio::spawn(async move {
        next_signal().await;
        std::process::exit(1);
    });
    Ok(())
}

/// Waits until a leader has stopped accepting writes, which it does only after its pod has left the Service. If all pods
/// are deleted at once, no later leader backs up those writes.
pub(crate) async fn await_leader_stop(clients: &Clients, role: &Leadership) {
    if *role == Leadership::Leads && runs_in_pod() && may_serve_after_sigterm(clients).await {
        await_etcd_stop(clients, ETCD_STOP_TIMEOUT).await;
    }
}

/// Waits until the member has stopped for a hibernation, and returns the last revision that it has reported.
pub(crate) async fn await_hibernation(clients: &Clients) -> Option<Revision> {
    await_etcd_stop(clients, HIBERNATION_STOP_TIMEOUT).await
}

/// Uploads the final delta snapshot, and stops the snapshotter. `signaled_at` is the time of SIGTERM.
pub(crate) async fn back_up_last_writes(snapshots: &MemberSnapshots, signaled_at: Instant) {
    let remaining = FINAL_DELTA_TIMEOUT.saturating_sub(signaled_at.elapsed());
    let finish = snapshots.finish(remaining);
    if timeout(remaining + SNAPSHOTTER_EXIT_TIMEOUT, finish)
        .await
        .is_err()
    {
        tracing::error!("final delta snapshot timed out; the latest revisions are not backed up");
    }
}

/// Waits for the task that updates the snapshot Leases.
pub(crate) async fn await_final_report(lease_updates: JoinHandle<()>) {
    if timeout(REPORT_TIMEOUT, lease_updates).await.is_err() {
        tracing::warn!("final update of the snapshot Leases timed out");
    }
}

/// Queries etcd, because the sidecar's last poll can precede the leadership transfer of a rolling update.
async fn may_serve_after_sigterm(clients: &Clients) -> bool {
    match leads_other_voters(clients).await {
        Ok(leads) => leads,
        // An overloaded member may still acknowledge writes.
        Err(error) => matches!(error.kind, Kind::DeadlineExceeded(_)),
    }
}

async fn leads_other_voters(clients: &Clients) -> Result<bool, druid_etcd::Error> {
    let status = clients.local().status(REQUEST_TIMEOUT).await?;
    Ok(status.leader == status.id && clients.has_other_voters().await?)
}

/// Returns the last revision that etcd has reported before it closed its port, or before `limit`.
async fn await_etcd_stop(clients: &Clients, limit: Duration) -> Option<Revision> {
    tracing::info!("waiting for etcd to stop before the final delta snapshot");
    let etcd = clients.local();
    let started = Instant::now();
    let mut last_revision = None;

    while started.elapsed() < limit {
        // A response or a timeout shows that the port is open. Only a refused connection shows that it is closed.
        match etcd.status(REQUEST_TIMEOUT).await {
            Ok(status) => last_revision = Revision::new(status.revision),
            Err(error) if matches!(error.kind, Kind::Unreachable(_)) => {
                sleep(DRAIN_TIME).await;
                return last_revision;
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }

    tracing::info!("etcd is still running; the next sidecar continues the backup");
    last_revision
}
