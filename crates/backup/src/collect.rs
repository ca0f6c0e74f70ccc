//! Garbage collection: the only code that deletes a backup without a user's request.
//!
//! **Invariant: a snapshot is deleted only if it has expired, and a full snapshot that a restore can use stays in its place.**
//!
//! [`retention::decide`] selects the expired snapshots from the listing. A listing does not show whether the remaining
//! snapshots can be restored, so a run checks that first. Each check can only remove candidates, and a check that the store does
//! not answer ends the run before its first deletion. An expired snapshot is kept:
//!
//! 1. while it is locked (`deletion`),
//! 2. if it has expired only because of a full snapshot that is, or may be, excluded from restores (`exclusions`),
//! 3. if its encryption key is missing (`encryption`),
//! 4. if it belongs to a failed restore, unless the whole newest chain is intact,
//! 5. until the full snapshot that replaces it was downloaded and found intact (`integrity`). The snapshots of a corrupt
//!    member are an exception: they [replace each other](retention::expired_corrupt_fulls).
//!
//! A run deletes the snapshots in the order of the retention decision, which is safe to interrupt. It then deletes leftover upload
//! parts and obsolete timeline records.
//!
//! Backups continue during a run. The run deletes only objects of its own listing, and relies only on snapshots of that listing,
//! so a later upload affects neither.

mod deletion;
mod encryption;
mod exclusions;
mod integrity;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use druid_backup_core::leftovers::{self, Parts};
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use druid_backup_core::retention::{self, Clocks, Integrity, Policy};
use druid_store::location::Location;
use druid_store::watchdog::Watchdog;
use druid_store::{Listed, StoreError};
use jiff::Timestamp;
use tokio::time::Instant;

use self::deletion::Deleter;
pub use self::deletion::{CollectedKind, CollectionSummary};
use self::integrity::IntegrityChecks;

/// The garbage collector of one store. Its state only saves requests and time, so a restart may lose it.
#[derive(Debug)]
pub struct Collector {
    policy: Policy,
    parts: Parts,
    integrity: IntegrityChecks,
    deleter: Deleter,
    latest_upload: Option<LatestUpload>,
}

/// A reading of the store's clock.
#[derive(Clone, Copy, Debug)]
struct LatestUpload {
    store_time: Timestamp,
    first_listed: Instant,
}

/// The store at the start of a run.
struct ListedStore<'a> {
    location: &'a Location,
    listing: &'a Listing,
    /// The metadata of all objects, sorted by key.
    objects: Vec<Listed>,
    clocks: Clocks,
}

impl ListedStore<'_> {
    fn object(&self, key: &str) -> Option<&Listed> {
        let found = self.objects.binary_search_by(|it| it.key.as_str().cmp(key));
        self.objects.get(found.ok()?)
    }
}

impl Collector {
    /// `temporary` is the directory in which the collector verifies full snapshots.
    pub fn new(policy: Policy, parts: Parts, temporary: PathBuf) -> Self {
        Self {
            policy,
            parts,
            integrity: IntegrityChecks::new(temporary),
            deleter: Deleter::default(),
            latest_upload: None,
        }
    }

    /// Runs once, for the current timeline. Nothing is deleted if the listing fails.
    pub async fn run(
        &mut self,
        location: &Location,
        now: Timestamp,
    ) -> Result<CollectionSummary, StoreError> {
        let (listing, listed) = location.complete_listing().await?;
        self.run_listed(location, &listing, listed, now).await
    }

    /// Runs on a listing that includes the excluded snapshots, whose parts would otherwise look orphaned. A run that stalls
    /// fails, because no other run can start before it ends.
    pub(super) async fn run_listed(
        &mut self,
        location: &Location,
        listing: &Listing,
        mut objects: Vec<Listed>,
        now: Timestamp,
    ) -> Result<CollectionSummary, StoreError> {
        objects.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        let watchdog = Watchdog::for_job();
        let listed = ListedStore {
            location: &location.watched_by(&watchdog),
            listing,
            objects,
            clocks: self.read_clocks(listing, now),
        };

        let finished = watchdog.run(self.collect(&listed)).await;
        finished.map_err(|kind| StoreError {
            verb: "collect garbage in",
            object: location.address.clone(),
            kind,
        })?
    }

