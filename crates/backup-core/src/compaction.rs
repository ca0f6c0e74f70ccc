//! Decides whether a snapshot compaction may add a full snapshot to a timeline, and how that snapshot is dated.
//!
//! A new snapshot makes its timeline count as active. On an abandoned timeline, that would look like a second writer.

use jiff::Timestamp;
use thiserror::Error;

use crate::listing::{Chain, Listing, time_of_next_full};
use crate::names::UnixSeconds;
use crate::timeline::{FIRST_SNAPSHOT_TIMEOUT, Timeline, TimelineId, Timelines};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotAdmitted {
    #[error(
        "timeline {timeline} belongs to Etcd {owner:?} and was not compacted: give each cluster its own store prefix"
    )]
    OtherWriter { timeline: TimelineId, owner: String },
    #[error(
        "timeline {timeline} was replaced by timeline {by} and was not compacted: compact the new timeline instead"
    )]
    Replaced {
        timeline: TimelineId,
        by: TimelineId,
    },
}

/// Checks a timeline. `writer` is the Etcd for which the compaction runs, if that is known.
pub fn admit(
    timelines: &Timelines,
    timeline: TimelineId,
    writer: Option<&str>,
    now: Timestamp,
) -> Result<(), NotAdmitted> {
    let owner = timelines.get(timeline).and_then(Timeline::writer);
    // An Etcd without a timeline of its own may continue one that was recorded under another name.
    let has_own = writer.is_some() && timelines.populated().any(|it| it.writer() == writer);
    if let Some(owner) = owner.filter(|it| has_own && writer != Some(*it)) {
        return Err(NotAdmitted::OtherWriter {
            timeline,
            owner: owner.to_owned(),
        });
    }
    let is_starting = |it: &&Timeline| {
        let age = it.created().map(|it| now.duration_since(it));
        it.id > timeline
            && it.extent.is_none()
            && !timelines.is_failed_restore(it)
            && age.is_some_and(|it| it < FIRST_SNAPSHOT_TIMEOUT)
    };
    let active = timelines.active();
    let successor = active
        .last()
        .copied()
        .filter(|_| active.iter().all(|it| it.id != timeline));
    match successor.or_else(|| timelines.all().iter().rfind(is_starting)) {
        Some(successor) => Err(NotAdmitted::Replaced {
            timeline,
            by: successor.id,
        }),
        None => Ok(()),
    }
}

/// Returns the date for the snapshot that merges `chain`.
///
/// A date claims that the snapshot's revision was still current at that time. A compaction does not query etcd, which may have
/// later revisions that no backup has, so its snapshot only just follows the others. It follows all of them, and not only its
/// chain, because a later date on a lower revision suggests a second history.
///
/// A full snapshot that is taken during the replay thereby stays the newest. It may have other users and roles.
pub fn date(listing: &Listing, chain: &Chain, now: UnixSeconds) -> UnixSeconds {
    // After a garbage collection during the replay, the chain has snapshots that the listing lacks.
    let deltas = chain.deltas.iter().map(|delta| &delta.object);
    let snapshots = listing
        .snapshots()
        .iter()
        .chain([&chain.base])
        .chain(deltas);

    // An excluded snapshot keeps its name, so its replacement needs another.
    let excluded = listing
        .excluded()
        .filter(|name| name.last() == chain.to)
        .map(|name| name.created().time());

    let latest = snapshots
        .map(|snapshot| snapshot.named_time().max(listing.date(snapshot)))
        .chain(excluded)
        .max()
        .and_then(UnixSeconds::of);
    let date = latest.map_or(now, |latest| latest.next().min(now));

    let newest_full = listing.bases().next().map(|full| &full.key.name);
    time_of_next_full(newest_full, chain.to, date)
}
