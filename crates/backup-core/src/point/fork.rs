//! The decisions of a restore that starts a new timeline. Its source and its destination may be different stores.
//!
//! The restored cluster starts far above every stored revision, so its snapshots supersede all others in the destination.
//! These rules keep it from superseding the backups of an unrelated cluster, and from sharing its revisions with a
//! concurrent restore.

use druid_etcd_format::Revision;
use thiserror::Error;

use crate::listing::Listing;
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
        "another restore or cluster started a timeline in the backup store during this restore: check that only one \
         cluster uses the prefix, and retry"
    )]
    Overtaken,
}

/// Returns a revision far above both stores, because clients of the source may connect to the restored cluster.
pub fn bumped_revision(source: &Listing, destination: &Listing, seen: Revision) -> Revision {
    let above_source = source.timelines().bumped_revision(seen);
    let above_destination = destination.timelines().bumped_revision(seen);
    above_source.max(above_destination)
}

/// Fails if the destination of a clone has snapshots, except those of the same writer's interrupted attempts.
pub fn require_unused(
    source: &Listing,
    destination: &Listing,
    writer: Option<&str>,
) -> Result<(), ForkRefusal> {
    let timelines = destination.timelines();

    for snapshot in destination.all_snapshots() {
        let timeline = timelines.get(timelines.owner(&snapshot.key));
        if !timeline.is_some_and(|timeline| is_interrupted_clone(timeline, source, writer)) {
            let object = Box::new(snapshot.key.clone());
            return Err(ForkRefusal::InUse { object });
        }
    }
    Ok(())
}

/// Returns whether a timeline holds only the first snapshot of a clone by `writer`, so that a retry supersedes no write.
/// A timeline that the source has too is no such attempt: the destination may be the source itself.
fn is_interrupted_clone(timeline: &Timeline, source: &Listing, writer: Option<&str>) -> bool {
    let is_own_clone = timeline.reason() == Some(Reason::Clone) && timeline.writer() == writer;
    let has_later_writes = timeline.last() != timeline.bumped_to();
    let is_in_source = source.timelines().get(timeline.id).is_some();

    is_own_clone && !has_later_writes && !is_in_source
}

/// Fails if the destination or `seen` has come close to the bumped revision.
///
/// The revision is chosen before the replay, and the destination can grow during the replay. Late deltas use up little of
/// the bump, but a concurrent restore uses all of it. Half of the bump separates the two cases.
pub fn require_headroom(
    destination: &Listing,
    seen: Revision,
    bumped: Revision,
) -> Result<(), ForkRefusal> {
    let required_now = destination.timelines().bumped_revision(seen);
    let used_up = required_now.get() - bumped.get();

    if used_up < REVISION_BUMP / 2 {
        Ok(())
    } else {
        Err(ForkRefusal::Overtaken)
    }
}

/// Fails if the uploaded `snapshot` of a restore does not belong to its `new` timeline. A record reserves its revisions only for
/// a limited time, after which a running cluster can start a timeline that owns them.
/// The snapshot would supersede the backups of that cluster.
pub fn require_own_snapshot(
    destination: Listing,
    new: &Timeline,
    snapshot: &Key,
) -> Result<(), ForkRefusal> {
    // A store with eventual consistency may not list the record yet.
    let destination = destination.with_timelines([new.clone()]);

    if destination.timelines().owner(snapshot) == new.id {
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

/// Returns the parent and the fork revision of the new timeline. `base` is the restored full snapshot, if the destination
/// has it. Data from elsewhere replaces the writer's timeline, without a revision that is proven to be shared.
pub fn parent(
    reason: Reason,
    destination: &Listing,
    base: Option<&Key>,
    restored: Revision,
    writer: Option<&str>,
) -> (Option<TimelineId>, Option<Revision>) {
    let timelines = destination.timelines();
    if reason == Reason::Clone || timelines.populated().next().is_none() {
        (None, None)
    } else if let Some(base) = base {
        (Some(timelines.owner(base)), Some(restored))
    } else {
        (timelines.default_for(writer).ok(), None)
    }
}
