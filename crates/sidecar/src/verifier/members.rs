//! Selects the members with which a restore test compares the backup.

use std::time::Duration;

use druid_backup::restore::verification::ComparedMember;
use thiserror::Error;

use crate::clients::ClientsError;
use crate::delegate::{Delegate, DelegateError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub(crate) enum MembersError {
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Client(#[from] ClientsError),
    #[error(transparent)]
    Sidecar(#[from] DelegateError),
}

/// Returns the local member, and then the other voters. Their own sidecars hash them, which delays no client.
pub(crate) async fn voters_to_compare(
    sidecars: &Delegate,
) -> Result<Vec<ComparedMember>, MembersError> {
    let local = sidecars.clients.local();
    let own_id = local.status(REQUEST_TIMEOUT).await?.id;

    let mut voters = local.member_list(REQUEST_TIMEOUT).await?;
    // A member that has never started has no client URL.
    voters
        .retain(|member| member.id == own_id || !(member.learner || member.client_urls.is_empty()));
    voters.sort_by_key(|member| member.id != own_id);

    let mut members = Vec::new();
    for voter in voters {
        let client = if voter.id == own_id {
            local.clone()
        } else {
            let client = sidecars
                .clients
                .one_of(&voter.client_urls, REQUEST_TIMEOUT)
                .await?;
            let (http, base) = sidecars.at(client.endpoint().as_str())?;
            client.with_sidecar(http, base)
        };
        members.push(ComparedMember {
            name: voter.name.0,
            client,
        });
    }
    Ok(members)
}
