//! The inputs of the start decision that come from the backup store and from the other members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_backup_core::history::History;
use druid_etcd::data_dir::inspect::MembershipHistory;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::discovery::{LastRun, Response, Search};
use druid_sidecar_core::history::{self, PeerHistory, others};
use druid_sidecar_core::initialize::{Cluster, Data, OnDemand, StartInputs, Store};
use druid_sidecar_core::membership::{PeerState, member_status};
use druid_sidecar_core::recovery::MemberData;
use druid_sidecar_core::set_back::PeerData;
use druid_upgrade::etcd::member::MemberId;
use tokio::task::JoinSet;

use super::join::addresses;
use super::{InitError, Parts};
use crate::backups::StoreBackups;
use crate::members::{Retries, is_listening};
use crate::mounted_config::MemberConfig;

/// How long an unreachable backup store delays a member that can start without it.
const OPTIONAL_LISTING_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting member lists the backup store.
const LISTING_INTERVAL: Duration = Duration::from_mins(1);

/// What a waiting member has learned about the store. It saves requests, and keeps an outage of the store from ending
/// the wait.
#[derive(Debug, Default)]
pub(super) struct KnownBackups {
    listed: Option<(Instant, Store)>,
    /// The result of comparing the store with data that reaches the revision.
    compared: Option<(Store, Revision, History)>,
}

impl Parts {
    pub(super) async fn store(
        &self,
        config: &MemberConfig,
        inputs: &StartInputs,
        known: &mut KnownBackups,
    ) -> Store {
        let Some(backups) = &self.backups else {
            return Store::None;
        };
        if inputs.store != Store::NotYet || !matches!(inputs.data, Data::Readable { .. }) {
            return backups.newest().await;
        }
        if !inputs.has_peers() {
            return self.store_or_leases(config, backups.as_ref()).await;
        }
        if let Some((at, store)) = &known.listed
            && at.elapsed() < LISTING_INTERVAL
        {
            return store.clone();
        }
        let listed = tokio::time::timeout(OPTIONAL_LISTING_TIMEOUT, backups.newest()).await;
        let mut store =
            listed.unwrap_or_else(|_| Store::Unknown("the listing timed out".to_owned()));
        if let Store::Unknown(why) = &store {
            tracing::warn!(
                why,
                "cannot check whether the backup store is ahead of the data"
            );
            let earlier = known.listed.take().map(|it| it.1);
            store = match earlier {
                Some(listed @ Store::Holds(_)) => listed,
                Some(_) | None => self.recorded(config).await.or(earlier).unwrap_or(store),
            };
        }
        known.listed = Some((Instant::now(), store.clone()));
        store
    }

    /// Lists the store, and falls back to the snapshot Leases if that fails or takes long.
    async fn store_or_leases(&self, config: &MemberConfig, backups: &StoreBackups) -> Store {
        let mut listing = std::pin::pin!(backups.newest());
        let listed = tokio::time::timeout(OPTIONAL_LISTING_TIMEOUT, &mut listing).await;
        if matches!(listed, Ok(Store::Unknown(_)) | Err(_))
            && let Some(recorded) = self.recorded(config).await
        {
            return recorded;
        }
        match listed {
            Ok(store) => store,
            Err(_) => listing.await,
        }
    }

    async fn recorded(&self, config: &MemberConfig) -> Option<Store> {
        let (_, cluster) = self.data.owner().await.ok()??;
        let revision = self
            .leases
            .backed_up(&config.name, cluster, self.snapshot_leases.as_ref()?)
            .await?;
        tracing::warn!(%revision, "cannot list the backup store; comparing the data with the snapshot Leases");
        Some(Store::Recorded(revision))
    }

    pub(super) async fn backup_history(
        &self,
        store: &Store,
        reached: Revision,
        known: &mut KnownBackups,
    ) -> Result<OnDemand<History>, InitError> {
        if let Some((earlier, revision, history)) = &known.compared
            && (earlier, *revision) == (store, reached)
        {
            return Ok(OnDemand::Found(*history));
        }
        let history = match self.compare_history(reached).await? {
            OnDemand::Found(history) => history,
            OnDemand::Broken(_) if known.compared.is_some() => History::Unknown,
            failed @ (OnDemand::Broken(_) | OnDemand::NotYet) => return Ok(failed),
        };
        known.compared = Some((store.clone(), reached, history));
        Ok(OnDemand::Found(history))
    }

    /// Checks whether the backups continue the history of the data, which reaches `reached` with its WAL.
    async fn compare_history(&self, reached: Revision) -> Result<OnDemand<History>, InitError> {
        let local = self.data.local_history(reached).await;
        let hold = self.seed.task_hold().await.map_err(InitError::Data)?;
        let found = match local.map_err(InitError::Data)?.zip(self.backups.as_ref()) {
            Some((local, backups)) => backups.continues(local, hold).await,
            None => Ok(History::Unknown),
        };
        match &found {
            Ok(History::Other) => {
                tracing::warn!(
                    "newer backups belong to a different history and will not be restored"
                );
            }
            Ok(History::Same | History::Unknown) => {}
            Err(why) => tracing::warn!(why, "comparing the data with the backup store failed"),
        }
        Ok(found.map_or_else(OnDemand::Broken, OnDemand::Found))
    }

