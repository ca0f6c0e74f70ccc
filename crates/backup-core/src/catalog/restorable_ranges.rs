//! Narrows the ranges of a timeline to the targets that a restore accepts, as far as the listing shows.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use crate::clock_skew::NAME_PRECISION;
use crate::listing::Listing;
use crate::point::{Range, Target, ranges};
use crate::restorable::{BaseChoice, Loss, ReadSoFar, RestoreRequest, RestoreStep};

/// Returns the ranges of the selected timeline, oldest first.
pub(super) fn restorable_ranges(listing: &Listing) -> Vec<Range> {
    let assumed = ReadSoFar {
        trusts_names: true,
        ..ReadSoFar::default().with_named_revisions(listing)
    };

    ranges(listing, &assumed)
        .into_iter()
        .filter(|range| has_route(listing, &assumed, range.last))
        .filter_map(|range| with_restorable_times(listing, range))
        .collect()
}

/// A chain without a gap is not enough: a restore also refuses a chain that a second history may have superseded.
fn has_route(listing: &Listing, assumed: &ReadSoFar, revision: Revision) -> bool {
    // Only a restore to a time depends on the current time.
    let now = Timestamp::MAX;
    let target = Target::Revision(revision);

    let step = RestoreRequest::new(listing, &BaseChoice::Newest, target, Loss::Refused, now)
        .and_then(|request| request.next(assumed));
    matches!(step, Ok(RestoreStep::Replay(_)))
}

/// Dates a range as a restore to a time does, which corrects the names of a writer with a wrong clock.
fn with_restorable_times(listing: &Listing, range: Range) -> Option<Range> {
    let ending_at = |revision| {
        let snapshots = listing.snapshots().iter();
        snapshots
            .filter(move |snapshot| snapshot.last_revision() == revision && snapshot.readable())
    };
    let bases = ending_at(range.first).filter(|snapshot| snapshot.is_full());
    let base_date = bases.map(|base| listing.date(base)).min()?;
    let until = ending_at(range.last)
        .map(|snapshot| listing.date(snapshot))
        .max()?;

    // The time in a name is rounded down, so it can precede the last write in the base.
    let after_base = base_date.checked_add(NAME_PRECISION).unwrap_or(base_date);
    let from = not_before_timeline(listing, after_base.min(until).max(base_date));
    Some(Range {
        from,
        until: until.max(from),
        ..range
    })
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
