//! Recognizes old snapshots at the destination that a copied record would assign to the wrong timeline.
//!
//! After the source has deleted an abandoned timeline, a new timeline can reuse its revisions in `v2/`. A destination
//! that still has the abandoned snapshots would then restore them as the latest state of the new timeline.

use thiserror::Error;

use super::{Stores, not_final};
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

/// Checks the effect of copying `records`. A snapshot that is newer than its record is not stale: a tool that ignores
/// records has copied it.
pub(super) fn find(stores: &Stores<'_>, records: &[Timeline]) -> Option<StaleSnapshots> {
    let before = stores.destination;
    let after = before.clone().with_timelines(records.iter().cloned());
    let at_source = not_final(stores.source.all_snapshots().map(|it| &it.key.name));
    records.iter().find_map(|timeline| {
        let started = timeline.record.as_ref().map(|it| it.created.as_second());
        let is_stale = |key: &&Key| {
            after.timelines().owner(key) == timeline.id
                && before.timelines().owner(key) != timeline.id
                && !at_source.contains(&key.name.not_final())
                && started.is_none_or(|it| key.name.created().time().as_second() < it)
        };
        let stale = || before.all_snapshots().map(|it| &it.key).filter(is_stale);
        Some(StaleSnapshots {
            timeline: timeline.id,
            lowest: Box::new(stale().min()?.clone()),
            count: stale().count(),
        })
    })
}
