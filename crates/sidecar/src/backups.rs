//! The backup store operations of an initialization: list, compare histories, and restore.

use druid_backup::restore::fingerprint::fingerprint_at;
use druid_backup::restore::fork::ForkLimits;
use druid_backup::restore::progress::Unobserved;
use druid_backup::restore::read::ReadError;
use druid_backup_core::history::History;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::restorable::coverage_by_name;
use druid_backup_core::timeline::{SelectError, TimelineSelector};
use druid_common::cancellation::CancelOnDrop;
use druid_etcd_format::Revision;
use druid_sidecar_core::adoption::{ForeignBackups, require_own_backups};
use druid_sidecar_core::continuity::{self, LocalHistory, TaskHold};
use druid_sidecar_core::initialize::StoreState;
use druid_store::location::Location;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinError;

use super::blocking::blocking;
use super::bootstrap::{Bootstrap, BootstrapError};
use super::private_dir::create_private_dir;
use super::restorer::{
    ListError, RestoreRequest, RestoredMember, Restorer, RestorerError, StagedRestore, list,
};

/// Why a comparison with the store or a restore failed.
#[derive(Debug, Error)]
pub(crate) enum BackupsError {
    #[error(transparent)]
    List(#[from] ListError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    ReadSnapshot(#[from] ReadError),
    #[error(transparent)]
    Restore(#[from] RestorerError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// Why no timeline of the store is known to be this cluster's.
#[derive(Debug, Error)]
enum ContestedStore {
    #[error("{0} in kubectl druid restore")]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Foreign(#[from] ForeignBackups),
}

#[derive(Clone, Debug)]
pub(crate) struct StoreBackups {
    pub(crate) location: Location,
    pub(crate) restorer: Restorer,
    pub(crate) bootstrap: Option<Bootstrap>,
}

impl StoreBackups {
    /// Lists the store and returns its latest revision.
    pub(crate) async fn newest(&self) -> StoreState {
        self.state(|listing| self.own_timeline(listing)).await
    }

    /// Like [`Self::newest`], for a member that has never run. `adopted` is the Etcd whose backups it may take over.
    pub(crate) async fn newest_at_first_start(&self, adopted: Option<&str>) -> StoreState {
        self.state(|listing| {
            let listing = self.own_timeline(listing)?;
            if let Some(etcd) = &self.restorer.writer {
                require_own_backups(&listing, etcd, adopted)?;
            }
            Ok(listing)
        })
        .await
    }

    async fn state(
        &self,
        select: impl FnOnce(&Listing) -> Result<Listing, ContestedStore>,
    ) -> StoreState {
        let skipped_up_to = self.restorer.dir.left_in_store();
        match (list(&self.location).await, skipped_up_to) {
            (Ok(listing), Ok(skipped_up_to)) => match select(&listing) {
                Ok(listing) => without_skipped_revisions(store_state(&listing), skipped_up_to),
                Err(error) => StoreState::Contested(error.to_string()),
            },
            (Err(error), _) => StoreState::Unknown(error.to_string()),
            (_, Err(error)) => StoreState::Unknown(error.to_string()),
        }
    }

    /// Checks whether a restore would continue the history of the data.
    pub(crate) async fn continues(
        &self,
        local: LocalHistory,
        hold: Option<TaskHold>,
    ) -> Result<History, BackupsError> {
        let Ok(listing) = self.own_timeline(&list(&self.location).await?) else {
            return Ok(History::Other);
        };

        let backups = self.clone();
        let runtime = Handle::current();
        blocking(move || Ok(backups.compare(&runtime, &listing, &local, hold)?)).await
    }

    /// Builds a restored data directory, and backs it up on a new timeline. The old data directory is unchanged.
    pub(crate) async fn stage_restore(
        &self,
        member: RestoredMember,
        request: RestoreRequest,
    ) -> Result<StagedRestore, BackupsError> {
        let listing = self.listing_for(request).await?;

        let Self {
            location, restorer, ..
        } = self.clone();
        blocking(move || {
            Ok(restorer.stage(&location, &listing, &member, request, ForkLimits::default())?)
        })
        .await
    }

    /// Builds the data directory for a later [`Self::stage_restore`], while etcd may run. Dropping the future stops the
    /// work, which frees the permit for the test restore of the next attempt.
    pub(crate) async fn prepare_restore(
        &self,
        member: RestoredMember,
        request: RestoreRequest,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), BackupsError> {
        let listing = self.listing_for(request).await?;

        let awaited = CancelOnDrop::default();
        let cancellation = awaited.token();
        let Self {
            location, restorer, ..
        } = self.clone();
        blocking(move || {
            let _permit = permit;
            Ok(restorer.prepare(&location, &listing, member, request, cancellation)?)
        })
        .await
    }

    async fn listing_for(&self, request: RestoreRequest) -> Result<Listing, BackupsError> {
        let wanted = request.timeline.map(TimelineSelector);
        let writer = self.restorer.writer.as_deref();
        Ok(list(&self.location).await?.select(wanted, writer)?)
    }

    /// Selects the timeline that the member may restore without an order.
    fn own_timeline(&self, listing: &Listing) -> Result<Listing, ContestedStore> {
        let listing = listing.select(None, self.restorer.writer.as_deref())?;
        if let Some(bootstrap) = &self.bootstrap {
            bootstrap.check_own_store(&listing)?;
        }
        Ok(listing)
    }

    fn compare(
        &self,
        runtime: &Handle,
        listing: &Listing,
        local: &LocalHistory,
        hold: Option<TaskHold>,
    ) -> Result<History, ReadError> {
        let Restorer { spool, writer, .. } = &self.restorer;
        if let Err(error) = create_private_dir(spool) {
            tracing::warn!(
                error = error.to_string(),
                "creating --restoration-temp-snapshots-dir failed"
            );
        }
        let read = |object: &Object, at| {
            match fingerprint_at(
                runtime,
                &self.location,
                object,
                Some(at),
                spool,
                &Unobserved,
            ) {
                Err(ReadError::Store(error))
                    if error.key_error().is_none() && !error.is_archived() =>
                {
                    Err(error.into())
                }
                // A full volume or a missing key is not an outage of the store. The snapshot then provides no evidence, and
                // the comparison continues with the others.
                Err(error) => {
                    tracing::warn!(object = %object.key, %error, "comparing a snapshot with the data failed");
                    Ok(None)
                }
                found => found,
            }
        };
        continuity::compare_at_start(listing, writer.as_deref(), local, hold, read)
    }
}

/// Derives the state of the store from its listing. A store with only unreadable snapshots is not empty.
fn store_state(listing: &Listing) -> StoreState {
    match (coverage_by_name(listing), listing.snapshots().len()) {
        (Some(reach), _) => StoreState::Holds(reach.last),
        (None, 0) => StoreState::Empty,
        (None, count) => StoreState::Unknown(format!("none of its {count} snapshots is readable")),
    }
}

/// Hides the revisions that an earlier restore deliberately left out, so that they do not trigger an automatic restore.
fn without_skipped_revisions(store: StoreState, left: Option<Revision>) -> StoreState {
    if matches!(store, StoreState::Holds(last) if left >= Some(last)) {
        StoreState::Holds(Revision::FIRST)
    } else {
        store
    }
}

#[cfg(test)]
mod tests {
    use druid_backup_core::names::Prefix;

    use super::*;

    fn of(keys: &[(&str, u64)]) -> StoreState {
        let prefix = Prefix::parse("p").unwrap();
        store_state(&Listing::read(
            &prefix,
            keys.iter().map(|(key, bytes)| (*key, Some(*bytes))),
        ))
    }

    #[test]
    fn snapshots_that_cannot_be_read_are_not_an_empty_store() {
        assert_eq!(of(&[]), StoreState::Empty);
        let full = "p/v2/Full-00000000-00000101-10.gz";
        assert!(matches!(of(&[(full, 9)]), StoreState::Holds(last) if last.get() == 101));
        assert!(matches!(of(&[(full, 0)]), StoreState::Unknown(_)));
    }

    #[test]
    fn deliberately_skipped_revisions_are_not_restored() {
        let [before, last, after] = [69, 70, 71].map(Revision::new);
        let holds = |it: Option<Revision>| StoreState::Holds(it.unwrap());
        assert_eq!(without_skipped_revisions(holds(last), None), holds(last));
        assert_eq!(without_skipped_revisions(holds(last), before), holds(last));
        for left in [last, after] {
            assert_eq!(
                without_skipped_revisions(holds(last), left),
                StoreState::Holds(Revision::FIRST)
            );
        }
        assert_eq!(
            without_skipped_revisions(StoreState::Empty, last),
            StoreState::Empty
        );
    }
}