    async fn collect(&mut self, listed: &ListedStore<'_>) -> Result<CollectionSummary, StoreError> {
        self.integrity.forget_unlisted(listed.listing);

        let expired = retention::decide(listed.listing, &self.policy, listed.clocks);
        let (locked, candidates): (Vec<Key>, Vec<Key>) = expired
            .into_iter()
            .map(|deletion| deletion.key)
            .partition(|key| self.is_locked(listed, key));

        let mut garbage = self.deletable_snapshots(listed, candidates).await?;
        garbage.extend(self.deletable_parts(listed).await?);

        let mut round = CollectionSummary {
            immutable: locked.len() as u64,
            corrupt_base: self.integrity.corrupt_newest_full(listed.listing),
            ..CollectionSummary::default()
        };
        self.delete_garbage(listed, &garbage, &mut round).await;
        self.delete_obsolete_records(listed).await;
        Ok(round)
    }

    /// A store shows its time only as the upload times of objects. The latest one, plus the time since it was first listed, is a
    /// lower bound that does not depend on the host's date.
    fn read_clocks(&mut self, listing: &Listing, host: Timestamp) -> Clocks {
        if listing.latest_upload() != self.latest_upload.map(|upload| upload.store_time) {
            self.latest_upload = listing.latest_upload().map(|store_time| LatestUpload {
                store_time,
                first_listed: Instant::now(),
            });
        }

        let store = self.latest_upload.and_then(|upload| {
            let elapsed = upload.first_listed.elapsed();
            upload.store_time.checked_add(elapsed).ok()
        });
        Clocks {
            host,
            store: store.unwrap_or(host),
        }
    }

    fn is_locked(&self, listed: &ListedStore<'_>, key: &Key) -> bool {
        let object = listed.object(&key.to_string());
        object.is_some_and(|object| self.deleter.is_locked(object, listed.clocks.host))
    }

    /// Returns the expired `candidates` that no restore needs.
    async fn deletable_snapshots(
        &mut self,
        listed: &ListedStore<'_>,
        mut candidates: Vec<Key>,
    ) -> Result<Vec<Key>, StoreError> {
        // The checks cost requests, and most runs have nothing to delete.
        if candidates.is_empty() {
            return Ok(candidates);
        }
        let ListedStore {
            location,
            listing,
            objects,
            clocks,
        } = listed;

        let usable =
            exclusions::without_excluded_fulls(location, listing, objects, *clocks).await?;
        self.spare_needed_snapshots(listed, &usable, &mut candidates);

        let store = location.store.as_ref();
        encryption::require_accepted_newest_full(store, listing).await?;
        encryption::spare_snapshots_without_key(store, listing, &mut candidates).await?;

        self.spare_unreplaced_failed_restores(listed, &mut candidates)
            .await?;

        let mut garbage = self
            .replaced_by_intact_full(listed, usable, candidates.clone())
            .await?;

        let replaced: BTreeSet<&Key> = garbage.iter().collect();
        candidates.retain(|key| !replaced.contains(key));
        garbage.extend(retention::expired_corrupt_fulls(
            listing,
            &candidates,
            &self.integrity.results(),
        ));
        Ok(garbage)
    }

    /// Applies the policy again, and counts only the `usable` snapshots, so that the others displace no backup.
    fn spare_needed_snapshots(
        &self,
        listed: &ListedStore<'_>,
        usable: &Listing,
        candidates: &mut Vec<Key>,
    ) {
        let deletable = retention::deletable_despite_exclusions(
            listed.listing,
            usable,
            &self.policy,
            listed.clocks,
        );
        candidates.retain(|key| deletable.contains(key));
    }

