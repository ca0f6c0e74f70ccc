//! Leads backward through the history of a timeline, from one restorable state to the next.
//!
//! A restored state has every change since the compaction revision of its full snapshot. The changes before that are
//! in an earlier state, which may belong to an ancestor of the timeline.

use std::ops::RangeInclusive;

use druid_etcd_format::Revision;

use crate::listing::Listing;
use crate::restorable::{ReadSoFar, restorable_ranges};
use crate::timeline::{Timeline, TimelineId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub timeline: TimelineId,
    pub revision: Revision,
}

/// The history of a timeline, which includes its ancestors up to each fork.
#[derive(Clone, Copy, Debug)]
pub struct Ancestry<'a> {
    pub listing: &'a Listing,
    pub timeline: TimelineId,
}

impl Ancestry<'_> {
    fn lineage(&self) -> impl Iterator<Item = &Timeline> {
        self.listing.timelines().lineage(self.timeline)
    }

    /// Returns the latest state below a revision that the names of the snapshots show to be restorable.
    pub fn state_before(&self, revision: Revision) -> Option<Position> {
        let mut limit = Revision::new(revision.get() - 1)?;

        for timeline in self.lineage() {
            let restorable =
                restorable_ranges(&self.listing.on(timeline.id), &ReadSoFar::default());
            if let Some(range) = restorable.iter().rfind(|range| range.first <= limit) {
                return Some(Position {
                    timeline: timeline.id,
                    revision: range.last.min(limit),
                });
            }

            // Without a fork revision, no state of the parent is known to belong to this history.
            limit = limit.min(timeline.fork_revision()?);
        }
        None
    }

    /// Returns the revisions strictly between two states. Those that a restore has skipped with a bump never existed.
    pub fn gap(&self, earlier: Revision, later: Revision) -> Option<RangeInclusive<Revision>> {
        let bumped_to = self
            .lineage()
            .filter(|timeline| timeline.fork_revision() == Some(earlier))
            .find_map(Timeline::bumped_to);

        let first = bumped_to.unwrap_or(earlier).next();
        let last = Revision::new(later.get() - 1)?;
        (first <= last).then_some(first..=last)
    }

    /// Returns the revision at which a timeline left its parent, if the backups reach back to before that timeline.
    pub fn fork_before(&self, timeline: TimelineId) -> Option<Revision> {
        let revision = self.listing.timelines().get(timeline)?.fork_revision()?;
        let fork = self.last_revision_until(Position { timeline, revision });

        self.state_before(fork.next()).map(|_| fork)
    }

    /// Returns the last revision of this history that the cluster wrote no later than `position`, which a restore may
    /// have abandoned since.
    pub fn last_revision_until(&self, position: Position) -> Revision {
        self.lineage()
            .take_while(|timeline| timeline.id > position.timeline)
            .map(|timeline| timeline.fork_revision().unwrap_or(Revision::FIRST))
            .fold(position.revision, Revision::min)
    }
}
