//! Recognizes old snapshots at the destination that a copied record would assign to the wrong timeline.
//!
//! A new timeline can own revisions in `v2/` whose snapshots the source has deleted: those of a failed restore, or any
//! if an earlier version of druid has started it. A destination that still has these snapshots would then restore them as the
//! latest state of the new timeline.

use thiserror::Error;

use super::{Stores, comparable_names, snapshot_names};
use crate::names::Key;
use crate::timeline::{Timeline, TimelineId};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "timeline {timeline} of the source reuses the revisions of older snapshots at the destination ({count}, from \
     {lowest} on), so a restore would mix two histories: move those snapshots away, or copy to another --store-prefix"
)]
pub struct StaleSnapshots {
    pub timeline: TimelineId,
    pub count: usize,
    pub lowest: Box<Key>,
}

/// Returns the stale snapshots of the first of `records` that would take over any.
pub(super) fn find(stores: &Stores<'_>, records: &[Timeline]) -> Option<StaleSnapshots> {
    let before_copy = stores.destination;
    let after_copy = before_copy.clone().with_timelines(records.iter().cloned());
    let at_source = comparable_names(snapshot_names(stores.source));

    for timeline in records {
        let taken_over = before_copy
            .all_snapshots()
            .map(|snapshot| &snapshot.key)
            .filter(|key| before_copy.timelines().owner(key) != timeline.id)
            .filter(|key| after_copy.timelines().owner(key) == timeline.id);
        let stale: Vec<&Key> = taken_over
            .filter(|key| !at_source.contains(&key.name.not_final()) && may_predate(key, timeline))
            .collect();

        if let Some(&lowest) = stale.iter().min() {
            return Some(StaleSnapshots {
                timeline: timeline.id,
                count: stale.len(),
                lowest: Box::new(lowest.clone()),
            });
        }
    }
    None
}

/// A snapshot that was taken after the timeline started is not stale: a tool that ignores records has copied it. If the
/// record is unreadable, any snapshot may be older than the timeline.
fn may_predate(snapshot: &Key, timeline: &Timeline) -> bool {
    let taken = snapshot.name.created().time();
    timeline
        .created()
        .is_none_or(|started| taken.as_second() < started.as_second())
}
