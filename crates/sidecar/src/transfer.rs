//! Transfers the leadership of the local member to the [`successor`].

use std::collections::BTreeSet;
use std::time::Duration;

use druid_etcd::Member;
use druid_sidecar_core::shutdown::{Candidate, TRANSFER_TIMEOUT, successor};
use druid_upgrade::etcd::links::LinkProbes;
use druid_upgrade::etcd::member::MemberId;
use futures_util::future::join_all;
use thiserror::Error;
use tokio::time::timeout;

use crate::api_server::ApiServer;
use crate::clients::{Clients, ClientsError};
use crate::links::{link_end, read_probes};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    Clients(#[from] ClientsError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error("no other voting member responds and reaches the others")]
    NoSuccessor,
    #[error("timed out after {TRANSFER_TIMEOUT:?}")]
    Timeout,
}

/// Does nothing on a follower. No member in `excluded` becomes the leader.
pub(crate) async fn transfer_leadership(
    clients: &Clients,
    excluded: &BTreeSet<MemberId>,
) -> Result<(), TransferError> {
    let transfer = timeout(TRANSFER_TIMEOUT, transfer(clients, excluded)).await;
    transfer.unwrap_or(Err(TransferError::Timeout))
}

async fn transfer(clients: &Clients, excluded: &BTreeSet<MemberId>) -> Result<(), TransferError> {
    let local = clients.local();
    let own = local.status(REQUEST_TIMEOUT).await?;
    if own.leader != own.id {
        return Ok(());
    }

    let mut others = local.member_list(REQUEST_TIMEOUT).await?;
    others.retain(|member| member.id != own.id && !excluded.contains(&member.id));
    let candidates = query_candidates(clients, &others).await;

    let to = successor(own.id, &candidates).ok_or(TransferError::NoSuccessor)?;
    local.move_leader(to, TRANSFER_TIMEOUT).await?;
    tracing::info!(%to, "leadership transferred");
    Ok(())
}

async fn query_candidates(clients: &Clients, members: &[Member]) -> Vec<Candidate> {
    let probes = async {
        match ApiServer::from_service_account() {
            Some(api) => read_probes(&api, members).await,
            None => LinkProbes::default(),
        }
    };
    let queries = members.iter().map(|it| query_candidate(clients, it));
    let (responses, probes) = tokio::join!(join_all(queries), probes);

    let mut candidates: Vec<_> = responses.into_iter().flatten().collect();
    for Candidate { links, .. } in &mut candidates {
        probes.correct(links.id, &mut links.active_peers);
    }
    candidates
}

/// Returns `None` if the member does not respond.
async fn query_candidate(clients: &Clients, member: &Member) -> Option<Candidate> {
    let client = clients
        .one_of(&member.client_urls, REQUEST_TIMEOUT)
        .await
        .ok()?;
    let status = client.status(REQUEST_TIMEOUT).await.ok()?;
    Some(Candidate {
        links: link_end(&client, status.id, REQUEST_TIMEOUT).await,
        leader: status.leader,
        is_learner: status.learner,
        applied_index: status.raft_applied_index,
    })
}
