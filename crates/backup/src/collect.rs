//! Garbage collection: deletes the objects that [`druid_backup_core::retention`] and [`druid_backup_core::leftovers`]
//! select.

mod exclusions;

use std::collections::{BTreeMap, BTreeSet};

use druid_backup_core::leftovers::{self, Parts};
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::locks::Locks;
use druid_backup_core::names::{Key, Kind};
use druid_backup_core::retention::{self, Clocks, Policy};
use druid_store::encrypted::{check_header, lacks_key};
use druid_store::location::Location;
use druid_store::watchdog::Watchdog;
use druid_store::{ErrorKind, Listed, Store, StoreError};
use jiff::Timestamp;
use tokio::time::Instant;

use crate::restore::copy_object::is_whole;
use crate::restore::read::ReadError;

/// The `kind` label of `etcdbr_snapshot_gc_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CollectedKind {
    Full,
    Delta,
    /// A part of an upload.
    Part,
}

/// The result of a garbage collection run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    pub deleted: BTreeMap<CollectedKind, u64>,
    pub failed: BTreeMap<CollectedKind, u64>,
    /// Number of objects skipped because they are still immutable.
    pub immutable: u64,
    /// The newest full snapshot, if it is corrupt.
    pub corrupt_base: Option<Key>,
    /// The last error.
    pub error: Option<StoreError>,
}

/// A run stops after this many errors. The next run handles the remaining objects.
const MAX_ERRORS: u64 = 5;

/// The garbage collector of one store.
#[derive(Debug)]
pub struct Collector {
    policy: Policy,
    parts: Parts,
    /// Whether each snapshot that was read is intact. One whose size changes is read again.
    verified: BTreeMap<Object, bool>,
    /// The store's time of its latest upload, and when that upload was first listed.
    store_time: Option<(Timestamp, Instant)>,
    locks: Locks,
}

impl Collector {
    pub fn new(policy: Policy, parts: Parts) -> Self {
        Self {
            policy,
            parts,
            verified: BTreeMap::new(),
            store_time: None,
            locks: Locks::default(),
        }
    }

    /// Runs once, for the current timeline. Nothing is deleted if the listing fails.
    pub async fn run(&mut self, location: &Location, now: Timestamp) -> Result<Round, StoreError> {
        let (listing, listed) = location.complete_listing().await?;
        self.run_listed(location, &listing, listed, now).await
    }

    /// Runs on a listing that includes the excluded snapshots, whose parts would otherwise look orphaned. A run that stalls
    /// fails, because no other run can start before it ends.
    pub(super) async fn run_listed(
        &mut self,
        location: &Location,
        listing: &Listing,
        listed: Vec<Listed>,
        now: Timestamp,
    ) -> Result<Round, StoreError> {
        let watchdog = Watchdog::for_job();
        let location = location.watched_by(&watchdog);
        let round = self.collect(&location, listing, listed, now);

        watchdog.run(round).await.map_err(|kind| StoreError {
            verb: "collect garbage in",
            object: location.address.clone(),
            kind,
        })?
    }

