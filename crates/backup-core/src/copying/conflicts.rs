//! Finds the destination's snapshots that a restore would take for the source's, although they belong to another history.
//! These are the only snapshots that a copy deletes.
//!
//! A snapshot that only the destination has is normal if garbage collection can have deleted it at the source. Otherwise
//! the source has been replaced or set back, or another cluster wrote the snapshot. Being listed in the manifest as an
//! earlier copy therefore does not exempt a snapshot.

use druid_etcd_format::Revision;

use super::{Stores, comparable_names, in_use};
use crate::listing::Listing;
use crate::names::Key;
use crate::timeline::TimelineId;

/// Returns the conflicting snapshots, ordered by timeline and revision. A chain never spans two timelines, so only the
/// timelines that both stores have can conflict.
pub(super) fn find(stores: &Stores<'_>) -> Vec<Key> {
    stores
        .source
        .timelines()
        .populated()
        .filter(|timeline| stores.destination.timelines().get(timeline.id).is_some())
        .flat_map(|timeline| find_on_timeline(stores, timeline.id))
        .collect()
}

fn find_on_timeline(stores: &Stores<'_>, timeline: TimelineId) -> Vec<Key> {
    let source = stores.source.on(timeline);
    let Some(first_revision) = first_conflicting_revision(stores, &source) else {
        return Vec::new();
    };

    // A snapshot that is excluded from restores still belongs to the source's history.
    let mut at_source =
        comparable_names(source.snapshots().iter().map(|snapshot| &snapshot.key.name));
    at_source.extend(source.excluded().map(|name| name.not_final()));

    let destination = stores.destination.on(timeline);
    destination
        .snapshots()
        .iter()
        .map(|snapshot| &snapshot.key)
        .filter(|key| {
            key.name.last() >= first_revision && !at_source.contains(&key.name.not_final())
        })
        .cloned()
        .collect()
}

/// Returns the revision from which the destination must have only the snapshots of the timeline that is selected in
/// `source`. `None` means that nothing conflicts with that timeline.
fn first_conflicting_revision(stores: &Stores<'_>, source: &Listing) -> Option<Revision> {
    let timeline = source.timeline();

    // Two unrelated histories conflict wherever their snapshots could end up in one chain.
    if in_use::was_started_independently(stores, timeline) {
        let oldest = source.snapshots().first()?;
        return Some(oldest.key.name.last());
    }

    // Garbage collection may have deleted any snapshot of an inactive timeline.
    if !source.timelines().is_active(timeline.id) {
        return None;
    }

    // Garbage collection deletes nothing after the newest full snapshot of an active timeline.
    let newest_full = source.bases().next()?.last_revision();
    let newest_excluded = newest_copy_of_excluded_full(stores, source).unwrap_or(newest_full);
    Some(newest_full.max(newest_excluded).next())
}

/// Returns the revision of the newest full snapshot that the source excludes from restores, and that the destination has.
///
/// Garbage collection may have deleted the deltas before such a snapshot while it was not yet excluded. Without its copy,
/// those deltas still conflict, because a restore at the destination would replay them.
fn newest_copy_of_excluded_full(stores: &Stores<'_>, source: &Listing) -> Option<Revision> {
    let excluded: Vec<_> = source.excluded().map(|name| name.not_final()).collect();
    let destination = stores.destination.on(source.timeline().id);

    let copy = destination
        .bases()
        .find(|full| full.readable() && excluded.contains(&full.key.name.not_final()))?;
    Some(copy.last_revision())
}
