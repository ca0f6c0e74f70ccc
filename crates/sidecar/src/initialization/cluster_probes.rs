//! The inputs of the start decision that come from the other members, and this member's response to their probes.
//!
//! **Invariant:** the decision never combines a member list with an older instruction, because
//! [`Initializer::probe_cluster`] reads the Lease again after each list.

use std::sync::Arc;

use druid_etcd::data_dir::inspect::MembershipHistory;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::discovery::{LastRun, Response, Search};
use druid_sidecar_core::history::{self, PeerHistory, others};
use druid_sidecar_core::initialize::{LocalData, MembershipStatus, StartInputs};
use druid_sidecar_core::membership::{PeerState, member_status};
use druid_sidecar_core::recovery::MemberData;
use druid_sidecar_core::set_back::PeerData;
use druid_upgrade::etcd::member::MemberId;
use tokio::task::JoinSet;

use super::{InitError, Initializer};
use crate::data::DataError;
use crate::members::{Retries, is_listening};
use crate::mounted_config::MemberConfig;

impl Initializer {
    /// Fills in the member's status in the running cluster. `last_run` is from the member Lease.
    pub(super) async fn probe_cluster(
        &self,
        config: &MemberConfig,
        last_run: &mut LastRun,
        inputs: &mut StartInputs,
    ) -> Result<(), DataError> {
        let retries = match inputs.data {
            LocalData::Readable { .. } | LocalData::Locked => Retries::Never,
            LocalData::Absent | LocalData::Incomplete | LocalData::Broken(_) => Retries::Several,
        };
        let owner = self.data.owner().await?;
        let search = Search::new(inputs, owner, *last_run);
        let addresses = self.addresses(config, inputs.sharing.shared.as_ref());

        if let Some(response) = self.members.discover(search, &addresses, retries).await {
            inputs.cluster = self.status_in(&response, config, owner).await?;
            inputs.unlisted_peer = config.file.unlisted_peer(&config.name, &response.members);
            inputs.unknown_member = config
                .file
                .unknown_member(&PeerState::List(response.members));
        } else {
            inputs.cluster = MembershipStatus::Silent;
            inputs.unknown_member = None;
        }

        // A scale-in may have removed this member since the Lease was read, and the member would then join again. The
        // operator marks the Lease before it removes a member, so a read after the member list cannot miss the mark.
        let lease = self.read_lease(config).await?;
        inputs.instruction = lease.instruction;
        inputs.sharing = lease.sharing;

        // A new instruction may rule out the cluster that was found. The decision must then repeat this probe.
        if Search::new(inputs, owner, lease.last_run) != search {
            *last_run = lease.last_run;
            inputs.cluster = MembershipStatus::NotYet;
        }
        Ok(())
    }

    /// Relates a member list to this member, and to the IDs in its WAL (`owner`).
    async fn status_in(
        &self,
        response: &Response,
        config: &MemberConfig,
        owner: Option<(MemberId, ClusterId)>,
    ) -> Result<MembershipStatus, DataError> {
        let is_name_taken = self.is_name_taken(response, config).await;
        let status = member_status(
            &PeerState::List(response.members.clone()),
            &config.name,
            &config.peer_urls,
            is_name_taken,
            owner.map(|(member, _)| member),
        );
        let Some(owner) = owner else {
            return Ok(status);
        };
        let status = response.status_of_data(status, owner);

        // A member list cannot show that the WAL has lost acknowledged entries. Only etcd's last exit does.
        if matches!(status, MembershipStatus::Listed | MembershipStatus::Added)
            && self.data.is_set_back().await?
        {
            return Ok(MembershipStatus::SetBack);
        }

        // The data of another cluster blocks a join only if that cluster may depend on it.
        if status == MembershipStatus::OtherCluster && !self.has_voter_data().await? {
            return Ok(MembershipStatus::NotListed);
        }
        Ok(status)
    }

    /// The local etcd is stopped, so a response under this member's name comes from another process.
    async fn is_name_taken(&self, response: &Response, config: &MemberConfig) -> bool {
        for member in &response.members {
            if member.name == config.name && self.connect_to(member).await.is_some() {
                return true;
            }
        }
        false
    }

    /// Returns whether a cluster may depend on the data. None depends on a PVC that was retained after a scale-in.
    async fn has_voter_data(&self) -> Result<bool, DataError> {
        let has_run = self.data.membership_history().await? == MembershipHistory::Ran;
        Ok(has_run && matches!(self.data.member_data().await?, MemberData::Data { .. }))
    }

    /// Checks whether any other member has ever run, according to its sidecar and its Lease.
    pub(super) async fn probe_peer_history(
        &self,
        config: &MemberConfig,
    ) -> Result<PeerHistory, InitError> {
        let new_cluster = self.source.bootstrap_cluster_id(&config.file)?;

        let mut queries = JoinSet::new();
        for (name, url) in config.file.others(&config.name, config.pods.as_ref()) {
            let delegate = Arc::clone(&self.delegate);
            let leases = Arc::clone(&self.leases);
            queries.spawn(async move {
                let (answer, lease) = tokio::join!(delegate.history(&url), leases.member(&name));
                (name, (answer, lease.ran))
            });
        }

        let answers = queries.join_all().await.into_iter().collect();
        Ok(others(&answers, new_cluster))
    }

    /// Checks whether the data of each other member reaches a revision.
    pub(super) async fn probe_peer_data(
        &self,
        config: &MemberConfig,
        revision: Revision,
    ) -> Vec<PeerData> {
        let pod_urls = config.file.others(&config.name, config.pods.as_ref());
        let peer_urls = config.file.others(&config.name, None).into_values();

        let mut queries = JoinSet::new();
        for ((name, pod_url), peer_url) in pod_urls.into_iter().zip(peer_urls) {
            let delegate = Arc::clone(&self.delegate);
            queries.spawn(async move {
                let (answer, etcd_runs) = tokio::join!(
                    delegate.reaches(&pod_url, revision),
                    is_listening(&peer_url)
                );
                PeerData::from_answer(&name, &answer, etcd_runs)
            });
        }
        queries.join_all().await
    }

    /// Builds the response of `/member/history`: whether this member has ever run, and whether its data reaches
    /// `revision`.
    pub(crate) async fn own_history(
        &self,
        revision: Option<Revision>,
    ) -> Result<history::History, InitError> {
        let config = self.source.member_config()?;
        let new_cluster = self.source.bootstrap_cluster_id(&config.file)?;

        let membership = self.data.membership_history().await?;
        let cluster = match membership {
            MembershipHistory::Begun(cluster) => cluster,
            MembershipHistory::Nothing | MembershipHistory::Ran => new_cluster,
        };
        let reaches = match revision {
            Some(revision) => self.data.reaches(revision).await?,
            None => None,
        };

        Ok(history::History {
            member: config.name,
            cluster: cluster.to_string(),
            ran: membership == MembershipHistory::Ran,
            reaches,
        })
    }
}
