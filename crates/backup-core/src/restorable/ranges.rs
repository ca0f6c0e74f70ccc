//! The ranges that a restore accepts, as far as the listing and the objects read so far show. Every command that prints a
//! range, or tests whether a revision is restorable, uses [`restorable_ranges`].

use std::cell::LazyCell;

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::{BaseChoice, Loss, ReadSoFar, RestoreRequest, RestoreStep};
use crate::agreement::Agreement;
use crate::listing::{LEADER_CHANGE_TOLERANCE, Listing, Object};
use crate::point::{Range, Target, unbroken_ranges};

/// Returns the ranges of the selected timeline, oldest first.
pub fn restorable_ranges(listing: &Listing, known: &ReadSoFar) -> Vec<Range> {
    let doubts = Doubts::new(listing, known);
    let assumed = LazyCell::new(|| known.trusting_names(listing));

    let mut ranges = unbroken_ranges(listing, known);
    ranges.retain(|range| !doubts.concern(range.last) || has_route(listing, &assumed, range.last));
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

/// The signs that a restore might refuse an unbroken chain. Planning a restore visits the whole listing, so it is reserved for the
/// ranges that have such a sign.
struct Doubts<'a> {
    listing: &'a Listing,
    known: &'a ReadSoFar,
    /// Whether the timeline is ambiguous, or two of its snapshots differ.
    concern_all: bool,
    /// The usable full snapshots, oldest first.
    bases: Vec<&'a Object>,
    /// For the first revision of each snapshot in ascending order, the latest time in the name of a snapshot that starts there or
    /// below.
    latest_times: Vec<(Revision, Timestamp)>,
}

impl<'a> Doubts<'a> {
    fn new(listing: &'a Listing, known: &'a ReadSoFar) -> Self {
        let mut latest_times: Vec<_> = listing
            .snapshots()
            .iter()
            .map(|snapshot| (snapshot.first_revision(), snapshot.named_time()))
            .collect();
        latest_times.sort_unstable();

        let mut latest = Timestamp::MIN;
        for (_, time) in &mut latest_times {
            latest = latest.max(*time);
            *time = latest;
        }

        let mut agreements = known.compared.values();
        let has_difference = agreements.any(|it| matches!(it, Agreement::DiffersAt(_)));
        Self {
            listing,
            known,
            concern_all: has_difference || listing.require_unambiguous().is_err(),
            bases: known.usable(listing).filter(|it| it.is_full()).collect(),
            latest_times,
        }
    }

    /// Returns whether a restore to the end of an unbroken chain might be refused.
    fn concern(&self, target: Revision) -> bool {
        let earlier_bases = self
            .bases
            .partition_point(|base| base.last_revision() <= target);
        let (Some(base), Some(highest_base)) = (
            self.bases[..earlier_bases].last(),
            self.listing.bases().next(),
        ) else {
            return true;
        };

        let timeline = self.listing.timeline().id;
        let is_on_other_timeline =
            self.listing.timelines().at_revision(timeline, target) != timeline;

        self.concern_all
            || is_on_other_timeline
            || self.known.compaction_revision(base) > target
            || self.may_have_suspect(base, target)
            || self.may_have_suspect(highest_base, target)
    }

    /// Returns whether a snapshot up to `target` starts below a base, but was taken later. See `second_history`.
    fn may_have_suspect(&self, base: &Object, target: Revision) -> bool {
        let limit = base.last_revision().min(target);
        let count = self
            .latest_times
            .partition_point(|(first, _)| *first <= limit);

        self.latest_times[..count].last().is_some_and(|(_, time)| {
            time.duration_since(base.named_time()) > LEADER_CHANGE_TOLERANCE
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::names::Prefix;

    /// A full snapshot has no length. Its time may contradict its revision by hours.
    fn snapshot_name((last, length, hours_late): (u32, u32, u32)) -> String {
        let time = 1_700_000_000 + last * 100 + hours_late * 4000;
        match length {
            0 => format!("p/v2/Full-00000000-{last:08}-{time}"),
            _ => format!("p/v2/Incr-{:08}-{last:08}-{time}", last + 1 - length),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn only_doubtful_ranges_are_refused(
            snapshots in prop::collection::vec((5..25_u32, 0..4_u32, prop_oneof![9 => Just(0), 1 => 1..3_u32]), 1..14),
            damaged in prop::option::of(any::<prop::sample::Index>()),
        ) {
            let names: std::collections::BTreeSet<_> = snapshots.into_iter().map(snapshot_name).collect();
            let listed = names.iter().map(|name| (name.as_str(), Some(1)));
            let listing = Listing::read(&Prefix::parse("p").unwrap(), listed);
            let damaged = damaged.map(|index| index.get(listing.snapshots()).key.clone());
            let known = ReadSoFar::with_undecryptable(damaged);

            let mut planned = unbroken_ranges(&listing, &known);
            planned.retain(|range| has_route(&listing, &known.trusting_names(&listing), range.last));
            prop_assert_eq!(restorable_ranges(&listing, &known), planned);
        }
    }
}
