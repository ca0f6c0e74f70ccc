//! Joins the cluster that the start decision has found, as a learner.
//!
//! **Invariant:** a joining member changes the membership of no other cluster, and does not bootstrap its own. Every
//! change starts from [`Initializer::cluster_to_join`], which accepts only the cluster of the decision. etcd receives no
//! configuration until that cluster has returned its member list: see [`Initializer::peers_to_render`].

use std::time::{Duration, Instant};

use druid_etcd::{self as etcd, Client, Kind};
use druid_sidecar_core::initialize::{Action, LeaseInstruction};
use druid_sidecar_core::membership::{Listed, PeerState};
use druid_sidecar_core::metrics::Work;
use druid_sidecar_core::shared::{Shared, Sharing, VolumeRecord};
use druid_upgrade::etcd::member::MemberId;

use super::{InitError, Initializer};
use crate::data::DataError;
use crate::leases::MemberLease;
use crate::members::{Addresses, Found, LIVENESS_TIMEOUT, Retries};
use crate::mounted_config::MemberConfig;

/// The timeout for changing the member list.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// The delays between attempts to join as a learner. etcd rejects the request while another learner exists, or until
/// its members have been connected for 5 s.
const JOIN_RETRY_DELAYS: [Duration; 6] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(3),
    Duration::from_secs(5),
    Duration::from_secs(5),
    Duration::from_secs(5),
];

impl Initializer {
    /// Without a Service, the cluster is found only through the members that are configured now. They may differ from those at
    /// the start of this process.
    pub(super) fn addresses(&self, config: &MemberConfig, shared: Option<&Shared>) -> Addresses {
        let configured = config.file.all_client_urls();
        let mut additional = shared.map_or_default(Shared::client_urls);
        if config.file.is_discovered() || self.service_endpoints.is_empty() {
            additional.extend_from_slice(&configured);
        }
        Addresses {
            additional,
            configured,
        }
    }

    /// Removes this member from the cluster and joins again. A failed removal leaves the data unchanged.
    pub(super) async fn rejoin(&self, config: &MemberConfig) -> Result<(), InitError> {
        let (client, cluster) = self.cluster_to_join(config).await?;
        if let Some(own) = own_entry(&cluster.members, config) {
            let removal = client.member_remove(own.id, MEMBERSHIP_TIMEOUT);
            self.timed(Work::RemoveMember, removal)
                .await
                .map_err(InitError::Join)?;
            tracing::warn!(member = %own.id, "member removed in order to rejoin without data");
        }

        self.join(config).await
    }

    /// Moves the data aside, and adds this member as a learner. The data stays aside if the cluster refuses.
    pub(super) async fn join(&self, config: &MemberConfig) -> Result<(), InitError> {
        self.move_data_aside().await?;

        let started_at = Instant::now();
        let mut added = self.add_learner(config).await;
        for pause in JOIN_RETRY_DELAYS {
            let Err(error) = &added else { break };
            tracing::warn!(%error, ?pause, "joining failed; retrying");
            tokio::time::sleep(pause).await;

            if !may_still_join(&self.read_lease(config).await?) {
                break;
            }
            added = self.add_learner(config).await;
        }

        self.members.invalidate_cache();
        self.metrics
            .with(|metrics| metrics.took(Work::AddLearner, added.is_ok(), started_at.elapsed()));
        added?;

        Ok(self.end_rejoin().await?)
    }

    async fn add_learner(&self, config: &MemberConfig) -> Result<(), InitError> {
        let (client, cluster) = self.cluster_to_join(config).await?;

        // An earlier request may have succeeded even though its response was lost.
        let is_added = cluster
            .members
            .iter()
            .any(|member| !has_started(member) && is_this_member(member, config));
        if is_added {
            return Ok(());
        }

        match client
            .member_add_learner(&config.peer_urls, MEMBERSHIP_TIMEOUT)
            .await
        {
            Ok(id) => {
                tracing::info!(member = %id, "joined as a learner");
                Ok(())
            }
            Err(error) => Err(self.explain_failed_join(error, &cluster.members).await),
        }
    }

    /// Adds the members that cause a refusal, because etcd does not name them.
    async fn explain_failed_join(&self, source: etcd::Error, members: &[Listed]) -> InitError {
        if !matches!(source.kind, Kind::Refused(_)) {
            return InitError::Join(source);
        }

        // A learner does not respond while it loads the database, which does not mean that it is down.
        let mut down = Vec::new();
        for voter in members.iter().filter(|it| has_started(it) && !it.learner) {
            if self.connect_to(voter).await.is_none() {
                down.push(voter.name.to_string());
            }
        }

        explain_refusal(source, down, members)
    }

    /// Promotes this member from a learner to a voting member.
    pub(crate) async fn promote(&self) -> Result<MemberId, InitError> {
        let config = self.source.member_config()?;
        let (mut client, cluster) = self.cluster_to_join(&config).await?;
        let own = own_entry(&cluster.members, &config).ok_or(InitError::NoClusterToJoin)?;

        // With authentication, a follower cannot forward the request, so it goes to the leader if that is reachable.
        let responder = client
            .status(MEMBERSHIP_TIMEOUT)
            .await
            .map_err(InitError::Join)?;
        if responder.id != responder.leader
            && let Some(leader) = cluster
                .members
                .iter()
                .find(|member| member.id == responder.leader)
            && let Some(leader_client) = self.connect_to(leader).await
        {
            client = leader_client;
        }

        client
            .member_promote(own.id, MEMBERSHIP_TIMEOUT)
            .await
            .map_err(InitError::Join)?;
        Ok(own.id)
    }

