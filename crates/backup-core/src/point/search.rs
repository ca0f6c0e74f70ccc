//! Finds the revision for a time, reading only the deltas around it.
//!
//! The result is the revision before the first one whose timestamp is after the target. Timestamps can step back when
//! another member starts to take the snapshots, so a higher revision may again have a timestamp before the target. That
//! revision must not extend the restore, because its state includes a write from after the target. The search therefore
//! advances in revision order.
//!
//! The date of a full snapshot counts only where no delta contradicts it.
//!
//! The search can cross a gap in the deltas. Whether a chain leads to the resulting revision is decided afterwards.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::read_so_far::ReadSoFar;
use crate::clock_skew::NAME_PRECISION;
use crate::listing::{LEADER_CHANGE_TOLERANCE, Listing, Object};

/// Where a time falls in the history of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimePosition {
    /// This revision was current at the time.
    Revision(Revision),
    /// The time is after the last stored event.
    Latest,
    /// The time is after this revision, but the timestamps of the next revisions are missing.
    GapAfter(Revision),
    /// No stored revision is known to precede the time.
    TooEarly,
}

/// The search cannot continue until the [`super::Cut`] of this delta is known.
pub(crate) struct UnreadDelta<'a>(pub(crate) &'a Object);

/// Searches the selected timeline.
pub(crate) fn search<'a>(
    listing: &'a Listing,
    known: &'a ReadSoFar,
    target: Timestamp,
) -> Result<TimePosition, UnreadDelta<'a>> {
    let search = TimeSearch::new(listing, known, target);

    // The highest revision that is known not to be after the target. `None` compares below every revision.
    let mut reached = search.starting_revision();
    let mut remaining = search.deltas.as_slice();

    loop {
        while let [delta, rest @ ..] = remaining
            && !extends_beyond(delta, reached)
        {
            remaining = rest;
        }

        let advanced = search.advance_through_deltas(remaining, reached)?;
        if advanced > reached {
            reached = advanced;
            continue;
        }

        // A delta contains the next revision and has not advanced the search, so that revision is after the target.
        let next_delta_start = remaining.first().map(|delta| delta.first_revision());
        if let Some(reached) = reached
            && next_delta_start.is_some_and(|start| start <= reached.next())
        {
            return Ok(TimePosition::Revision(reached));
        }

        match search.next_full_snapshot(reached, next_delta_start) {
            Some(revision) => reached = Some(revision),
            None => return Ok(search.position_at_end_of_chain(reached)),
        }
    }
}

fn extends_beyond(delta: &Object, reached: Option<Revision>) -> bool {
    reached.is_none_or(|reached| delta.last_revision() > reached)
}

/// Returns whether a delta is dated so long before the target that the imprecision of its name does not matter.
fn is_old(listing: &Listing, delta: &Object, target: Timestamp) -> bool {
    target.duration_since(listing.date(delta)) >= NAME_PRECISION
}

struct TimeSearch<'a> {
    listing: &'a Listing,
    known: &'a ReadSoFar,
    target: Timestamp,
    /// The usable deltas, ordered by their first revision.
    deltas: Vec<&'a Object>,
    /// The first revisions of the [old](is_old) deltas.
    old_delta_starts: BTreeSet<Revision>,
}

impl<'a> TimeSearch<'a> {
    fn new(listing: &'a Listing, known: &'a ReadSoFar, target: Timestamp) -> Self {
        let mut deltas: Vec<&Object> = known
            .usable(listing)
            .filter(|snapshot| snapshot.is_delta())
            .collect();
        deltas.sort_by_key(|delta| delta.first_revision());

        let old_delta_starts = deltas
            .iter()
            .filter(|delta| is_old(listing, delta, target))
            .map(|delta| delta.first_revision())
            .collect();

        Self {
            listing,
            known,
            target,
            deltas,
            old_delta_starts,
        }
    }