    async fn collect(
        &mut self,
        location: &Location,
        listing: &Listing,
        mut listed: Vec<Listed>,
        now: Timestamp,
    ) -> Result<Round, StoreError> {
        let (Location { store, prefix, .. }, clocks) = (location, self.clocks(listing, now));
        let snapshots: BTreeSet<&Object> = listing.all_snapshots().collect();
        self.verified.retain(|it, _| snapshots.contains(it));
        listed.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        let is_locked =
            |it: &Key| find(&listed, &it.to_string()).is_some_and(|it| self.is_locked(it, now));
        let expired = retention::decide(listing, &self.policy, clocks).into_iter();
        let (skipped, mut expired): (Vec<Key>, Vec<Key>) =
            expired.map(|it| it.key).partition(is_locked);
        if !expired.is_empty() {
            expired = self
                .deletable(location, listing, &listed, expired, clocks)
                .await?;
        }
        let mut absent = None;
        let uploaded = |it: &Key| find(&listed, &it.to_string())?.uploaded;
        for part in leftovers::decide(listing, self.parts, uploaded, clocks.earlier()) {
            // Swift's listings can lag, and a snapshot that they omit still needs its parts.
            let mut snapshot = part.clone();
            snapshot.part = None;
            if self.parts == Parts::Copied
                || absent.as_ref() == Some(&snapshot)
                || store.head(&snapshot.to_string()).await?.is_none()
            {
                absent = Some(snapshot);
                expired.push(part);
            }
        }
        let mut round = self.delete_all(store.as_ref(), &listed, expired, now).await;
        round.immutable += skipped.len() as u64;
        let base = listing
            .tail()
            .0
            .filter(|it| self.verified.get(it) == Some(&false));
        round.corrupt_base = base.map(|it| it.key.clone());
        for timeline in retention::obsolete_records(listing) {
            if let Some(record) = find(&listed, &timeline.record_key(prefix))
                && let Err(error) = self.delete(store.as_ref(), record, now).await
            {
                tracing::debug!(%error, "garbage collection failed to delete a timeline record");
            }
        }
        Ok(round)
    }

    /// Returns the `expired` snapshots that no restore needs, given which of the others are excluded or corrupt.
    async fn deletable(
        &mut self,
        location: &Location,
        listing: &Listing,
        listed: &[Listed],
        mut expired: Vec<Key>,
        clocks: Clocks,
    ) -> Result<Vec<Key>, StoreError> {
        let mut usable =
            exclusions::without_excluded_fulls(location, listing, listed, clocks).await?;
        let deletable =
            retention::deletable_despite_exclusions(listing, &usable, &self.policy, clocks);
        expired.retain(|key| deletable.contains(key));
        let mut expired = deletable_with_keys(location.store.as_ref(), listing, expired).await?;

        let is_of_failed_restore = |key: &Key| retention::is_of_failed_restore(listing, key);
        if expired.iter().any(is_of_failed_restore) {
            let excluded = location.exclusions(listed).await?.excluded;
            let restorable = listing.without(|key| excluded.contains(&key.to_string()));
            if !self.is_newest_chain_intact(location, &restorable).await? {
                expired.retain(|key| !is_of_failed_restore(key));
            }
        }

        while !expired.is_empty() {
            let deletable =
                retention::deletable_despite_exclusions(listing, &usable, &self.policy, clocks);
            expired.retain(|it| deletable.contains(it));
            match retention::successor(&usable, &expired).filter(|_| !expired.is_empty()) {
                Some(full) if self.is_intact(location, full).await? => break,
                Some(full) => usable = usable.without(|key| *key == full.key),
                None => expired.clear(),
            }
        }
        Ok(expired)
    }

