//! Observes the links of the local member, and holds back the first readiness of its pod until they are up.
//! [`druid_sidecar_core::links`] explains the rule.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use druid_etcd::{self as etcd, Client, Member};
use druid_sidecar_core::links::awaited_peers;
use druid_upgrade::etcd::links::{LinkEnd, SETTLE_TIME};
use druid_upgrade::etcd::member::MemberId;
use futures_util::future::join_all;
use thiserror::Error;

use crate::clients::Clients;

/// A previous address of a peer does not refuse connections, so a request to it takes this long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// A slow response must not count as an empty Service, which refuses connections at once.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the member stays out of the client Service.
#[derive(Debug, Error)]
pub(crate) enum LinksPending {
    #[error("waiting for the link to {}", .0.join(" and "))]
    Peers(Vec<String>),
    #[error("cannot check the links to the other members: {0}")]
    Local(#[from] etcd::Error),
}

/// Is closed until the links of a new pod are up, and then stays open.
#[derive(Debug)]
pub(crate) struct LinkGate {
    clients: Arc<Clients>,
    started_at: Instant,
    is_open: AtomicBool,
}

impl LinkGate {
    pub(crate) fn new(clients: Arc<Clients>) -> Self {
        Self {
            clients,
            started_at: Instant::now(),
            is_open: AtomicBool::new(false),
        }
    }

    pub(crate) async fn check(&self) -> Result<(), LinksPending> {
        let has_expired = self.started_at.elapsed() >= SETTLE_TIME.unsigned_abs();
        if has_expired || self.is_open.load(Ordering::Relaxed) {
            return Ok(());
        }

        if let Err(pending) = self.require_links().await
            && self.is_any_member_in_service().await
        {
            return Err(pending);
        }

        self.is_open.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn require_links(&self) -> Result<(), LinksPending> {
        let local = self.clients.local();
        let own_id = local.status(REQUEST_TIMEOUT).await?.id;
        let mut others = local.member_list(REQUEST_TIMEOUT).await?;
        others.retain(|member| !member.learner && member.id != own_id);
        if others.is_empty() {
            return Ok(());
        }

        let (own, peers) = tokio::join!(
            link_end(&local, own_id, REQUEST_TIMEOUT),
            join_all(others.iter().map(|member| self.query_peer(member))),
        );
        let responding: Vec<_> = peers.into_iter().flatten().collect();

        let awaited = awaited_peers(&own, &responding, &voters(&others));
        if awaited.is_empty() {
            return Ok(());
        }
        others.retain(|member| awaited.contains(&member.id));
        let names = others.into_iter().map(|member| member.name.0);
        Err(LinksPending::Peers(names.collect()))
    }

    /// Returns `None` if the member does not respond. Another member may have its previous address.
    async fn query_peer(&self, member: &Member) -> Option<LinkEnd> {
        let client = self.clients.one_of(&member.client_urls, REQUEST_TIMEOUT);
        let client = client.await.ok()?;
        if client.status(REQUEST_TIMEOUT).await.ok()?.id != member.id {
            return None;
        }
        Some(link_end(&client, member.id, REQUEST_TIMEOUT).await)
    }

    /// Opens a new connection, because an existing one stays with a member that has left the Service.
    async fn is_any_member_in_service(&self) -> bool {
        let Some(Ok(service)) = self.clients.connect_to_service() else {
            return false;
        };
        service.status(SERVICE_TIMEOUT).await.is_ok()
    }
}

/// Reads what the member `id` reports about its links.
pub(crate) async fn link_end(client: &Client, id: MemberId, deadline: Duration) -> LinkEnd {
    let active_peers = client.http().active_peers(deadline).await.ok();
    LinkEnd { id, active_peers }
}

pub(crate) fn voters(members: &[Member]) -> Vec<MemberId> {
    let voters = members.iter().filter(|member| !member.learner);
    voters.map(|member| member.id).collect()
}
