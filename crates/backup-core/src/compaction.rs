//! Decides whether a snapshot compaction may add a full snapshot to a timeline.
//!
//! A new snapshot makes its timeline count as active. On an abandoned timeline, that would look like a second writer.

use jiff::Timestamp;
use thiserror::Error;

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