    async fn is_newest_chain_intact(
        &mut self,
        location: &Location,
        usable: &Listing,
    ) -> Result<bool, StoreError> {
        let Ok(chain) = usable.newest() else {
            return Ok(false);
        };

        let deltas: Vec<&Object> = chain.deltas.iter().map(|delta| &delta.object).collect();
        for snapshot in deltas.into_iter().chain([&chain.base]) {
            if !self.is_intact(location, snapshot).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn clocks(&mut self, listing: &Listing, host: Timestamp) -> Clocks {
        if listing.latest_upload() != self.store_time.map(|it| it.0) {
            self.store_time = listing.latest_upload().map(|it| (it, Instant::now()));
        }
        let store = self
            .store_time
            .and_then(|(upload, listed)| upload.checked_add(listed.elapsed()).ok());
        Clocks {
            host,
            store: store.unwrap_or(host),
        }
    }

    /// Downloads a snapshot once, and verifies its checksum.
    async fn is_intact(
        &mut self,
        location: &Location,
        snapshot: &Object,
    ) -> Result<bool, StoreError> {
        if let Some(known) = self.verified.get(snapshot) {
            return Ok(*known);
        }
        match is_whole(location.allowing_unauthenticated(), snapshot.clone()).await {
            Ok(Ok(is_intact)) => {
                if !is_intact {
                    tracing::error!(object = %snapshot.key, "snapshot is corrupt; garbage collection keeps the snapshots that it would replace");
                }
                self.verified.insert(snapshot.clone(), is_intact);
                Ok(is_intact)
            }
            Ok(Err(ReadError::Store(error)))
                if error.key_error().is_none() && !error.is_archived() =>
            {
                Err(error)
            }
            Ok(Err(_)) | Err(_) => Ok(false),
        }
    }

    fn is_locked(&self, object: &Listed, now: Timestamp) -> bool {
        object.immutable_until > Some(now)
            || self.locks.postpones(&object.key, object.uploaded, now)
    }

    /// Returns `false` if the object is locked.
    async fn delete(
        &mut self,
        store: &dyn Store,
        object: &Listed,
        now: Timestamp,
    ) -> Result<bool, StoreError> {
        if self.is_locked(object, now) {
            return Ok(false);
        }
        match store.delete(&object.key).await {
            Err(error) if matches!(error.kind, ErrorKind::Immutable(_)) => {
                let until = store
                    .head(&object.key)
                    .await
                    .ok()
                    .and_then(|it| it?.immutable_until);
                self.locks
                    .refused(object.key.clone(), object.uploaded, until, now);
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    async fn delete_all(
        &mut self,
        store: &dyn Store,
        listed: &[Listed],
        keys: Vec<Key>,
        now: Timestamp,
    ) -> Round {
        let mut round = Round::default();
        for key in keys {
            let counted = match (key.part, key.name.kind()) {
                (Some(_), _) => CollectedKind::Part,
                (None, Kind::Full) => CollectedKind::Full,
                (None, Kind::Delta { .. }) => CollectedKind::Delta,
            };
            let Some(object) = find(listed, &key.to_string()) else {
                continue;
            };
            match self.delete(store, object, now).await {
                Ok(true) => {
                    tracing::info!(%key, "garbage collection deleted an object");
                    *round.deleted.entry(counted).or_default() += 1;
                }
                Ok(false) => round.immutable += 1,
                Err(error) => {
                    tracing::warn!(%error, "garbage collection failed to delete an object");
                    *round.failed.entry(counted).or_default() += 1;
                    round.error = Some(error);
                    if round.failed.values().sum::<u64>() >= MAX_ERRORS {
                        break;
                    }
                }
            }
        }
        round
    }
}

fn find<'a>(sorted: &'a [Listed], key: &str) -> Option<&'a Listed> {
    sorted.get(
        sorted
            .binary_search_by(|it| it.key.as_str().cmp(key))
            .ok()?,
    )
}

/// Removes the snapshots whose key is missing, because the configured key may be the wrong one. Fails unless a restore
/// would accept the full snapshot that supersedes the others.
async fn deletable_with_keys(
    store: &dyn Store,
    listing: &Listing,
    expired: Vec<Key>,
) -> Result<Vec<Key>, StoreError> {
    if let Some(base) = listing.bases().find(|it| it.readable()) {
        let checked = check_header(store, &base.key).await?;
        checked.map_err(|failure| StoreError {
            verb: "read",
            object: base.key.to_string(),
            kind: ErrorKind::Other(failure.to_string()),
        })?;
    }
    let (mut deletable, mut kept) = (Vec::new(), 0_usize);
    let empty: BTreeSet<&Key> = listing
        .all_snapshots()
        .filter(|it| !it.readable())
        .map(|it| &it.key)
        .collect();
    for key in expired {
        if !empty.contains(&key) && lacks_key(store, &key).await? {
            kept += 1;
        } else {
            deletable.push(key);
        }
    }
    if kept > 0 {
        tracing::warn!(
            snapshots = kept,
            "garbage collection keeps expired snapshots whose encryption key is missing; `druid inspect` lists the keys"
        );
    }
    Ok(deletable)
}
