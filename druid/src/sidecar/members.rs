//! What the cluster says of its members, as the member beside us may not run yet.
//!
//! When a cluster is created, no member answers, and each waits for the others: so nobody there is an
//! answer, and at once. etcd accepts connections before it has a majority and then says nothing, so
//! that is one too. Only where it cannot be told, a network that swallows packets or a cluster
//! without a majority, is it asked as often as etcd-backup-restore does.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use druid_core::sidecar::membership::{Listed, PeerState};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::etcd::{Client, Kind, Member};

/// For a connection.
const CONNECT: Duration = Duration::from_secs(2);
/// For a sign of life.
const LIFE: Duration = Duration::from_millis(700);
const LIST: Duration = Duration::from_secs(5);
/// Between two tries where it could not be told; after the last one nobody is there.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
];
/// How long what was seen counts.
const RECENT: Duration = Duration::from_secs(10);

/// What one address says.
#[derive(Debug)]
enum EndpointAnswer {
    /// Nothing listens there, or there is no such name.
    Nobody,
    /// It listens and says nothing.
    Mute,
    /// It cannot be told.
    Unclear(String),
    List(Vec<Listed>),
}

/// What depends on the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retries {
    /// Whether data is made anew.
    Several,
    /// Little: this member starts with what it has.
    Never,
}

/// Asks, and remembers for a moment.
#[derive(Debug, Default)]
pub(crate) struct Members {
    last: Mutex<Option<(Instant, PeerState)>>,
    /// Whether this member is to be part of a cluster that runs, so that there is a list.
    listed: AtomicBool,
}

impl Members {
    /// Asks now. With [`Retries::Several`], several times over half a minute where it cannot be told.
    pub(crate) async fn ask(&self, clients: &[Client], retries: Retries) -> PeerState {
        let seen = ask(clients, retries).await;
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), seen.clone()));
        seen
    }

    /// What was seen a moment ago, or asks. `None`: there is a list, and nobody gives it.
    pub(crate) async fn recent(&self, clients: &[Client]) -> Option<PeerState> {
        let last = self
            .last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let listed = self.listed.load(Ordering::Relaxed);
        let seen = match last {
            Some((when, seen)) if when.elapsed() < RECENT => seen,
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

    /// Says whether this member joins a cluster that runs. Without its list, its configuration would
    /// make a new one.
    pub(crate) fn expect_list(&self, joins: bool) {
        self.listed.store(joins, Ordering::Relaxed);
    }

    /// The list was changed.
    pub(crate) fn forget(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

async fn ask(clients: &[Client], retries: Retries) -> PeerState {
    let mut pauses = match retries {
        Retries::Several => PAUSES.iter(),
        Retries::Never => [].iter(),
    };
    // Twice, as a busy member may be mute for a moment.
    let mut mute_once = false;
    loop {
        let voices = voices(clients).await;
        let mut unclear = None;
        let mut mute = false;
        for voice in voices {
            match voice {
                EndpointAnswer::List(list) => return PeerState::List(list),
                EndpointAnswer::Nobody => {}
                EndpointAnswer::Mute => mute = true,
                EndpointAnswer::Unclear(why) => unclear = Some(why),
            }
        }
        match unclear {
            Some(why) => {
                let Some(pause) = pauses.next() else {
                    tracing::warn!(
                        why,
                        "the cluster's members cannot be listed: taken for absent"
                    );
                    return PeerState::Silent;
                };
                tracing::warn!(why, ?pause, "the cluster's members cannot be listed");
                tokio::time::sleep(*pause).await;
            }
            None if mute && !mute_once => mute_once = true,
            None => return PeerState::Silent,
        }
    }
}

/// All at once; the first list ends it.
async fn voices(clients: &[Client]) -> Vec<EndpointAnswer> {
    let mut asked = JoinSet::new();
    for client in clients {
        asked.spawn(voice(client.clone()));
    }
    let mut voices = Vec::new();
    while let Some(voice) = asked.join_next().await {
        let Ok(voice) = voice else { continue };
        let is_list = matches!(voice, EndpointAnswer::List(_));
        voices.push(voice);
        if is_list {
            break;
        }
    }
    voices
}

async fn voice(client: Client) -> EndpointAnswer {
    let url = client.endpoint().as_str();
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    match tokio::time::timeout(CONNECT, TcpStream::connect(address)).await {
        Err(_) => {
            return EndpointAnswer::Unclear(format!("{url}: no connection within {CONNECT:?}"));
        }
        Ok(Err(_)) => return EndpointAnswer::Nobody,
        Ok(Ok(_)) => {}
    }
    if let Err(error) = client.status(LIFE).await {
        return if matches!(error.kind, Kind::DeadlineExceeded(_)) {
            EndpointAnswer::Mute
        } else if matches!(error.kind, Kind::Unreachable(_)) {
            EndpointAnswer::Nobody
        } else {
            EndpointAnswer::Unclear(error.to_string())
        };
    }
    match client.member_list(LIST).await {
        Ok(list) => EndpointAnswer::List(list.into_iter().map(listed).collect()),
        Err(error) => EndpointAnswer::Unclear(error.to_string()),
    }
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
