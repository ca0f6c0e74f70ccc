//! The inputs of the start decision that come from the backup store and from the other members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_core::backup::history::History;
use druid_core::etcd::Revision;
use druid_core::etcd::data_dir::ClusterId;
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::sidecar::history::{self, PeerHistory, others};
use druid_core::sidecar::initialize::{Cluster, Data, OnDemand, StartInputs, Store};
use druid_core::sidecar::membership::{PeerState, member_status};
use druid_core::sidecar::set_back::PeerData;
use tokio::task::JoinSet;

use super::{InitError, Parts};
use crate::etcd::data_dir::inspect::MembershipHistory;
use crate::sidecar::members::{Retries, is_listening};
use crate::sidecar::mounted::MemberConfig;

/// The timeout of a status request to another member.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(700);
/// How long an unreachable backup store delays a member that has data and peers.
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
    pub(super) async fn store(&self, inputs: &StartInputs, known: &mut KnownBackups) -> Store {
        let Some(backups) = &self.backups else {
            return Store::None;
        };
        if !inputs.is_multi_member || !matches!(inputs.data, Data::Readable { .. }) {
            return backups.newest().await;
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
            store = known.listed.take().map_or(store, |(_, earlier)| earlier);
        }
        known.listed = Some((Instant::now(), store.clone()));
        store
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
        let found = match local.map_err(InitError::Data)?.zip(self.backups.as_ref()) {
            Some((local, backups)) => backups.continues(local).await,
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

    pub(super) async fn cluster(
        &self,
        config: &MemberConfig,
        data: &Data,
    ) -> Result<(Cluster, Option<MemberName>), InitError> {
        let retries = match data {
            Data::Readable { .. } | Data::Locked => Retries::Never,
            Data::Absent | Data::Incomplete | Data::Broken(_) => Retries::Several,
        };
        let seen = self.members.ask(&self.clients.service(), retries).await;
        let taken = self.is_name_taken(&seen, &config.name).await;
        let owner = self.data.owner().await.map_err(InitError::Data)?;
        let member = owner.map(|(member, _)| member);
        let status = member_status(&seen, &config.name, &config.peer_urls, taken, member);
        let is_set_back = match (status, owner) {
            (Cluster::Listed | Cluster::Added, Some(_)) => {
                self.data.is_set_back().await.map_err(InitError::Data)?
            }
            (Cluster::OtherData, Some((member, cluster))) => {
                self.is_former_member(&seen, member, cluster).await
            }
            (_, _) => false,
        };
        let status = if is_set_back {
            Cluster::SetBack
        } else {
            status
        };
        Ok((status, config.file.unknown_member(&seen)))
    }

    /// Returns whether the running cluster has removed this ID, as it has if the volume predates a rejoin.
    async fn is_former_member(
        &self,
        seen: &PeerState,
        member: MemberId,
        cluster: ClusterId,
    ) -> bool {
        if !matches!(seen, PeerState::List(all) if all.iter().all(|it| it.id != member)) {
            return false;
        }
        for client in self.clients.service() {
            if let Ok(status) = client.status(LIVENESS_TIMEOUT).await {
                return status.cluster == cluster.0;
            }
        }
        false
    }

    /// Returns whether a member with this name responds. The local etcd is stopped, so that is another process.
    async fn is_name_taken(&self, seen: &PeerState, name: &MemberName) -> bool {
        let PeerState::List(members) = seen else {
            return false;
        };
        let own = members.iter().filter(|it| it.name == *name);
        let urls = own.flat_map(|it| it.client_urls.iter().map(|url| (it.id, url.clone())));
        let urls: Vec<_> = urls.collect();
        for (id, url) in urls {
            if let Ok(client) = self.clients.at(&url)
                && let Ok(status) = client.status(LIVENESS_TIMEOUT).await
                && status.id == id
            {
                return true;
            }
        }
        false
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
