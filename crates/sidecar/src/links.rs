//! Observes the links of the local member, and holds back the first readiness of its pod until they are up.
//! [`druid_sidecar_core::links`] explains the rule.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use druid_etcd::{self as etcd, Client, Member};
use druid_sidecar_core::links::{Peer, awaited_peers, is_pod_ready, probe_report};
use druid_upgrade::etcd::links::{LinkEnd, LinkProbes, SETTLE_TIME};
use druid_upgrade::etcd::member::MemberId;
use futures_util::future::join_all;
use serde_json::Value;
use thiserror::Error;

use crate::api_server::ApiServer;
use crate::clients::Clients;
use crate::leases::Leases;
use crate::mounted_config::Source;
use crate::port_probe;

/// A previous address of a peer does not refuse connections, so a request to it takes this long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// A pod that cannot be read counts as not ready. The API server may depend on this member, so the wait is short.
const POD_TIMEOUT: Duration = Duration::from_secs(2);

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
    leases: Arc<Leases>,
    source: Source,
    started_at: Instant,
    is_open: AtomicBool,
}

impl LinkGate {
    pub(crate) fn new(clients: Arc<Clients>, leases: Arc<Leases>, source: Source) -> Self {
        Self {
            clients,
            leases,
            source,
            started_at: Instant::now(),
            is_open: AtomicBool::new(false),
        }
    }

    pub(crate) async fn check(&self) -> Result<(), LinksPending> {
        let has_expired = self.started_at.elapsed() >= SETTLE_TIME.unsigned_abs();
        if has_expired || self.is_open.load(Ordering::Relaxed) {
            return Ok(());
        }

        match self.require_links().await {
            // A sidecar that etcd rejects cannot know whether the clients depend on this pod.
            Err(LinksPending::Local(error)) if !error.is_retryable() => {
                tracing::warn!(%error, "skipping the wait for the links to the other members");
            }
            checked => checked?,
        }
        self.is_open.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn require_links(&self) -> Result<(), LinksPending> {
        // No disruption budget protects a member without a pod.
        if self.leases.api().is_none() {
            return Ok(());
        }

        let local = self.clients.local();
        let own_id = local.status(REQUEST_TIMEOUT).await?.id;
        let members = local.member_list(REQUEST_TIMEOUT).await?;
        let others = other_voters(&members, own_id);
        if others.is_empty() {
            return Ok(());
        }

        let (own, peers) = tokio::join!(
            link_end(&local, own_id, REQUEST_TIMEOUT),
            join_all(others.iter().map(|member| self.observe_peer(member))),
        );

        let awaited = awaited_peers(&own, &peers);
        if awaited.is_empty() {
            return Ok(());
        }
        let names = awaited.iter().map(ToString::to_string);
        Err(LinksPending::Peers(names.collect()))
    }

    async fn observe_peer(&self, member: &Member) -> Peer {
        let (pod, links) = tokio::join!(self.read_pod(member), self.query_peer(member));
        Peer {
            name: member.name.clone(),
            is_pod_ready: pod.as_ref().is_some_and(is_pod_ready),
            links,
        }
    }

    /// The name of a member is that of its pod, after a prefix that all members of an Etcd share.
    async fn read_pod(&self, member: &Member) -> Option<Value> {
        let own_name = self.source.member_config().ok()?.name;
        let prefix = own_name.0.strip_suffix(self.source.pod_name()?)?;
        let pod = member.name.0.strip_prefix(prefix)?;
        self.leases.api()?.pod(pod, POD_TIMEOUT).await.found()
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
}

/// Reads what the member `id` reports about its links.
pub(crate) async fn link_end(client: &Client, id: MemberId, deadline: Duration) -> LinkEnd {
    let active_peers = client.http().active_peers(deadline).await.ok();
    LinkEnd { id, active_peers }
}

/// Reads what the sidecars of these members have found. A Lease that is unreadable or late adds nothing.
pub(crate) async fn read_probes(api: &ApiServer, members: &[Member]) -> LinkProbes {
    let reads = members
        .iter()
        .map(|member| api.lease(&member.name.0, REQUEST_TIMEOUT));
    let leases = join_all(reads).await;
    leases.iter().flatten().filter_map(probe_report).collect()
}

/// Returns the voters to which the local member has no link. This takes a few seconds at most, because it delays a heartbeat.
pub(crate) async fn inactive_peers(
    clients: &Clients,
    own_id: MemberId,
    members: &[Member],
) -> BTreeSet<MemberId> {
    let peers = other_voters(members, own_id);
    if peers.is_empty() {
        return BTreeSet::new();
    }
    let own = link_end(&clients.local(), own_id, REQUEST_TIMEOUT).await;

    let checks = peers.into_iter().map(async |peer| {
        let is_inactive = own.reports_active(peer.id) == Some(false) || is_unreachable(peer).await;
        is_inactive.then_some(peer.id)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// The sidecar shares etcd's network, and unlike etcd it notices dropped packets at once.
async fn is_unreachable(peer: &Member) -> bool {
    let results = join_all(peer.peer_urls.iter().map(|url| port_probe::is_open(url))).await;
    !results.is_empty() && results.iter().all(|result| *result == Some(false))
}

fn other_voters(members: &[Member], own_id: MemberId) -> Vec<&Member> {
    let voters = members.iter().filter(|member| !member.learner);
    voters.filter(|member| member.id != own_id).collect()
}