    /// Fills in the member's status in the running cluster.
    pub(super) async fn probe_cluster(
        &self,
        config: &MemberConfig,
        leased: &mut LastRun,
        inputs: &mut StartInputs,
    ) -> Result<(), InitError> {
        let retries = match inputs.data {
            Data::Readable { .. } | Data::Locked => Retries::Never,
            Data::Absent | Data::Incomplete | Data::Broken(_) => Retries::Several,
        };
        let owner = self.data.owner().await.map_err(InitError::Data)?;
        let search = Search::new(inputs, owner, *leased);
        let at = addresses(config, inputs.sharing.shared.as_ref());
        (inputs.cluster, inputs.unknown_member) =
            match self.members.discover(search, &at, retries).await {
                Some(response) => {
                    let status = self.status_in(&response, config, owner).await?;
                    inputs.unlisted_peer =
                        config.file.unlisted_peer(&config.name, &response.members);
                    (
                        status,
                        config
                            .file
                            .unknown_member(&PeerState::List(response.members)),
                    )
                }
                None => (Cluster::Silent, None),
            };
        // Read the Lease again after the member list. The operator marks the Lease before it removes a member, so this
        // order cannot see the removal without the mark.
        let lease = self.lease(config).await?;
        (inputs.instruction, inputs.sharing) = (lease.instruction, lease.sharing);
        // A new instruction may rule out the cluster that was found.
        if Search::new(inputs, owner, lease.last_run) != search {
            *leased = lease.last_run;
            inputs.cluster = Cluster::NotYet;
        }
        Ok(())
    }

    async fn status_in(
        &self,
        response: &Response,
        config: &MemberConfig,
        owner: Option<(MemberId, ClusterId)>,
    ) -> Result<Cluster, InitError> {
        // The local etcd is stopped, so a response comes from another process.
        let mut is_taken = false;
        for member in &response.members {
            is_taken |= member.name == config.name && self.client_of(member).await.is_some();
        }
        let seen = PeerState::List(response.members.clone());
        let status = member_status(
            &seen,
            &config.name,
            &config.peer_urls,
            is_taken,
            owner.map(|it| it.0),
        );
        let Some(owner) = owner else {
            return Ok(status);
        };
        let status = response.status_of_data(status, owner);
        if matches!(status, Cluster::Listed | Cluster::Added)
            && self.data.is_set_back().await.map_err(InitError::Data)?
        {
            return Ok(Cluster::SetBack);
        }
        if status == Cluster::OtherCluster
            && !self.has_voter_data().await.map_err(InitError::Data)?
        {
            return Ok(Cluster::NotListed);
        }
        Ok(status)
    }

    /// Returns whether a cluster may depend on the data. None depends on a PVC that was retained after a scale-in.
    async fn has_voter_data(&self) -> Result<bool, String> {
        let has_run = self.data.past().await? == MembershipHistory::Ran;
        Ok(has_run && matches!(self.data.member_data().await?, MemberData::Data { .. }))
    }

    pub(super) async fn others(&self, config: &MemberConfig) -> Result<PeerHistory, InitError> {
        let founded = self.source.founded(&config.file)?;
        let mut all = JoinSet::new();
        for (name, url) in config.file.others(&config.name, config.pods.as_ref()) {
            let (delegate, leases) = (Arc::clone(&self.delegate), Arc::clone(&self.leases));
            all.spawn(async move {
                let (answered, (ran, _)) = tokio::join!(delegate.history(&url), leases.read(&name));
                (name, (answered, ran))
            });
        }
        let answered = all.join_all().await.into_iter().collect();
        Ok(others(&answered, founded))
    }

    /// Checks whether the data of each other member reaches a revision.
    pub(super) async fn peers(&self, config: &MemberConfig, revision: Revision) -> Vec<PeerData> {
        let pods = config.file.others(&config.name, config.pods.as_ref());
        let peer_urls = config.file.others(&config.name, None).into_values();
        let mut all = JoinSet::new();
        for ((name, pod), peer_url) in pods.into_iter().zip(peer_urls) {
            let delegate = Arc::clone(&self.delegate);
            all.spawn(async move {
                let (answer, etcd_runs) =
                    tokio::join!(delegate.reaches(&pod, revision), is_listening(&peer_url));
                PeerData::of(&name, &answer, etcd_runs)
            });
        }
        all.join_all().await
    }

    /// Builds the response of `/member/history`.
    pub(super) async fn history(
        &self,
        revision: Option<Revision>,
    ) -> Result<history::History, InitError> {
        let config = self.source.member_config()?;
        let founded = self.source.founded(&config.file)?;
        let (cluster, ran) = match self.data.past().await.map_err(InitError::Data)? {
            MembershipHistory::Nothing => (founded, false),
            MembershipHistory::Begun(cluster) => (cluster, false),
            MembershipHistory::Ran => (founded, true),
        };
        Ok(history::History {
            member: config.name,
            cluster: cluster.to_string(),
            ran,
            reaches: match revision {
                Some(revision) => self.data.reaches(revision).await.map_err(InitError::Data)?,
                None => None,
            },
        })
    }
}
