//! Restarts an etcd that stays without a leader while the rest of its cluster has quorum.
//!
//! After a node loses power, its peers can keep dead connections to it for minutes. A member without a leader
//! acknowledges no write, so its restart cannot cost the quorum and needs no grant.

use std::sync::Arc;
use std::time::Duration;

use druid_upgrade::etcd::member::MemberId;
use tokio::sync::watch;

use super::initialization::{Initialization, Initializer};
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
            restart_when_cut_off(initialization.initializer()).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = restart => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

async fn restart_when_cut_off(initializer: &Initializer) {
    let mut checks = 0;
    while checks < CHECKS {
        tokio::time::sleep(INTERVAL).await;
        checks = if is_cut_off(initializer).await == Some(true) {
            checks + 1
        } else {
            0
        };
    }
    tracing::warn!("this member has no leader although its cluster has quorum; restarting etcd");
    let port = wrapper_port(&initializer.leases, &initializer.source).await;
    if let Err(why) = stop_etcd(&initializer.clients, port).await {
        tracing::error!(
            why = why.to_string(),
            "restarting etcd failed; delete this pod"
        );
    }
}

async fn is_cut_off(initializer: &Initializer) -> Option<bool> {
    let cluster = match initializer.clients.local().status(DEADLINE).await {
        Ok(status) if status.leader == MemberId::NONE => status.cluster,
        // The status can require a login, which requires a leader.
        Err(error) if error.kind == druid_etcd::Kind::NoLeader => {
            initializer.data.cluster_id().await.ok()??.0
        }
        Ok(_) | Err(_) => return None,
    };
    let (_, quorum) = initializer
        .cluster_to_join(&initializer.source.member_config().ok()?)
        .await
        .ok()?;
    Some(quorum.cluster.0 == cluster)
}
