//! The decisions of a restore that starts a new timeline. Its source and its destination may be different stores.

use druid_etcd_format::Revision;
use thiserror::Error;

use crate::listing::{Chain, Listing, Object};
use crate::names::Key;
use crate::timeline::{REVISION_BUMP, Reason, Timeline, TimelineId};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ForkRefusal {
    #[error(
        "the backup store of the new cluster already contains snapshots, such as {object}: use an empty prefix that \
         differs from the source"
    )]
    InUse { object: Box<Key> },
    #[error(
        "another restore started a timeline in the backup store during this restore: check that only one cluster uses \
         the prefix, and retry"
    )]
    Overtaken,
}

/// Returns a revision far above both stores, because clients of the source may connect to the restored cluster.
pub fn bumped_revision(source: &Listing, destination: &Listing, seen: Revision) -> Revision {
    let above = |it: &Listing| it.timelines().bumped_revision(seen);
    above(source).max(above(destination))
}

/// Fails if the destination of a clone has snapshots, except those of the same writer's interrupted attempts.
pub fn require_unused(
    source: &Listing,
    destination: &Listing,
    writer: Option<&str>,
) -> Result<(), ForkRefusal> {
    let is_attempt = |it: &Timeline| {
        it.reason() == Some(Reason::Clone)
            && it.writer() == writer
            && it.last() == it.bumped_to()
            && source.timelines().get(it.id).is_none()
    };
    let timelines = destination.timelines();
    let is_other = |it: &&Object| {
        !timelines
            .get(timelines.owner(&it.key))
            .is_some_and(is_attempt)
    };
    match destination.all_snapshots().find(is_other) {
        Some(other) => Err(ForkRefusal::InUse {
            object: Box::new(other.key.clone()),
        }),
        None => Ok(()),
    }
}

/// Fails if the destination has come close to the bumped revision. Late deltas use up little of the bump, but a
/// concurrent restore uses all of it.
pub fn require_headroom(destination: &Listing, bumped: Revision) -> Result<(), ForkRefusal> {
    let required = destination.timelines().bumped_revision(Revision::FIRST);
    if required.get() - bumped.get() < REVISION_BUMP / 2 {
        Ok(())
    } else {
        Err(ForkRefusal::Overtaken)
    }
}

/// Returns whether a restore can do without the record of its `new` timeline: the store has never had a record, and the
/// restore includes its last revision. The bumped snapshot then supersedes no write that it lacks.
pub fn needs_no_record(destination: &Listing, new: &Timeline) -> bool {
    let has_records = destination.timelines().has_records();
    let is_lossless =
        new.fork_revision().is_some() && new.fork_revision() >= destination.timeline().last();
    !has_records && is_lossless && new.reason() == Some(Reason::Restore)
}

/// Returns the parent and the fork revision of the new timeline. Data from outside the destination replaces the
/// writer's timeline, without a revision that is proven to be shared.
pub fn parent(
    reason: Reason,
    destination: &Listing,
    restored: &Chain,
    writer: Option<&str>,
) -> (Option<TimelineId>, Option<Revision>) {
    let timelines = destination.timelines();
    if reason == Reason::Clone || timelines.populated().next().is_none() {
        (None, None)
    } else if destination.all_snapshots().any(|it| *it == restored.base) {
        (Some(timelines.owner(&restored.base.key)), Some(restored.to))
    } else {
        (timelines.default_for(writer).ok(), None)
    }
}
