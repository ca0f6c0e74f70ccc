//! Finds the last revision that a cluster has in common with the selected timeline of a listing.
//!
//! A point-in-time restore reads the revisions up to the fork revision from the parent timeline. The result is therefore
//! only what is proven, and can be lower than the revision at which the histories really diverged.

use std::ops::RangeInclusive;

use druid_etcd_format::Revision;

use super::{Cluster, Evidence, Probe};
use crate::history::History;
use crate::listing::{Listing, Object};
use crate::names::Kind;

/// Returns the last revision that is proven to be the same in etcd and in the selected timeline.
pub(super) fn find(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<Option<Revision>, Probe> {
    let timeline = listing.timeline();
    let highest_possible = cluster
        .revision
        .min(timeline.last().unwrap_or(Revision::FIRST));

    // A cluster below the timeline's first revision has never been on that timeline.
    if timeline
        .bumped_to()
        .is_some_and(|first| first > highest_possible)
    {
        return Ok(None);
    }

    let proven_by_deltas = bisect_deltas(listing, highest_possible, evidence)?;

    for full in nearest_full_snapshots(listing, highest_possible) {
        let revision = full.key.name.last().min(highest_possible);
        let would_prove_more = revision > proven_by_deltas.unwrap_or(Revision::FIRST);
        if would_prove_more && evidence.compare(full, Some(revision))? == History::Same {
            return Ok(Some(revision));
        }
    }

    // The revision of a bump has no events to compare, but the cluster that the restore created has had that revision.
    if proven_by_deltas.is_none() && cluster.is_recorded_author(listing.timelines(), timeline) {
        return Ok(timeline.bumped_to());
    }
    Ok(proven_by_deltas)
}

/// Returns the full snapshots just above and at or below `revision`. A full snapshot is expensive to read, so no others
/// are compared.
fn nearest_full_snapshots(listing: &Listing, revision: Revision) -> impl Iterator<Item = &Object> {
    let newest_first = || listing.bases().filter(|full| full.readable());
    let above = newest_first()
        .filter(|full| full.key.name.last() > revision)
        .last();
    let below = newest_first().find(|full| full.key.name.last() <= revision);

    above.into_iter().chain(below)
}

/// Returns the highest revision up to `limit` for which the deltas have the same events as etcd.
///
/// Histories do not converge, so the revisions form three consecutive ranges: compacted in etcd, equal, and different. The
/// search bisects for the start of the last range.
fn bisect_deltas(
    listing: &Listing,
    limit: Revision,
    evidence: &Evidence,
) -> Result<Option<Revision>, Probe> {
    let deltas = readable_deltas(listing);

    let mut highest_equal = None;
    let mut low = Revision::FIRST.next().get();
    let mut high = limit.get();
    while low <= high
        && let Some(middle) = Revision::new(low.midpoint(high))
    {
        let stored = first_stored_revision(&deltas, middle);
        let Some(revision) = stored.filter(|revision| revision.get() <= high) else {
            // The upper half has no deltas.
            high = middle.get() - 1;
            continue;
        };

        match compare_revision(&deltas, revision, evidence)? {
            History::Other => high = middle.get() - 1,
            History::Same => {
                highest_equal = Some(revision);
                low = revision.next().get();
            }
            // A compacted revision proves nothing, and neither does any revision before it.
            History::Unknown => low = revision.next().get(),
        }
    }
    Ok(highest_equal)
}

struct StoredDelta<'a> {
    object: &'a Object,
    revisions: RangeInclusive<Revision>,
}

fn readable_deltas(listing: &Listing) -> Vec<StoredDelta<'_>> {
    let mut deltas = Vec::new();
    for object in listing.snapshots() {
        if let Kind::Delta { start } = object.key.name.kind()
            && object.readable()
        {
            let revisions = start..=object.key.name.last();
            deltas.push(StoredDelta { object, revisions });
        }
    }
    deltas
}

/// Returns the first revision at or above `from` that any delta contains. Garbage collection leaves gaps.
fn first_stored_revision(deltas: &[StoredDelta<'_>], from: Revision) -> Option<Revision> {
    deltas
        .iter()
        .filter(|delta| *delta.revisions.end() >= from)
        .map(|delta| from.max(*delta.revisions.start()))
        .min()
}

/// Compares every delta that contains the revision. Two writers may both have stored it, and a restore could read either
/// delta, so one difference outweighs any match.
fn compare_revision(
    deltas: &[StoredDelta<'_>],
    revision: Revision,
    evidence: &Evidence,
) -> Result<History, Probe> {
    let mut results = Vec::new();
    for delta in deltas {
        if delta.revisions.contains(&revision) {
            results.push(evidence.compare(delta.object, Some(revision))?);
        }
    }

    if results.contains(&History::Other) {
        Ok(History::Other)
    } else if results.contains(&History::Same) {
        Ok(History::Same)
    } else {
        Ok(History::Unknown)
    }
}
