//! Stops etcd in the order that [`druid_sidecar_core::shutdown`] describes. Every step is bounded, and a step that
//! fails is skipped, because kubelet kills etcd at the end of the pod's grace period.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use druid_etcd::shutdown::IdleConnection;
use druid_sidecar_core::fence;
use druid_sidecar_core::hibernation::LEADER_WAIT;
use druid_sidecar_core::marker::EtcdExit;
use druid_sidecar_core::shutdown::SERVICE_REMOVAL_TIME;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::child::Child;
use super::ready::Probe;
use super::settings::Settings;
use super::sidecar::Sidecar;
use crate::api_server::runs_in_pod;
use crate::transfer::{TransferError, transfer_leadership};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running etcd.
pub(super) struct Etcd<'a> {
    pub(super) child: &'a Child,
    pub(super) probe: &'a Probe,
    pub(super) sidecar: &'a Sidecar,
    pub(super) settings: &'a Settings,
    pub(super) client_port: u16,
}

impl Etcd<'_> {
    /// Sends SIGTERM without regard to clients.
    pub(super) fn stop_now(&self) {
        self.probe.set_stopping();
        self.child.signal(Signal::SIGTERM);
    }

    /// Stops a fenced etcd. Returns `None` if it had to be killed.
    pub(super) async fn stop_or_kill(&self) -> Option<EtcdExit> {
        self.stop_now();
        if let Ok(end) = timeout(fence::GRACE_PERIOD, self.child.ended()).await {
            return Some(end);
        }

        tracing::info!("killing etcd instead of waiting for its clients and peers");
        self.child.signal(Signal::SIGKILL);
        self.child.ended().await;
        None
    }

    /// Moves the clients to the other members, and sends SIGTERM.
    pub(super) async fn stop_gracefully(&self) {
        self.probe.set_stopping();
        let out_of_service_at = Instant::now() + SERVICE_REMOVAL_TIME;

        // A member that is not ready serves no clients, and the clients of a single member have nowhere to go.
        if !self.probe.is_ready() || !self.has_other_voters().await {
            return self.stop_now();
        }

        if self.sidecar.is_hibernating().await {
            self.outlast_followers().await;
        } else {
            self.hand_over(out_of_service_at).await;
        }

        let idle_connection = self.open_idle_connection().await;
        self.stop_now();
        if let Some(connection) = idle_connection {
            connection.release_when_drained().await;
        }
    }

    /// Lets the other members take over the clients and the leadership.
    async fn hand_over(&self, out_of_service_at: Instant) {
        if runs_in_pod() {
            tracing::info!(wait = ?SERVICE_REMOVAL_TIME, "leaving the client Service");
            sleep_until(out_of_service_at).await;
        }

        if let Err(error) = self.transfer_leadership().await {
            tracing::info!(%error, "leaving any leadership transfer to etcd");
        }
    }

    /// Keeps a leader running until it has lost its quorum, as [`druid_sidecar_core::hibernation`] describes.
    async fn outlast_followers(&self) {
        tracing::info!("all members are stopping; the leader stops last");
        let Ok(client) = self.probe.clients().map(|clients| clients.local()) else {
            return;
        };
        // This container has no password, and later etcd versions return their status only to a user.
        let etcd = client.http();

        let lose_leadership = async {
            // A member that does not respond in time may still lead.
            while !matches!(etcd.is_leader(REQUEST_TIMEOUT).await, Ok(Some(false))) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(LEADER_WAIT, lose_leadership).await.is_err() {
            tracing::warn!(wait = ?LEADER_WAIT, "the other members are still running; stopping anyway");
        }
    }

    /// The configuration counts only if etcd does not return its member list, for example without a login.
    async fn has_other_voters(&self) -> bool {
        if let Ok(clients) = self.probe.clients()
            && let Ok(has_other_voters) = clients.has_other_voters().await
        {
            return has_other_voters;
        }
        self.settings.has_peers
    }

    /// etcd transfers leadership too, but only seconds after it has closed its client port, and to a member that may
    /// lag.
    async fn transfer_leadership(&self) -> Result<(), TransferError> {
        transfer_leadership(&self.probe.clients()?, &BTreeSet::new()).await
    }

    async fn open_idle_connection(&self) -> Option<IdleConnection> {
        if self.settings.client_tls {
            return None;
        }
        IdleConnection::open((Ipv4Addr::LOCALHOST, self.client_port).into())
            .await
            .inspect_err(|error| tracing::warn!(%error, "cannot connect to etcd; requests in flight may fail"))
            .ok()
    }
}
