//! Garbage collection: deletes the objects that [`druid_core::backup::retention`] and [`druid_core::backup::leftovers`]
//! select.

use std::collections::{BTreeMap, BTreeSet};

use druid_core::backup::leftovers::{self, Parts};
use druid_core::backup::listing::Listing;
use druid_core::backup::names::{Key, Kind};
use druid_core::backup::retention::{self, Policy};
use druid_core::backup::timeline::TimelineId;
use jiff::Timestamp;

use crate::backup::store::encrypted::{check_header, lacks_key};
use crate::backup::store::location::{Location, read_listing};
use crate::backup::store::{ErrorKind, Listed, Store, StoreError};

/// The `kind` label of `etcdbr_snapshot_gc_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CollectedKind {
    Full,
    Delta,
    /// A part of an upload.
    Part,
}

/// The result of a garbage collection run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) deleted: BTreeMap<CollectedKind, u64>,
    pub(crate) failed: BTreeMap<CollectedKind, u64>,
    /// Number of objects skipped because they are still immutable.
    pub(crate) immutable: u64,
    /// The last error.
    pub(crate) error: Option<StoreError>,
}

/// A run stops after this many errors. The next run handles the remaining objects.
const MAX_ERRORS: u64 = 5;

/// Runs garbage collection once, for the timeline `own` or else the current one. Nothing is deleted if the listing or
/// [`Store::marked`] fails.
pub(crate) async fn collect(
    location: &Location,
    policy: &Policy,
    parts: Parts,
    own: Option<TimelineId>,
    now: Timestamp,
) -> Result<Round, StoreError> {
    let listed = location.store.list(&location.prefix.to_list()).await?;
    let listing = read_listing(location, &listed).await?;
    let listing = listing.on(own.unwrap_or(listing.timeline().id));
    collect_listed(location, &listing, listed, policy, parts, now).await
}

/// Runs garbage collection on a listing that includes the excluded snapshots.
pub(super) async fn collect_listed(
    location: &Location,
    listing: &Listing,
    mut listed: Vec<Listed>,
    policy: &Policy,
    parts: Parts,
    now: Timestamp,
) -> Result<Round, StoreError> {
    let Location { store, prefix, .. } = location;
    let snapshots = retention::decide(listing, policy, now);
    let mut snapshots: Vec<Key> = snapshots.into_iter().map(|it| it.key).collect();
    // Marks only prevent deletions, so a run that can delete no snapshot does not request them.
    if snapshots
        .iter()
        .any(|it| !is_immutable(&listed, &it.to_string(), now))
    {
        listed = store.marked(&prefix.to_list(), listed).await?;
        let excluded = listed.iter().filter(|it| it.excluded);
        let excluded: BTreeSet<&str> = excluded.map(|it| it.key.as_str()).collect();
        let deletable = retention::deletable_despite_exclusions(listing, &excluded, policy, now);
        snapshots.retain(|it| deletable.contains(it));
    }
    // This listing includes excluded snapshots, whose parts would otherwise look orphaned.
    let parts = leftovers::decide(listing, parts, now);
    snapshots = deletable_with_keys(store.as_ref(), listing, &listed, snapshots, now).await?;
    let mut round = Round::default();
    for key in snapshots.into_iter().chain(parts) {
        let counted = match (key.part, key.name.kind()) {
            (Some(_), _) => CollectedKind::Part,
            (None, Kind::Full) => CollectedKind::Full,
            (None, Kind::Delta { .. }) => CollectedKind::Delta,
        };
        let key = key.to_string();
        if is_immutable(&listed, &key, now) {
            round.immutable += 1;
            continue;
        }
        match store.delete(&key).await {
            Ok(()) => {
                tracing::info!(%key, "garbage collection deleted an object");
                *round.deleted.entry(counted).or_default() += 1;
            }
            Err(error) if matches!(error.kind, ErrorKind::Immutable(_)) => round.immutable += 1,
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
    for timeline in retention::obsolete_records(listing) {
        if let Err(error) = store.delete(&timeline.record_key(prefix)).await {
            tracing::debug!(%error, "garbage collection failed to delete a timeline record");
        }
    }
    Ok(round)
}

/// Removes the snapshots whose key is missing, because the configured key may be the wrong one. Fails unless a restore
/// would accept the full snapshot that supersedes the others.
async fn deletable_with_keys(
    store: &dyn Store,
    listing: &Listing,
    listed: &[Listed],
    expired: Vec<Key>,
    now: Timestamp,
) -> Result<Vec<Key>, StoreError> {
    let base = listing.bases().find(|it| it.readable());
    if let Some(base) = base.filter(|_| !expired.is_empty()) {
        let checked = check_header(store, &base.key).await?;
        checked.map_err(|failure| StoreError {
            verb: "read",
            object: base.key.to_string(),
            kind: ErrorKind::Other(failure.to_string()),
        })?;
    }
    let (mut deletable, mut kept) = (Vec::new(), 0_usize);
    for key in expired {
        let text = key.to_string();
        let is_empty = || {
            listed
                .iter()
                .any(|it| it.key == text && it.bytes == Some(0))
        };
        let has_header = key.name.is_encrypted() && !is_empty();
        if has_header && !is_immutable(listed, &text, now) && lacks_key(store, &key).await? {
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

fn is_immutable(listed: &[Listed], key: &str, now: Timestamp) -> bool {
    let of_key = listed.iter().find(|it| it.key == key);
    let until = of_key.and_then(|it| it.immutable_until);
    until.is_some_and(|it| it > now)
}
