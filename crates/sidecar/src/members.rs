//! Gets the member list from the other members while the local etcd may not be running.
//!
//! During a bootstrap, every member waits for the others and none responds. A refused connection therefore counts as
//! "no cluster" immediately. So does a connection without a response, because etcd accepts connections before it has
//! quorum. Only inconclusive results, such as dropped packets or a cluster that has lost quorum, are retried, as often
//! as in etcd-backup-restore.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use druid_etcd::{Client, Kind, Member};
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::discovery::{Rank, Responder, Response, Search};
use druid_sidecar_core::membership::{Listed, PeerState};
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::clients::Clients;
use super::leases::Leases;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const LIVENESS_TIMEOUT: Duration = Duration::from_millis(700);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The delays after inconclusive results. After the last retry, the cluster is assumed to be absent.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
];
/// How long a result is reused.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// Why a query does not show whether a cluster is running.
#[derive(Debug, Error)]
enum QueryError {
    #[error("{url}: connection timed out after {CONNECT_TIMEOUT:?}")]
    ConnectTimeout { url: String },
    #[error("{url}: the responding member changed")]
    ResponderChanged { url: String },
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
}

/// The result of querying one endpoint.
#[derive(Debug)]
enum EndpointAnswer {
    /// The connection was refused, or the host name does not resolve.
    Unreachable,
    /// The endpoint accepts connections but does not respond.
    Unresponsive,
    Inconclusive(QueryError),
    /// The member responds, but cannot list the members.
    NoList(ClusterId, QueryError),
    List(Response),
}

/// Whether inconclusive results are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retries {
    /// The result determines how missing data is replaced.
    Several,
    /// The result matters little, because the member can start with its own data.
    Never,
}

/// Where to look for the cluster, besides the cluster endpoints.
#[derive(Debug)]
pub(super) struct Addresses {
    /// The client URLs of the members if no Service leads to them, and of the other Etcd's members during a move.
    pub(super) additional: Vec<String>,
    /// The client URLs of this Etcd's members, which are queried if a Service leads to the wrong cluster.
    pub(super) configured: Vec<String>,
}

/// The member list, and the client whose connection leads to that cluster.
pub(super) type Found = (Client, Response);

/// The results of querying several endpoints.
#[derive(Debug, Default)]
struct Round {
    responses: Vec<Found>,
    inconclusive: Option<QueryError>,
    has_unresponsive: bool,
}

/// Queries the member list and caches it briefly.
#[derive(Debug)]
pub(crate) struct Members {
    clients: Arc<Clients>,
    leases: Arc<Leases>,
    last: Mutex<Option<(Instant, PeerState)>>,
    /// The search of the last start decision, narrowed to the cluster that it has found.
    search: Mutex<Search>,
    /// Whether this member joins a running cluster, which means that a member list must exist.
    requires_list: AtomicBool,
}

impl Members {
    pub(crate) fn new(clients: Arc<Clients>, leases: Arc<Leases>) -> Self {
        Self {
            clients,
            leases,
            last: Mutex::default(),
            search: Mutex::default(),
            requires_list: AtomicBool::default(),
        }
    }

