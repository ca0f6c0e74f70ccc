//! Joins the cluster that the start decision has found, as a learner.

use std::time::{Duration, Instant};

use druid_etcd::{Client, Kind};
use druid_sidecar_core::initialize::{Action, LeaseInstruction};
use druid_sidecar_core::membership::{Listed, PeerState};
use druid_sidecar_core::metrics::Work;
use druid_sidecar_core::shared::{Shared, Sharing, VolumeRecord};
use druid_upgrade::etcd::member::MemberId;

use super::{InitError, Parts};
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

pub(super) fn addresses(config: &MemberConfig, shared: Option<&Shared>) -> Addresses {
    Addresses {
        foreign: shared.map(Shared::client_urls).unwrap_or_default(),
        configured: config.file.all_client_urls(),
    }
}

impl Parts {
    /// Copies the other Etcd's members to the volume, so that a restarted sidecar can complete the join.
    pub(super) async fn record_join(
        &self,
        sharing: &Sharing,
        action: Action,
    ) -> Result<(), InitError> {
        let Some(shared) = sharing.shared.clone().filter(|_| action.joins()) else {
            return Ok(());
        };
        let record = VolumeRecord {
            shared,
            is_rejoining: action != Action::Follow,
        };
        self.data
            .remember_shared(Some(record))
            .await
            .map_err(InitError::Data)
    }

    /// Ends the permission to join a shared cluster that does not list this member.
    async fn end_rejoin(&self) -> Result<(), InitError> {
        let record = self.recorded_members().await?.map(|shared| VolumeRecord {
            shared,
            is_rejoining: false,
        });
        self.data
            .remember_shared(record)
            .await
            .map_err(InitError::Data)
    }

    async fn recorded_members(&self) -> Result<Option<Shared>, InitError> {
        Ok(self
            .data
            .shared()
            .await
            .map_err(InitError::Data)?
            .map(|it| it.shared))
    }

    /// Returns the members for etcd's configuration, or `None` if etcd would bootstrap a cluster without them.
    pub(crate) async fn peers_to_render(&self, config: &MemberConfig) -> Option<PeerState> {
        let shared = self.recorded_members().await.ok()?;
        if shared.is_none() && !config.file.several() {
            return Some(PeerState::Silent);
        }
        let needs_list = shared.is_some() && self.data.owner().await.ok()?.is_none();
        let seen = self
            .members
            .recent(&addresses(config, shared.as_ref()))
            .await?;
        (seen != PeerState::Silent || !needs_list).then_some(seen)
    }

    /// Promotes this member. With authentication, a follower cannot forward the request, so it goes to the leader if that is
    /// reachable.
    pub(crate) async fn promote(&self) -> Result<MemberId, InitError> {
        let config = self.source.member_config()?;
        let (mut client, cluster) = self.cluster_to_join(&config).await?;
        let own = cluster
            .members
            .iter()
            .find(|it| it.is(&config.name, &config.peer_urls))
            .ok_or(InitError::Silent)?;
        let status = client
            .status(MEMBERSHIP_TIMEOUT)
            .await
            .map_err(InitError::Join)?;
        if let Some(leader) = cluster
            .members
            .iter()
            .find(|it| it.id == status.leader && it.id != status.id)
        {
            client = self.client_of(leader).await.unwrap_or(client);
        }
        client
            .member_promote(own.id, MEMBERSHIP_TIMEOUT)
            .await
            .map_err(InitError::Join)?;
        Ok(own.id)
    }

    pub(crate) async fn cluster_to_join(&self, config: &MemberConfig) -> Result<Found, InitError> {
        let at = addresses(config, self.recorded_members().await?.as_ref());
        self.members
            .current(&at, Retries::Never)
            .await
            .ok_or(InitError::Silent)
    }

    /// Removes this member and joins again. A failed removal leaves the data unchanged.
    pub(super) async fn rejoin(&self, config: &MemberConfig) -> Result<(), InitError> {
        let (client, cluster) = self.cluster_to_join(config).await?;
        if let Some(own) = cluster
            .members
            .iter()
            .find(|it| it.is(&config.name, &config.peer_urls))
        {
            let began = Instant::now();
            let done = client.member_remove(own.id, MEMBERSHIP_TIMEOUT).await;
            self.metrics
                .with(|it| it.took(Work::RemoveMember, done.is_ok(), began.elapsed()));
            done.map_err(InitError::Join)?;
            tracing::warn!(member = %own.id, "member removed in order to rejoin without data");
        }
        self.join(config).await
    }

    pub(super) async fn join(&self, config: &MemberConfig) -> Result<(), InitError> {
        self.move_data_aside().await?;
        let began = Instant::now();
        let mut done = self.add_learner(config).await;
        for pause in JOIN_RETRY_DELAYS {
            let Err(error) = &done else { break };
            tracing::warn!(%error, ?pause, "joining failed; retrying");
            tokio::time::sleep(pause).await;
            // A reverted scale-out or the end of a move may have excluded this member since the start decision.
            let lease = self.lease(config).await?;
            let leaves = matches!(
                lease.instruction,
                LeaseInstruction::Leave | LeaseInstruction::Malformed { leaves: true, .. }
            );
            if leaves || lease.sharing.is_retired || lease.sharing.unknown.is_some() {
                break;
            }
            done = self.add_learner(config).await;
        }
        self.members.forget();
        self.metrics
            .with(|it| it.took(Work::AddLearner, done.is_ok(), began.elapsed()));
        done?;
        self.end_rejoin().await
    }

    async fn add_learner(&self, config: &MemberConfig) -> Result<(), InitError> {
        let (client, cluster) = self.cluster_to_join(config).await?;
        // An earlier request may have succeeded even though its response was lost.
        if cluster
            .members
            .iter()
            .any(|it| it.name.0.is_empty() && it.is(&config.name, &config.peer_urls))
        {
            return Ok(());
        }
        let error = match client
            .member_add_learner(&config.peer_urls, MEMBERSHIP_TIMEOUT)
            .await
        {
            Ok(id) => {
                tracing::info!(member = %id, "joined as a learner");
                return Ok(());
            }
            Err(error) => error,
        };
        let mut down = Vec::new();
        if let Kind::Refused(_) = error.kind {
            for member in &cluster.members {
                if !member.name.0.is_empty() && self.client_of(member).await.is_none() {
                    down.push(member.name.to_string());
                }
            }
        }
        Err(if down.is_empty() {
            InitError::Join(error)
        } else {
            InitError::JoinBlocked {
                error,
                down: down.join(", "),
            }
        })
    }

    /// Returns a client for the first of its client URLs at which a member responds.
    pub(super) async fn client_of(&self, member: &Listed) -> Option<Client> {
        for url in &member.client_urls {
            if let Ok(client) = self.clients.at(url)
                && client
                    .status(LIVENESS_TIMEOUT)
                    .await
                    .is_ok_and(|it| it.id == member.id)
            {
                return Some(client);
            }
        }
        None
    }
}
