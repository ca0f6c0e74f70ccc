//! Restarts an etcd that stays without a leader while the rest of its cluster has quorum.
//!
//! After a node loses power, its peers can keep dead connections to it for minutes. A member without a leader
//! acknowledges no write, so its restart cannot cost the quorum and needs no grant.

use std::sync::Arc;
use std::time::Duration;

use druid_upgrade::etcd::member::MemberId;
use tokio::sync::watch;

use super::initialization::{Initialization, Parts};
use super::leadership::Leadership;
use super::leases::DEADLINE;
use super::peer_urls::{stop_etcd, wrapper_port};

const INTERVAL: Duration = Duration::from_secs(10);
/// The consecutive checks before a restart, which rule out an election.
const CHECKS: u8 = 3;

/// Restarts etcd once per loss of the leader. During a network partition, more restarts would only add kubelet's backoff.
pub(super) async fn run(
    initialization: Arc<Initialization>,
    mut leadership: watch::Receiver<Leadership>,
) {
    while leadership
        .wait_for(|it| *it == Leadership::Unknown)
        .await
        .is_ok()
    {
        let restart = async {
            restart_when_cut_off(initialization.parts()).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = restart => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

async fn restart_when_cut_off(parts: &Parts) {
    let mut checks = 0;
    while checks < CHECKS {
        tokio::time::sleep(INTERVAL).await;
        checks = if is_cut_off(parts).await == Some(true) {
            checks + 1
        } else {
            0
        };
    }
    tracing::warn!("this member has no leader although its cluster has quorum; restarting etcd");
    let port = wrapper_port(&parts.leases, &parts.source).await;
    if let Err(why) = stop_etcd(&parts.clients, port).await {
        tracing::error!(why, "restarting etcd failed; delete this pod");
    }
}

async fn is_cut_off(parts: &Parts) -> Option<bool> {
    let cluster = match parts.clients.local().status(DEADLINE).await {
        Ok(status) if status.leader == MemberId::NONE => status.cluster,
        // The status can require a login, which requires a leader.
        Err(error) if error.kind == druid_etcd::Kind::NoLeader => {
            parts.data.owner().await.ok()??.1.0
        }
        Ok(_) | Err(_) => return None,
    };
    let (_, quorum) = parts
        .cluster_to_join(&parts.source.member_config().ok()?)
        .await
        .ok()?;
    Some(quorum.cluster.0 == cluster)
}
