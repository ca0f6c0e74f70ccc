//! The ranges that a restore accepts, as far as the listing and the objects read so far show. Every command that prints a
//! range, or tests whether a revision is restorable, uses [`restorable_ranges`].

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::{BaseChoice, Loss, ReadSoFar, RestoreRequest, RestoreStep};
use crate::listing::Listing;
use crate::point::{Range, Target, unbroken_ranges};

/// Returns the ranges of the selected timeline, oldest first.
pub fn restorable_ranges(listing: &Listing, known: &ReadSoFar) -> Vec<Range> {
    let assumed = ReadSoFar {
        trusts_names: true,
        ..known.with_named_revisions(listing)
    };

    let mut ranges = unbroken_ranges(listing, known);
    ranges.retain(|range| has_route(listing, &assumed, range.last));
    ranges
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