    /// The snapshot of a failed restore expires early, and can be newer than every other full snapshot. Deltas then replace it,
    /// so they must be intact too.
    async fn spare_unreplaced_failed_restores(
        &mut self,
        listed: &ListedStore<'_>,
        candidates: &mut Vec<Key>,
    ) -> Result<(), StoreError> {
        let ListedStore {
            location,
            listing,
            objects,
            ..
        } = listed;
        let is_of_failed_restore = |key: &Key| retention::is_of_failed_restore(listing, key);
        if !candidates.iter().any(is_of_failed_restore) {
            return Ok(());
        }

        let excluded = location.exclusions(objects).await?.excluded;
        let restorable = listing.without(|key| excluded.contains(&key.to_string()));
        if !self
            .integrity
            .is_newest_chain_intact(location, &restorable)
            .await?
        {
            candidates.retain(|key| !is_of_failed_restore(key));
        }
        Ok(())
    }

    /// Verifies the full snapshot that restores depend on once the `candidates` are gone. If that successor is not intact, it
    /// counts as excluded, which can spare candidates and selects another successor. So does a snapshot that an earlier run has found corrupt.
    /// Without a successor, nothing is deletable.
    async fn replaced_by_intact_full(
        &mut self,
        listed: &ListedStore<'_>,
        mut usable: Listing,
        mut candidates: Vec<Key>,
    ) -> Result<Vec<Key>, StoreError> {
        let checked = self.integrity.results();
        usable = usable.without(|key| {
            checked
                .get(key)
                .is_some_and(|result| *result != Integrity::Intact)
        });
        self.spare_needed_snapshots(listed, &usable, &mut candidates);

        while !candidates.is_empty()
            && let Some(successor) = retention::successor(&usable, &candidates)
        {
            if self.integrity.is_intact(listed.location, successor).await? {
                return Ok(candidates);
            }

            usable = usable.without(|key| *key == successor.key);
            self.spare_needed_snapshots(listed, &usable, &mut candidates);
        }
        Ok(Vec::new())
    }

    /// Returns the upload parts that no snapshot needs.
    ///
    /// On Swift, the parts are the content of their snapshot, and a listing can lag. A snapshot that the listing omits still
    /// needs its parts, so a request for the snapshot itself must confirm its absence.
    async fn deletable_parts(&self, listed: &ListedStore<'_>) -> Result<Vec<Key>, StoreError> {
        let upload_time = |part: &Key| listed.object(&part.to_string())?.uploaded;
        let leftovers = leftovers::decide(
            listed.listing,
            self.parts,
            upload_time,
            listed.clocks.earlier(),
        );
        if self.parts == Parts::Copied {
            return Ok(leftovers);
        }

        let mut by_snapshot = BTreeMap::<Key, Vec<Key>>::new();
        for part in leftovers {
            let mut snapshot = part.clone();
            snapshot.part = None;
            by_snapshot.entry(snapshot).or_default().push(part);
        }

        let store = &listed.location.store;
        let mut orphans = Vec::new();
        for (snapshot, parts) in by_snapshot {
            if store.head(&snapshot.to_string()).await?.is_none() {
                orphans.extend(parts);
            }
        }
        Ok(orphans)
    }

    async fn delete_garbage(
        &mut self,
        listed: &ListedStore<'_>,
        garbage: &[Key],
        round: &mut CollectionSummary,
    ) {
        let store = listed.location.store.as_ref();
        for key in garbage {
            let Some(object) = listed.object(&key.to_string()) else {
                continue;
            };

            let result = self.deleter.delete(store, object, listed.clocks.host).await;
            round.record(key, result);
            if round.has_too_many_errors() {
                break;
            }
        }
    }

    /// The listing precedes this run's deletions, so a record outlives the last snapshot of its timeline by one run. A leftover
    /// record is harmless, so a failure is only logged.
    async fn delete_obsolete_records(&mut self, listed: &ListedStore<'_>) {
        let Location { store, prefix, .. } = listed.location;
        let now = listed.clocks.host;

        for timeline in retention::obsolete_records(listed.listing) {
            if let Some(record) = listed.object(&timeline.record_key(prefix))
                && let Err(error) = self.deleter.delete(store.as_ref(), record, now).await
            {
                tracing::debug!(%error, "garbage collection failed to delete a timeline record");
            }
        }
    }
}
