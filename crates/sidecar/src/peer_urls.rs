//! Applies changed peer URLs from the configuration: updates the member list, and restarts etcd if necessary.

use std::sync::Arc;
use std::time::Duration;

use druid_common::web::{HttpClient, HttpError, Trust};
use druid_upgrade::etcd::member::MemberId;
use http::{Request, StatusCode};
use http_body_util::Full;
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

use super::clients::Clients;
use super::leadership::Leadership;
use super::leases::Leases;
use super::mounted_config::{MountedError, Source};

const DEADLINE: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT_WRAPPER_PORT: u16 = 9095;

#[derive(Debug, Error)]
enum UpdateError {
    #[error("this member ({0}) is not in the member list")]
    NotListed(MemberId),
    #[error("this member is a learner; waiting for its promotion")]
    Learner,
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
}

/// Why the request to stop the local etcd failed.
#[derive(Debug, Error)]
pub(crate) enum StopError {
    #[error("/stop returned {0}")]
    Rejected(StatusCode),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
}

/// Applies the configured peer URLs once, after the member has a leader.
pub(crate) async fn correct(
    clients: Arc<Clients>,
    leases: Arc<Leases>,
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
            Err(why) => {
                tracing::warn!(why = why.to_string(), "updating peer URLs failed; retrying");
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    if !restart {
        tracing::warn!("restart etcd so that it listens on its new peer URLs");
    } else if let Err(why) = stop_etcd(&clients, wrapper_port(&leases, &source).await).await {
        tracing::error!(
            why = why.to_string(),
            "restarting etcd failed; restart its container manually"
        );
    }
}

/// Returns whether etcd has to restart.
async fn correct_once(clients: &Clients, source: &Source) -> Result<bool, UpdateError> {
    let config = source.member_config()?;
    let local = clients.local();
    let status = local.status(DEADLINE).await?;
    let listed = local.member_list(DEADLINE).await?;
    let Some(own) = listed.into_iter().find(|member| member.id == status.id) else {
        return Err(UpdateError::NotListed(status.id));
    };
    let own = super::members::listed(own);
    if own.has_peer_urls(&config.peer_urls) {
        return Ok(false);
    }
    // Before 3.5.31 and 3.6.12, etcd would list the updated learner as a voter but never let it vote.
    if own.learner {
        return Err(UpdateError::Learner);
    }
    tracing::warn!(was = ?own.peer_urls, is = ?config.peer_urls, "updating peer URLs");
    local
        .member_update(status.id, &config.peer_urls, DEADLINE)
        .await?;
    // A rolling update may already be restarting the next member, so a needless restart could cost the quorum.
    let needs_restart = *source.served_peer_urls.borrow() != config.peer_urls;
    tracing::info!(needs_restart, "peer URLs updated");
    Ok(needs_restart)
}

/// Reads the port of etcd-wrapper from this pod, because only the etcd container receives it as a flag.
pub(super) async fn wrapper_port(leases: &Leases, source: &Source) -> u16 {
    if let Some((api, name)) = leases.api().zip(source.pod_name()) {
        if let Some(pod) = api.pod(name, DEADLINE).await.found() {
            return wrapper_port_of(&pod).unwrap_or(DEFAULT_WRAPPER_PORT);
        }
        tracing::warn!(
            pod = name,
            "reading the pod failed; using the default etcd-wrapper port"
        );
    }
    DEFAULT_WRAPPER_PORT
}

fn wrapper_port_of(pod: &Value) -> Option<u16> {
    let containers = pod.pointer("/spec/containers")?.as_array()?.iter();
    let mut args = containers
        .filter_map(|it| it.get("args")?.as_array())
        .flatten();
    let port = args.find_map(|it| it.as_str()?.strip_prefix("--etcd-wrapper-port="))?;
    port.parse().ok()
}

pub(super) async fn stop_etcd(clients: &Clients, port: u16) -> Result<(), StopError> {
    let trust = match clients.ca() {
        Some(ca) => Trust::of_file(ca)?,
        None => Trust::default(),
    };
    let http_client = HttpClient::new(&trust)?;
    let endpoint = clients.local_endpoint();
    let base = endpoint.as_str();
    let host = base.rsplit_once(':').map_or(base, |(host, _)| host);
    let request = Request::post(format!("{host}:{port}/stop")).body(Full::default())?;
    let answer = http_client.send(request, DEADLINE).await?;
    if answer.status.is_success() {
        Ok(())
    } else {
        Err(StopError::Rejected(answer.status))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_wrapper_port_is_read_from_the_container_arguments() {
        let pod =
            |arg: &str| json!({ "spec": { "containers": [{}, { "args": ["start-etcd", arg] }] } });
        assert_eq!(
            wrapper_port_of(&pod("--etcd-wrapper-port=9195")),
            Some(9195)
        );
        assert_eq!(wrapper_port_of(&pod("--etcd-client-port=2379")), None);
    }
}
