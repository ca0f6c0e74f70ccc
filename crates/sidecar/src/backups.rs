//! The backup store operations of an initialization: list, compare histories, and restore.

use druid_backup::restore::fork::ForkLimits;
use druid_backup::restore::read::{self, ReadError};
use druid_backup_core::history::History;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::restorable::coverage_by_name;
use druid_backup_core::timeline::TimelineSelector;
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::continuity::{self, LocalHistory, TaskHold};
use druid_sidecar_core::initialize::Store;
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::bootstrap::Bootstrap;
use super::data::blocking;
use super::restorer::{RestoreRequest, Restorer, Target, create_dir, list};

#[derive(Clone, Debug)]
pub(crate) struct StoreBackups {
    pub(crate) location: Location,
    pub(crate) restorer: Restorer,
    pub(crate) bootstrap: Option<Bootstrap>,
}

impl StoreBackups {
    /// Lists the store and returns its latest revision.
    pub(crate) async fn newest(&self) -> Store {
        let left = self
            .restorer
            .dir
            .left_in_store()
            .map_err(|error| error.to_string());
        match (list(&self.location).await, left) {
            (Ok(listing), Ok(left)) => match self.own_timeline(&listing) {
                Ok(listing) => without_skipped_revisions(store_state(&listing), left),
                Err(why) => Store::Contested(why),
            },
            (Err(why), _) | (_, Err(why)) => Store::Unknown(why),
        }
    }

    /// Checks whether a restore would continue the history of the data.
    pub(crate) async fn continues(
        &self,
        local: LocalHistory,
        hold: Option<TaskHold>,
    ) -> Result<History, String> {
        let Ok(listing) = self.own_timeline(&list(&self.location).await?) else {
            return Ok(History::Other);
        };
        let (this, runtime) = (self.clone(), Handle::current());
        blocking(move || this.compare(&runtime, &listing, &local, hold)).await
    }

    /// Restores on a new timeline. The old data directory is moved aside only once the new one is backed up.
    pub(crate) async fn restore(
        &self,
        target: Target,
        request: RestoreRequest,
    ) -> Result<RestoreReport, String> {
        let (wanted, writer) = (
            request.timeline.map(TimelineSelector),
            self.restorer.writer.as_deref(),
        );
        let listing = list(&self.location).await?.select(wanted, writer);
        let listing = listing.map_err(|error| error.to_string())?;
        let Self {
            location, restorer, ..
        } = self.clone();
        blocking(move || {
            restorer.restore(&location, &listing, &target, request, ForkLimits::default())
        })
        .await
    }

    /// Selects the timeline that the member may restore without an order.
    fn own_timeline(&self, listing: &Listing) -> Result<Listing, String> {
        let listing = listing.select(None, self.restorer.writer.as_deref());
        let listing = listing.map_err(|error| format!("{error} in kubectl druid restore"))?;
        if let Some(bootstrap) = &self.bootstrap {
            let checked = bootstrap.check_own_store(&listing);
            checked.map_err(|error| error.to_string())?;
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
        if let Err(error) = create_dir(spool) {
            tracing::warn!(error, "creating --restoration-temp-snapshots-dir failed");
        }
        let read = |object: &Object, at| {
            match read::fingerprint_at(runtime, &self.location.store, object, Some(at), spool) {
                Err(ReadError::Store(error))
                    if error.key_error().is_none() && !error.is_archived() =>
                {
                    Err(error.into())
                }
                // A full volume or a missing key must not pass for an unreachable store, with which a member of several
                // starts.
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
fn store_state(listing: &Listing) -> Store {
    match (coverage_by_name(listing), listing.snapshots().len()) {
        (Some(reach), _) => Store::Holds(reach.last),
        (None, 0) => Store::Empty,
        (None, count) => Store::Unknown(format!("none of its {count} snapshots is readable")),
    }
}

/// Hides the revisions that an earlier restore deliberately left out, so that they do not trigger an automatic restore.
fn without_skipped_revisions(store: Store, left: Option<Revision>) -> Store {
    if matches!(store, Store::Holds(last) if left >= Some(last)) {
        Store::Holds(Revision::FIRST)
    } else {
        store
    }
}

#[cfg(test)]
mod tests {
    use druid_backup_core::names::Prefix;

    use super::*;

    fn of(keys: &[(&str, u64)]) -> Store {
        let prefix = Prefix::parse("p").unwrap();
        store_state(&Listing::read(
            &prefix,
            keys.iter().map(|(key, bytes)| (*key, Some(*bytes))),
        ))
    }

    #[test]
    fn snapshots_that_cannot_be_read_are_not_an_empty_store() {
        assert_eq!(of(&[]), Store::Empty);
        let full = "p/v2/Full-00000000-00000101-10.gz";
        assert!(matches!(of(&[(full, 9)]), Store::Holds(last) if last.get() == 101));
        assert!(matches!(of(&[(full, 0)]), Store::Unknown(_)));
    }

    #[test]
    fn deliberately_skipped_revisions_are_not_restored() {
        let [before, last, after] = [69, 70, 71].map(Revision::new);
        let holds = |it: Option<Revision>| Store::Holds(it.unwrap());
        assert_eq!(without_skipped_revisions(holds(last), None), holds(last));
        assert_eq!(without_skipped_revisions(holds(last), before), holds(last));
        for left in [last, after] {
            assert_eq!(
                without_skipped_revisions(holds(last), left),
                Store::Holds(Revision::FIRST)
            );
        }
        assert_eq!(without_skipped_revisions(Store::Empty, last), Store::Empty);
    }
}