    /// Finds the cluster for a start decision. With [`Retries::Several`], inconclusive results are retried for about
    /// 30 s.
    pub(super) async fn discover(
        &self,
        mut search: Search,
        addresses: &Addresses,
        retries: Retries,
    ) -> Option<Response> {
        let found = self
            .find_cluster(search, addresses, retries)
            .await
            .map(|(_, it)| it);
        search.cluster = found.as_ref().map(|it| it.cluster).or(search.cluster);
        *self.search.lock().unwrap_or_else(PoisonError::into_inner) = search;
        let seen = found
            .clone()
            .map_or(PeerState::Silent, |it| PeerState::List(it.members));
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), seen));
        found
    }

    /// Queries the cluster on which the start decision was based, and no other.
    pub(super) async fn current(&self, addresses: &Addresses, retries: Retries) -> Option<Found> {
        let search = *self.search.lock().unwrap_or_else(PoisonError::into_inner);
        self.find_cluster(search, addresses, retries)
            .await
            .filter(|(_, it)| search.rank(it) == Rank::Preferred)
    }

    /// Returns the cached result or queries again. Returns `None` if a list is required but no member responds.
    pub(super) async fn recent(&self, addresses: &Addresses) -> Option<PeerState> {
        let last = self
            .last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let requires_list = self.requires_list.load(Ordering::Relaxed);
        let seen = match last {
            Some((when, seen)) if when.elapsed() < CACHE_TTL => seen,
            Some(_) | None => {
                let retries = if requires_list {
                    Retries::Several
                } else {
                    Retries::Never
                };
                let found = self.current(addresses, retries).await;
                found.map_or(PeerState::Silent, |(_, it)| PeerState::List(it.members))
            }
        };
        (seen != PeerState::Silent || !requires_list).then_some(seen)
    }

    /// Sets whether this member joins a running cluster. Without the member list, its rendered configuration would
    /// bootstrap a new cluster.
    pub(crate) fn expect_list(&self, joins: bool) {
        self.requires_list.store(joins, Ordering::Relaxed);
    }

    /// Invalidates the cache after a membership change.
    pub(crate) fn invalidate_cache(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    async fn find_cluster(
        &self,
        search: Search,
        addresses: &Addresses,
        retries: Retries,
    ) -> Option<Found> {
        let mut pauses = match retries {
            Retries::Several => RETRY_DELAYS.iter(),
            Retries::Never => [].iter(),
        };
        // An unresponsive endpoint gets a second attempt, because the member may only be busy.
        let mut retried_unresponsive = false;
        loop {
            let round = self.round(search, addresses).await;
            if let Some(found) = search.choose(round.responses) {
                return Some(found);
            }
            match round.inconclusive {
                Some(error) => {
                    let why = error.to_string();
                    let Some(pause) = pauses.next() else {
                        tracing::warn!(
                            why,
                            "listing members failed; assuming that no cluster is running"
                        );
                        return None;
                    };
                    tracing::warn!(why, ?pause, "listing members failed; retrying");
                    tokio::time::sleep(*pause).await;
                }
                None if round.has_unresponsive && !retried_unresponsive => {
                    retried_unresponsive = true;
                }
                None => return None,
            }
        }
    }

    /// Queries the cluster endpoints, and then each member if they lead only to another cluster.
    async fn round(&self, search: Search, addresses: &Addresses) -> Round {
        let mut round = Round::default();
        let is_found = self
            .query(
                self.clients.service_and(&addresses.additional),
                search,
                &mut round,
            )
            .await;
        let other = round
            .responses
            .iter()
            .find(|(_, it)| !it.members.is_empty());
        if let Some((client, other)) = other.filter(|_| !is_found && search.checks_leases) {
            tracing::warn!(endpoint = %client.endpoint(), cluster = %other.cluster, "a different or replaced cluster responds");
            // A new connection to the Service may reach another pod.
            let mut urls = addresses.configured.clone();
            urls.push(client.endpoint().as_str().to_owned());
            let clients = urls
                .iter()
                .filter_map(|it| self.clients.at(it).ok())
                .collect();
            self.query(clients, search, &mut round).await;
        }
        round
    }

    /// Queries the endpoints concurrently until the preferred cluster responds, and returns whether it did.
    async fn query(&self, clients: Vec<Client>, search: Search, round: &mut Round) -> bool {
        let mut queries = JoinSet::new();
        for client in clients {
            let leases = search.checks_leases.then(|| Arc::clone(&self.leases));
            queries
                .spawn(async move { (query_endpoint(&client, leases.as_deref()).await, client) });
        }
        while let Some(answer) = queries.join_next().await {
            let Ok((answer, client)) = answer else {
                continue;
            };
            match answer {
                EndpointAnswer::Unreachable => {}
                EndpointAnswer::Unresponsive => round.has_unresponsive = true,
                EndpointAnswer::Inconclusive(why) => round.inconclusive = Some(why),
                EndpointAnswer::NoList(cluster, why) => {
                    round.inconclusive = Some(why);
                    let response = Response {
                        cluster,
                        members: Vec::new(),
                        responder: Responder::Unchecked,
                    };
                    round.responses.push((client, response));
                }
                EndpointAnswer::List(response) => {
                    let rank = search.rank(&response);
                    round.responses.push((client, response));
                    if rank == Rank::Preferred {
                        return true;
                    }
                }
            }
        }
        false
    }
}

async fn query_endpoint(client: &Client, leases: Option<&Leases>) -> EndpointAnswer {
    let url = client.endpoint().as_str();
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Err(_) => {
            return EndpointAnswer::Inconclusive(QueryError::ConnectTimeout {
                url: url.to_owned(),
            });
        }
        Ok(Err(_)) => return EndpointAnswer::Unreachable,
        Ok(Ok(_)) => {}
    }
    let status = match client.status(LIVENESS_TIMEOUT).await {
        Ok(status) => status,
        Err(error) if matches!(error.kind, Kind::DeadlineExceeded(_)) => {
            return EndpointAnswer::Unresponsive;
        }
        Err(error) if matches!(error.kind, Kind::Unreachable(_)) => {
            return EndpointAnswer::Unreachable;
        }
        Err(error) => return EndpointAnswer::Inconclusive(error.into()),
    };
    let cluster = ClusterId(status.cluster);
    let members: Vec<_> = match client.member_list(LIST_TIMEOUT).await {
        Ok(list) => list.into_iter().map(listed).collect(),
        Err(error) => return EndpointAnswer::NoList(cluster, error.into()),
    };
    let responder = match leases.zip(members.iter().find(|it| it.id == status.id)) {
        Some((leases, member)) => leases.responder(&member.name).await,
        None => Responder::Unchecked,
    };
    // The client reconnects silently, and a Service may then lead to another member.
    match client.status(LIST_TIMEOUT).await {
        Ok(again) if (again.id, again.cluster) == (status.id, status.cluster) => {
            EndpointAnswer::List(Response {
                cluster,
                members,
                responder,
            })
        }
        Ok(_) => EndpointAnswer::Inconclusive(QueryError::ResponderChanged {
            url: url.to_owned(),
        }),
        Err(error) => EndpointAnswer::Inconclusive(error.into()),
    }
}

/// Returns whether an etcd listens at a peer URL. Without quorum it may answer no request.
pub(super) async fn is_listening(url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

pub(super) fn listed(member: Member) -> Listed {
    Listed {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_urls,
        learner: member.learner,
        client_urls: member.client_urls,
    }
}