    /// Returns the highest full snapshot that is dated well before the target, so that the deltas below it need not be
    /// read. A recent delta that starts at or below a full snapshot contradicts the date of that snapshot.
    fn starting_revision(&self) -> Option<Revision> {
        let first_recent_delta = self
            .deltas
            .iter()
            .find(|delta| !is_old(self.listing, delta, self.target));

        self.full_snapshots_before_target(LEADER_CHANGE_TOLERANCE)
            .find(|revision| {
                first_recent_delta.is_none_or(|delta| *revision < delta.first_revision())
            })
    }

    /// Returns the revisions of the full snapshots that are dated at least `margin` before the target, highest first.
    fn full_snapshots_before_target(
        &self,
        margin: SignedDuration,
    ) -> impl Iterator<Item = Revision> {
        self.listing
            .bases()
            .filter(move |full| self.target.duration_since(self.listing.date(full)) >= margin)
            .map(Object::last_revision)
    }

    /// Returns how far the deltas that continue `reached` lead, or else the first deltas after the gap.
    ///
    /// During a leader change, two members can back up the same revision with different timestamps. The earlier timestamp
    /// is closer to the commit, so the delta that leads furthest wins.
    fn advance_through_deltas(
        &self,
        remaining: &[&'a Object],
        reached: Option<Revision>,
    ) -> Result<Option<Revision>, UnreadDelta<'a>> {
        let Some(next_delta) = remaining.first() else {
            return Ok(reached);
        };
        let next_stored_revision = match reached {
            Some(reached) => next_delta.first_revision().max(reached.next()),
            None => next_delta.first_revision(),
        };
        let candidates = remaining
            .iter()
            .take_while(|delta| delta.first_revision() <= next_stored_revision)
            .filter(|delta| extends_beyond(delta, reached));

        let mut furthest = reached;
        for delta in candidates {
            furthest = furthest.max(self.last_revision_until_target(delta)?);
        }
        Ok(furthest)
    }

    /// Returns where the target divides a delta, or `None` if even its first revision is after the target.
    fn last_revision_until_target(
        &self,
        delta: &'a Object,
    ) -> Result<Option<Revision>, UnreadDelta<'a>> {
        // A backdated delta can contain later events, so its name counts only if its successor is also old enough.
        let has_old_successor = self
            .old_delta_starts
            .contains(&delta.last_revision().next());
        if is_old(self.listing, delta, self.target) && has_old_successor {
            return Ok(Some(delta.last_revision()));
        }

        match self.known.cuts.get(&delta.key) {
            Some(cut) => Ok(cut.last_included),
            None => Err(UnreadDelta(delta)),
        }
    }

    /// Returns the lowest full snapshot between `reached` and the next delta that is not dated after the target. No delta
    /// has timestamps for these revisions, so the date of the snapshot is the only evidence.
    fn next_full_snapshot(
        &self,
        reached: Option<Revision>,
        next_delta_start: Option<Revision>,
    ) -> Option<Revision> {
        self.full_snapshots_before_target(SignedDuration::ZERO)
            .filter(|revision| reached.is_none_or(|reached| *revision > reached))
            .filter(|revision| next_delta_start.is_none_or(|start| *revision < start))
            .min()
    }

    /// Classifies a target after a revision that no usable delta continues. The names of corrupt snapshots count here,
    /// because they still show which revisions existed.
    fn position_at_end_of_chain(&self, reached: Option<Revision>) -> TimePosition {
        let Some(reached) = reached else {
            return TimePosition::TooEarly;
        };
        let snapshots = self.listing.snapshots();

        // This is no proof: the snapshot compaction of etcd-backup-restore or of an earlier druid gives an old revision a
        // new date, even if etcd had later revisions by then. Its result looks like the full snapshot of an idle cluster.
        // Only the content of the snapshot tells them apart, so `TimeWarning` decides whether the time is doubtful.
        let appears_still_current = snapshots.iter().any(|snapshot| {
            snapshot.last_revision() == reached
                && self.listing.date(snapshot).as_second() >= self.target.as_second()
        });
        let has_later_revisions = snapshots
            .iter()
            .any(|snapshot| snapshot.last_revision() > reached);

        if appears_still_current {
            TimePosition::Revision(reached)
        } else if has_later_revisions {
            TimePosition::GapAfter(reached)
        } else {
            TimePosition::Latest
        }
    }
}
