//! The inputs of the start decision that come from the backup store.
//!
//! **Invariant:** an outage of the store neither causes a restore nor ends the wait of a member that is known to be
//! behind the store. A single member, which may restore without an order, never gets a cached listing, and the revision
//! in the snapshot Leases suffices only to keep data or to wait. A waiting member keeps its [`StoreCache`].

use std::time::{Duration, Instant};

use druid_backup_core::history::History;
use druid_etcd_format::Revision;
use druid_sidecar_core::initialize::{LocalData, OnDemand, StartInputs, StoreState};
use druid_sidecar_core::lease::RunHistory;
use tokio::time::timeout;

use super::Initializer;
use crate::backups::StoreBackups;
use crate::data::DataError;
use crate::mounted_config::MemberConfig;

/// How long an unreachable backup store delays a member that can start without it.
const OPTIONAL_LISTING_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting member lists the backup store.
const LISTING_INTERVAL: Duration = Duration::from_mins(1);

/// What a waiting member has learned about the store. It saves requests, and keeps an outage of the store from ending
/// the wait.
#[derive(Debug, Default)]
pub(super) struct StoreCache {
    listing: Option<CachedListing>,
    comparison: Option<CachedComparison>,
}

#[derive(Debug)]
struct CachedListing {
    attempted_at: Instant,
    store: StoreState,
}

/// The result of comparing `store` with data that reaches `reached`.
#[derive(Debug)]
struct CachedComparison {
    store: StoreState,
    reached: Revision,
    history: History,
}

impl Initializer {
    /// Returns how far the backup store reaches.
    pub(super) async fn probe_store(
        &self,
        config: &MemberConfig,
        inputs: &StartInputs,
        adopted_etcd: Option<&str>,
        cache: &mut StoreCache,
    ) -> StoreState {
        let Some(backups) = &self.backups else {
            return StoreState::None;
        };

        // The decision repeats the probe if the revision in the snapshot Leases does not suffice.
        let is_repeated = inputs.store != StoreState::NotYet;
        let has_data = matches!(inputs.data, LocalData::Readable { .. });

        // Several members never restore without an order.
        if !has_data && inputs.run_history == RunHistory::Never && !inputs.has_peers() {
            backups.newest_at_first_start(adopted_etcd).await
        } else if is_repeated || !has_data {
            backups.newest().await
        } else if inputs.has_peers() {
            self.list_for_member_with_peers(config, backups, cache)
                .await
        } else {
            self.list_for_single_member(config, backups).await
        }
    }

    /// Gives up on a slow store, because its outage must not keep a cluster with intact data down.
    async fn list_for_member_with_peers(
        &self,
        config: &MemberConfig,
        backups: &StoreBackups,
        cache: &mut StoreCache,
    ) -> StoreState {
        if let Some(cached) = &cache.listing
            && cached.attempted_at.elapsed() < LISTING_INTERVAL
        {
            return cached.store.clone();
        }

        let mut store = timeout(OPTIONAL_LISTING_TIMEOUT, backups.newest())
            .await
            .unwrap_or_else(|_| StoreState::Unknown("the listing timed out".to_owned()));
        if let StoreState::Unknown(why) = &store {
            tracing::warn!(
                why,
                "cannot check whether the backup store is ahead of the data"
            );
            let earlier = cache.listing.take().map(|cached| cached.store);
            store = self
                .last_known_store(config, earlier)
                .await
                .unwrap_or(store);
        }

        cache.listing = Some(CachedListing {
            attempted_at: Instant::now(),
            store: store.clone(),
        });
        store
    }

    /// Prefers an earlier listing that found snapshots, then the snapshot Leases, then any other earlier result.
    async fn last_known_store(
        &self,
        config: &MemberConfig,
        earlier: Option<StoreState>,
    ) -> Option<StoreState> {
        if let Some(StoreState::Holds(_)) = earlier {
            return earlier;
        }
        self.store_from_leases(config).await.or(earlier)
    }

    /// Falls back to the snapshot Leases if the listing fails or is slow. Without them, waits for the listing.
    async fn list_for_single_member(
        &self,
        config: &MemberConfig,
        backups: &StoreBackups,
    ) -> StoreState {
        let mut listing = std::pin::pin!(backups.newest());
        match timeout(OPTIONAL_LISTING_TIMEOUT, &mut listing).await {
            Ok(failed @ StoreState::Unknown(_)) => {
                self.store_from_leases(config).await.unwrap_or(failed)
            }
            Ok(store) => store,
            Err(_timed_out) => match self.store_from_leases(config).await {
                Some(recorded) => recorded,
                None => listing.await,
            },
        }
    }

    /// Returns the last backed-up revision that the Leases record for the cluster of the data.
    async fn store_from_leases(&self, config: &MemberConfig) -> Option<StoreState> {
        let cluster = self.data.cluster_id().await.ok()??;
        let names = self.snapshot_leases.as_ref()?;
        let revision = self.leases.backed_up(&config.name, cluster, names).await?;

        tracing::warn!(%revision, "cannot list the backup store; comparing the data with the snapshot Leases");
        Some(StoreState::Recorded(revision))
    }

    /// Checks whether the backups continue the history of the data, which reaches `reached` with its WAL.
    pub(super) async fn probe_backup_history(
        &self,
        store: &StoreState,
        reached: Revision,
        cache: &mut StoreCache,
    ) -> Result<OnDemand<History>, DataError> {
        if let Some(cached) = &cache.comparison
            && cached.store == *store
            && cached.reached == reached
        {
            return Ok(OnDemand::Found(cached.history));
        }

        let history = match self.compare_history(reached).await? {
            OnDemand::Found(history) => history,
            // A member with peers waits after any failure. Until a comparison has completed, the next decision retries it.
            // A later failure is cached as inconclusive, until the revision of the store or of the data changes.
            OnDemand::Broken(_) if cache.comparison.is_some() => History::Unknown,
            failed @ (OnDemand::Broken(_) | OnDemand::NotYet) => return Ok(failed),
        };

        cache.comparison = Some(CachedComparison {
            store: store.clone(),
            reached,
            history,
        });
        Ok(OnDemand::Found(history))
    }

    /// A failure of the volume is an error, whereas a failure of the store is an input of the decision.
    async fn compare_history(&self, reached: Revision) -> Result<OnDemand<History>, DataError> {
        let local = self.data.local_history(reached).await;
        let hold = self.seed.task_hold().await?;
        let (Some(local), Some(backups)) = (local?, &self.backups) else {
            return Ok(OnDemand::Found(History::Unknown));
        };

        match backups.continues(local, hold).await {
            Ok(history) => {
                if history == History::Other {
                    tracing::warn!(
                        "newer backups belong to a different history and will not be restored"
                    );
                }
                Ok(OnDemand::Found(history))
            }
            Err(error) => {
                let why = error.to_string();
                tracing::warn!(why, "comparing the data with the backup store failed");
                Ok(OnDemand::Broken(why))
            }
        }
    }
}
