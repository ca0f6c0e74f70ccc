//! Applies changed peer URLs from the configuration: updates the member list, then restarts etcd to listen on them.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body_util::Full;
use tokio::sync::watch;

use super::clients::Clients;
use super::leadership::Leadership;
use super::mounted::Source;
use crate::web::{HttpClient, Trust};

const DEADLINE: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Where etcd-wrapper listens.
const WRAPPER_PORT: u16 = 9095;

/// Applies the configured peer URLs once, after the member has a leader.
pub(crate) async fn correct(
    clients: Arc<Clients>,
    source: Source,
    restart: bool,
    mut leadership: watch::Receiver<Leadership>,
) {
    if leadership
        .wait_for(|it| *it != Leadership::Unknown)
        .await
        .is_err()
    {
        return;
    }
    loop {
        match correct_once(&clients, &source).await {
            Ok(false) => return,
            Ok(true) => break,
            Err(why) => tracing::warn!(why, "updating peer URLs failed; retrying"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    if !restart {
        tracing::warn!("restart etcd so that it listens on its new peer URLs");
    } else if let Err(why) = stop_etcd(&clients).await {
        tracing::error!(
            why,
            "restarting etcd failed; restart its container manually"
        );
    }
}

/// Returns whether the member list was changed.
async fn correct_once(clients: &Clients, source: &Source) -> Result<bool, String> {
    let config = source.member_config().map_err(|error| error.to_string())?;
    let local = clients.local();
    let text = |error: crate::etcd::Error| error.to_string();
    let status = local.status(DEADLINE).await.map_err(text)?;
    let listed = local.member_list(DEADLINE).await.map_err(text)?;
    let Some(own) = listed.into_iter().find(|member| member.id == status.id) else {
        return Err(format!(
            "this member ({}) is not in the member list",
            status.id
        ));
    };
    let own = super::members::listed(own);
    if own.is_at(&config.peer_urls) {
        return Ok(false);
    }
    // Before 3.5.31 and 3.6.12, etcd would list the updated learner as a voter but never let it vote.
    if own.learner {
        return Err("this member is a learner; waiting for its promotion".to_owned());
    }
    tracing::warn!(was = ?own.peer_urls, is = ?config.peer_urls, "updating peer URLs");
    local
        .member_update(status.id, &config.peer_urls, DEADLINE)
        .await
        .map_err(text)?;
    Ok(true)
}

async fn stop_etcd(clients: &Clients) -> Result<(), String> {
    let trust = match clients.ca() {
        Some(ca) => Trust::of_file(ca).map_err(|error| error.to_string())?,
        None => Trust::default(),
    };
    let http_client = HttpClient::new(&trust).map_err(|error| error.to_string())?;
    let endpoint = clients.local_endpoint();
    let base = endpoint.as_str();
    let host = base.rsplit_once(':').map_or(base, |(host, _)| host);
    let request = Request::post(format!("{host}:{WRAPPER_PORT}/stop"))
        .body(Full::default())
        .map_err(|error| error.to_string())?;
    let answer = http_client
        .send(request, DEADLINE)
        .await
        .map_err(|error| error.to_string())?;
    if answer.status.is_success() {
        Ok(())
    } else {
        Err(format!("/stop returned {}", answer.status))
    }
}
