//! The sidecar's shutdown: it backs up the member's last writes within the pod's termination grace period of 30 s.

use std::time::Duration;

use druid_etcd::shutdown::DRAIN_TIME;
use druid_etcd::{Client, Kind};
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

/// Uploads the final delta snapshot, and stops the snapshotter.
///
/// A leader keeps accepting writes while its pod leaves the Service. If all pods are deleted at once, no later leader
/// backs them up, so the snapshotter keeps running until etcd has stopped serving.
pub(crate) async fn back_up_last_writes(
    snapshots: &MemberSnapshots,
    clients: &Clients,
    role: Leadership,
) {
    let started = Instant::now();

    if role == Leadership::Leads && runs_in_pod() && may_serve_after_sigterm(clients).await {
        tracing::info!("waiting for etcd to stop before the final delta snapshot");
        match timeout(ETCD_STOP_TIMEOUT, await_closed_port(&clients.local())).await {
            Ok(()) => sleep(DRAIN_TIME).await,
            Err(_) => {
                tracing::info!("etcd is still running; the next sidecar continues the backup");
            }
        }
    }

    let remaining = FINAL_DELTA_TIMEOUT.saturating_sub(started.elapsed());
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

/// A response or a timeout shows that the port is open. Only a refused connection shows that it is closed.
async fn await_closed_port(etcd: &Client) {
    loop {
        let status = etcd.status(REQUEST_TIMEOUT).await;
        if status.is_err_and(|error| matches!(error.kind, Kind::Unreachable(_))) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}
