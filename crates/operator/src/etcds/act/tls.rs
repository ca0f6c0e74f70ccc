//! Issues managed certificates, and updates peer URLs.

use std::time::Duration;

use druid_api::ManagedSecret;
use druid_common::clock::now;
use druid_etcd::observe::Members;
use druid_operator_core::etcds::{connection, ready};

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::peer_tls::PeerUrlUpdate;
use crate::etcds::plan::secrets::Secrets;
use crate::relay::MemberClient;
use crate::tls::secrets::{ManagedSecrets, SecretsError};

const MEMBER_UPDATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Brings the managed Secrets up to date, and returns them.
pub(crate) async fn issue_certificates(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Secrets, SecretsError> {
    let Some(names) = &view.spec().managed_tls else {
        return Ok(Secrets::new());
    };
    let server = ManagedSecret::Server.name(&view.key.name);
    let is_serving = view
        .pods()
        .filter(|pod| ready(pod))
        .any(|pod| connection(pod).tls.is_some_and(|tls| tls.ca == server));

    let mut secrets = ManagedSecrets::read(&apis.client, view.spec()).await?;
    secrets.sync(names, is_serving, view.role(), now()).await?;
    Ok(secrets.stored)
}

/// Lists a replaced pod with its new scheme. Its sidecar would do that too, but only after the member has caught
/// up, which can take a raft snapshot that the leader cannot send to the old URL.
pub(crate) async fn update_peer_urls(members: &Members<MemberClient>, update: PeerUrlUpdate) {
    let PeerUrlUpdate {
        leader,
        member,
        id,
        urls,
    } = update;
    let Some((_, client)) = members
        .iter()
        .find(|(name, client)| *name == leader && client.relay.is_none())
    else {
        return;
    };

    match client
        .direct
        .member_update(id, &urls, MEMBER_UPDATE_TIMEOUT)
        .await
    {
        Ok(()) => tracing::info!(member, "peer URLs updated"),
        Err(error) => tracing::warn!(member, %error, "updating peer URLs failed; retrying"),
    }
}
