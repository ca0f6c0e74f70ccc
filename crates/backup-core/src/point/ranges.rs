//! The revision ranges that a timeline can restore.

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::read_so_far::ReadSoFar;
use crate::clock_skew::NAME_PRECISION;
use crate::listing::{Listing, Object};
use crate::names::Kind;

/// Consecutive restorable revisions. The JSON field names are API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub first: Revision,
    /// Inclusive.
    pub last: Revision,
    /// The first time that restores a revision of the range.
    pub from: Timestamp,
    /// When the last snapshot of the range was taken.
    pub until: Timestamp,
}

impl Range {
    fn extend(&mut self, listing: &Listing, object: &Object, known: &ReadSoFar) {
        let last = known.last_revision(object);
        if last >= self.last {
            self.last = last;
            self.until = self.until.max(listing.date(object));
        }
    }

    /// Moves the start from the date of the base to the first time that a restore resolves within this range.
    fn with_restorable_start(self, listing: &Listing) -> Self {
        // The time in a name is rounded down, so it can precede the last write in the base.
        let after_base = |margin| self.from.checked_add(margin).unwrap_or(self.from);
        let mut start = after_base(NAME_PRECISION).min(self.until);

        // The base's own second is doubtful. The next one is restorable unless a gap follows.
        if listing.timeline().last() <= Some(self.last) {
            start = start.max(after_base(SignedDuration::from_secs(1)));
        }
        let from = not_before_timeline(listing, start);
        Self {
            from,
            until: self.until.max(from),
            ..self
        }
    }
}

/// Returns the ranges that a base and deltas without a gap cover, in ascending order. Unread objects are judged by their
/// names. The dates are those of a restore to a time, which corrects the names of a writer with a wrong clock.
///
/// A full snapshot can also restore earlier revisions that etcd had not yet compacted; the ranges omit those.
pub(crate) fn unbroken_ranges(listing: &Listing, known: &ReadSoFar) -> Vec<Range> {
    // Deltas sort first, so that a full snapshot starts no new range at a revision that a delta reaches.
    let mut snapshots: Vec<&Object> = known.usable(listing).collect();
    snapshots.sort_by_key(|snapshot| (first_restorable(snapshot, known), snapshot.is_full()));

    // The visited snapshot with the highest revision. A delta that starts below a full snapshot may extend beyond it.
    let Some(mut furthest) = snapshots.first().copied() else {
        return Vec::new();
    };

    let mut ranges: Vec<Range> = Vec::new();
    for snapshot in snapshots {
        if known.last_revision(snapshot) >= known.last_revision(furthest) {
            furthest = snapshot;
        }

        // Only a full snapshot can start a range.
        let first = first_restorable(snapshot, known);
        if snapshot.is_full() && ranges.last().is_none_or(|range| range.last < first) {
            ranges.push(Range {
                first,
                last: first,
                from: listing.date(snapshot),
                until: listing.date(snapshot),
            });
        }

        if let Some(range) = ranges.last_mut()
            && first <= range.last.next()
        {
            range.extend(listing, furthest, known);
        }
    }

    let ranges = ranges.into_iter();
    ranges
        .map(|range| range.with_restorable_start(listing))
        .collect()
}

/// A timeline can start a fraction of a second after the time in the name of its first snapshot. A restore to that time
/// would read the previous timeline, and so bring back the writes that the last restore has undone.
fn not_before_timeline(listing: &Listing, time: Timestamp) -> Timestamp {
    let timeline = listing.timeline();
    if listing.timelines().at_time(timeline.id, time) == timeline.id {
        return time;
    }

    let started = listing.timelines().started(timeline).unwrap_or(time);
    Timestamp::from_millisecond(started.as_millisecond() + 1).unwrap_or(started)
}

/// A full snapshot that contains more than its name indicates may be compacted beyond the revision in its name.
fn first_restorable(snapshot: &Object, known: &ReadSoFar) -> Revision {
    match snapshot.key.name.kind() {
        Kind::Full => snapshot
            .last_revision()
            .max(known.compaction_revision(snapshot)),
        Kind::Delta { start } => start,
    }
}