    /// Returns the members for etcd's configuration, or `None` if etcd would bootstrap a cluster without them.
    pub(crate) async fn peers_to_render(&self, config: &MemberConfig) -> Option<PeerState> {
        let shared = self.recorded_members().await.ok()?;
        if shared.is_none() && !config.file.several() {
            return Some(PeerState::Silent);
        }

        // The volume shows that a member of a shared cluster is joining, even after a restart of the sidecar.
        let joins_shared_cluster = shared.is_some() && self.data.owner().await.ok()?.is_none();
        let peers = self
            .members
            .recent(&self.addresses(config, shared.as_ref()))
            .await?;
        if joins_shared_cluster && peers == PeerState::Silent {
            return None;
        }
        Some(peers)
    }

    /// Returns the current member list of the cluster on which the start decision was based.
    pub(crate) async fn cluster_to_join(&self, config: &MemberConfig) -> Result<Found, InitError> {
        let addresses = self.addresses(config, self.recorded_members().await?.as_ref());
        self.members
            .current(&addresses, Retries::Never)
            .await
            .ok_or(InitError::NoClusterToJoin)
    }

    /// Returns a client for the first of its client URLs at which a member responds.
    pub(super) async fn connect_to(&self, member: &Listed) -> Option<Client> {
        for url in &member.client_urls {
            if let Ok(client) = self.clients.at(url)
                && let Ok(responder) = client.status(LIVENESS_TIMEOUT).await
                && responder.id == member.id
            {
                return Some(client);
            }
        }
        None
    }

    /// During a move, copies the other Etcd's members to the volume, so that a restarted sidecar can complete the join.
    pub(super) async fn record_join(
        &self,
        sharing: &Sharing,
        action: Action,
    ) -> Result<(), DataError> {
        let Some(shared) = sharing.shared.clone() else {
            return Ok(());
        };

        let record = VolumeRecord {
            shared,
            is_rejoining: action != Action::Follow,
        };
        self.data.record_shared_cluster(Some(record)).await
    }

    /// Ends the permission to join a shared cluster that does not list this member.
    async fn end_rejoin(&self) -> Result<(), DataError> {
        let record = self.recorded_members().await?.map(|shared| VolumeRecord {
            shared,
            is_rejoining: false,
        });
        self.data.record_shared_cluster(record).await
    }

    async fn recorded_members(&self) -> Result<Option<Shared>, DataError> {
        let record = self.data.shared_cluster().await?;
        Ok(record.map(|record| record.shared))
    }
}

/// A voter that is `down` takes precedence over a learner, because waiting does not resolve it.
fn explain_refusal(source: etcd::Error, down: Vec<String>, members: &[Listed]) -> InitError {
    if !down.is_empty() {
        return InitError::JoinBlocked { source, down };
    }

    match members.iter().find(|it| has_started(it) && it.learner) {
        Some(learner) => InitError::JoinQueued {
            source,
            learner: learner.name.to_string(),
        },
        None => InitError::Join(source),
    }
}

/// A reverted scale-out or the end of a move may have excluded this member since the start decision. A required Lease
/// that is unreadable could hide either.
fn may_still_join(lease: &MemberLease) -> bool {
    let must_leave = matches!(
        lease.instruction,
        LeaseInstruction::Leave | LeaseInstruction::Malformed { leaves: true, .. }
    );
    !must_leave && !lease.sharing.is_retired && lease.sharing.unknown.is_none()
}

fn own_entry<'a>(members: &'a [Listed], config: &MemberConfig) -> Option<&'a Listed> {
    members.iter().find(|member| is_this_member(member, config))
}

fn is_this_member(member: &Listed, config: &MemberConfig) -> bool {
    member.is_member(&config.name, &config.peer_urls)
}

/// etcd lists an added member without a name until its first start.
fn has_started(member: &Listed) -> bool {
    !member.name.0.is_empty()
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::member::MemberName;

    use super::*;

    fn message(down: &[&str]) -> String {
        let refusal = etcd::Error {
            call: "MemberAdd",
            endpoint: "http://127.0.0.1:2379".parse().unwrap(),
            kind: Kind::Refused("too many learner members in cluster".to_owned()),
        };
        let learner = Listed {
            id: MemberId::from_hex("1").unwrap(),
            name: MemberName("main-1".into()),
            peer_urls: Vec::new(),
            learner: true,
            client_urls: Vec::new(),
        };
        let down = down.iter().map(|it| (*it).to_owned()).collect();
        explain_refusal(refusal, down, &[learner]).to_string()
    }

    #[test]
    fn refused_join_names_a_learner_unless_a_voter_is_down() {
        let queued = message(&[]);
        assert!(queued.contains("main-1 is still a learner"), "{queued}");

        let blocked = message(&["main-3"]);
        assert!(blocked.contains("no response from main-3"), "{blocked}");
    }
}
