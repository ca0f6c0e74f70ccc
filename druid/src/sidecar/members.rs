//! Gets the member list from the other members while the local etcd may not be running.
//!
//! During a bootstrap, every member waits for the others and none responds. A refused connection therefore counts as
//! "no cluster" immediately. So does a connection without a response, because etcd accepts connections before it has
//! quorum. Only inconclusive results, such as dropped packets or a cluster that has lost quorum, are retried, as often
//! as in etcd-backup-restore.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use druid_core::sidecar::membership::{Listed, PeerState};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::etcd::{Client, Kind, Member};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(700);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The delays after inconclusive results. After the last retry, the cluster is assumed to be absent.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
];
/// How long a result is reused.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// The result of querying one endpoint.
#[derive(Debug)]
enum EndpointAnswer {
    /// The connection was refused, or the host name does not resolve.
    Unreachable,
    /// The endpoint accepts connections but does not respond.
    Unresponsive,
    /// The result is inconclusive.
    Unclear(String),
    List(Vec<Listed>),
}

/// Whether inconclusive results are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retries {
    /// The result determines how missing data is replaced.
    Several,
    /// The result matters little, because the member can start with its own data.
    Never,
}

/// Queries the member list and caches it briefly.
#[derive(Debug, Default)]
pub(crate) struct Members {
    last: Mutex<Option<(Instant, PeerState)>>,
    /// Whether this member joins a running cluster, which means that a member list must exist.
    listed: AtomicBool,
}

impl Members {
    /// Queries the member list. With [`Retries::Several`], inconclusive results are retried for about 30 s.
    pub(crate) async fn ask(&self, clients: &[Client], retries: Retries) -> PeerState {
        let seen = ask(clients, retries).await;
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), seen.clone()));
        seen
    }

    /// Returns the cached result or queries again. Returns `None` if a list is required but no member responds.
    pub(crate) async fn recent(&self, clients: &[Client]) -> Option<PeerState> {
        let last = self
            .last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let listed = self.listed.load(Ordering::Relaxed);
        let seen = match last {
            Some((when, seen)) if when.elapsed() < CACHE_TTL => seen,
            Some(_) | None => {
                let retries = if listed {
                    Retries::Several
                } else {
                    Retries::Never
                };
                self.ask(clients, retries).await
            }
        };
        (seen != PeerState::Silent || !listed).then_some(seen)
    }

    /// Sets whether this member joins a running cluster. Without the member list, its rendered configuration would
    /// bootstrap a new cluster.
    pub(crate) fn expect_list(&self, joins: bool) {
        self.listed.store(joins, Ordering::Relaxed);
    }

    /// Invalidates the cache after a membership change.
    pub(crate) fn forget(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

async fn ask(clients: &[Client], retries: Retries) -> PeerState {
    let mut pauses = match retries {
        Retries::Several => RETRY_DELAYS.iter(),
        Retries::Never => [].iter(),
    };
    // An unresponsive endpoint gets a second attempt, because the member may only be busy.
    let mut retried_unresponsive = false;
    loop {
        let answers = query_all(clients).await;
        let mut unclear = None;
        let mut unresponsive = false;
        for answer in answers {
            match answer {
                EndpointAnswer::List(list) => return PeerState::List(list),
                EndpointAnswer::Unreachable => {}
                EndpointAnswer::Unresponsive => unresponsive = true,
                EndpointAnswer::Unclear(why) => unclear = Some(why),
            }
        }
        match unclear {
            Some(why) => {
                let Some(pause) = pauses.next() else {
                    tracing::warn!(
                        why,
                        "listing members failed; assuming that no cluster is running"
                    );
                    return PeerState::Silent;
                };
                tracing::warn!(why, ?pause, "listing members failed; retrying");
                tokio::time::sleep(*pause).await;
            }
            None if unresponsive && !retried_unresponsive => retried_unresponsive = true,
            None => return PeerState::Silent,
        }
    }
}

/// Queries all endpoints concurrently, and stops at the first member list.
async fn query_all(clients: &[Client]) -> Vec<EndpointAnswer> {
    let mut asked = JoinSet::new();
    for client in clients {
        asked.spawn(query_endpoint(client.clone()));
    }
    let mut answers = Vec::new();
    while let Some(answer) = asked.join_next().await {
        let Ok(answer) = answer else { continue };
        let is_list = matches!(answer, EndpointAnswer::List(_));
        answers.push(answer);
        if is_list {
            break;
        }
    }
    answers
}

async fn query_endpoint(client: Client) -> EndpointAnswer {
    let url = client.endpoint().as_str();
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Err(_) => {
            return EndpointAnswer::Unclear(format!(
                "{url}: connection timed out after {CONNECT_TIMEOUT:?}"
            ));
        }
        Ok(Err(_)) => return EndpointAnswer::Unreachable,
        Ok(Ok(_)) => {}
    }
    if let Err(error) = client.status(LIVENESS_TIMEOUT).await {
        return if matches!(error.kind, Kind::DeadlineExceeded(_)) {
            EndpointAnswer::Unresponsive
        } else if matches!(error.kind, Kind::Unreachable(_)) {
            EndpointAnswer::Unreachable
        } else {
            EndpointAnswer::Unclear(error.to_string())
        };
    }
    match client.member_list(LIST_TIMEOUT).await {
        Ok(list) => EndpointAnswer::List(list.into_iter().map(listed).collect()),
        Err(error) => EndpointAnswer::Unclear(error.to_string()),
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
