//! Runs the snapshotter until a signal arrives, and moves it to another member if its member fails.

use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::snapshotter::Answer;
use druid_etcd::Client;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::endpoints::{PROBE_TIMEOUT, first_with_quorum};
use super::{Args, Error, metrics, stop};
use crate::snapshots::{self, Leadership, SnapshotterHandle};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The final delta can take a minute after this, and systemd kills a service 90 seconds after its stop by default.
const USERS_TIMEOUT: Duration = Duration::from_secs(20);

/// `clients` must not be empty.
pub(super) async fn run(args: &Args, clients: Vec<Client>) -> Result<(), Error> {
    let (location, options) = args.open()?;
    let client = match first_with_quorum(&clients).await {
        Ok(client) => client,
        Err(error) if error.is_permanent() => return Err(error.into()),
        // A service may start before etcd does.
        Err(error) => {
            tracing::warn!(%error, "etcd is unavailable; will retry");
            clients.first().cloned().ok_or(error)?
        }
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    tracing::info!(store = location.address, endpoint = %client.endpoint(), "snapshotter started");
    let (selection, selected) = watch::channel(client);
    if clients.len() > 1 {
        tokio::spawn(fail_over(clients.clone(), selection));
    }
    let etcd = Arc::new(move || selected.borrow().clone());
    let (handle, mut task) = snapshots::start(options, etcd.clone(), location.store);
    if let Some(address) = args.metrics_address {
        let listener = TcpListener::bind(address)
            .await
            .map_err(|source| Error::Listen { address, source })?;
        metrics::start(listener, &handle);
    }
    handle.set_leadership(Leadership::Leader).await;

    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        ended = &mut task => {
            ended?;
            return Err(Error::Incomplete("the snapshotter stopped unexpectedly".to_owned()));
        }
    }
    tracing::info!("received shutdown signal");
    let was_healthy = handle.state().borrow().health.is_healthy();
    let stored_users = store_users(&handle, &etcd()).await;
    stop(&handle, task).await?;
    stored_users?;
    // The snapshotter knows nothing of the writes since it lost access. An etcd that has only just stopped, as during a
    // shutdown of the host, is no failure.
    match first_with_quorum(&clients).await {
        Err(error) if error.is_permanent() || !was_healthy => Err(Error::Incomplete(format!(
            "the latest changes could not be read: {error}"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Deltas do not contain users and roles, so a change since the last audit needs a full snapshot.
async fn store_users(handle: &SnapshotterHandle, client: &Client) -> Result<(), Error> {
    // The caller decides whether an etcd that does not respond is a failure.
    let Ok(Some(auth)) = client.auth_state(PROBE_TIMEOUT).await else {
        return Ok(());
    };
    match handle.store_users(auth, USERS_TIMEOUT).await {
        Answer::Taken(_) | Answer::Nothing => Ok(()),
        Answer::Refused(denial) => Err(Error::Incomplete(format!(
            "a change of users or roles was not stored ({denial}); run `druid snapshot --once full`"
        ))),
    }
}

/// Keeps the selected member while it has quorum, because every change reopens the watch.
async fn fail_over(mut clients: Vec<Client>, selection: watch::Sender<Client>) {
    while !selection.is_closed() {
        tokio::time::sleep(PROBE_INTERVAL).await;
        clients.sort_by_key(|it| it.endpoint() != selection.borrow().endpoint());
        // If no member is available, the snapshotter logs its own failures.
        if let Ok(client) = first_with_quorum(&clients).await {
            selection.send_replace(client);
        }
    }
}
