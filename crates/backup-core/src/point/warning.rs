//! Judges whether the backups prove that a revision was current at a time.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use super::read_so_far::ReadSoFar;
use crate::agreement::{first, last};
use crate::clock_skew::NAME_PRECISION;
use crate::listing::{LEADER_CHANGE_TOLERANCE, Listing, Object};
use crate::names::{Key, Kind};

/// Why a restore to a time may have returned the data of another time.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TimeWarning {
    #[error(
        "the last change of this timeline was backed up at {end:.0}, {:#} before the target; any later writes are missing",
        jiff::SignedDuration::from_secs(target.duration_since(*end).as_secs().max(1))
    )]
    Lag { end: Timestamp, target: Timestamp },
    #[error(
        "backups were interrupted, and caught up at {at:.0}: revision {next} and later ones may have been written before \
         the target; select a revision with `druid history`"
    )]
    Outage { next: Revision, at: Timestamp },
    #[error(
        "the date of {object} contradicts other snapshots or the store's clock, so the restored revision may not match \
         the target; check the clocks, and select a revision with `druid history`"
    )]
    Clock { object: Box<Key> },
    #[error(
        "no intact delta snapshot follows revision {last}, so later revisions may have been written before the target; select a \
         revision instead"
    )]
    NoTimestamps { last: Revision },
    #[error(
        "the full snapshot was taken in the same second as the target, and may contain later writes"
    )]
    SameSecond,
}

impl TimeWarning {
    /// Checks the revision that the search has found for `target` in the selected timeline.
    pub(crate) fn find(
        listing: &Listing,
        known: &ReadSoFar,
        target: Timestamp,
        found: Revision,
    ) -> Option<Self> {
        let all = || listing.snapshots().iter();
        let delta_with = |revision| {
            known
                .usable(listing)
                .filter(|it| is_delta(it))
                .find(|it| (first(it)..=last(it)).contains(&revision))
        };
        let before = delta_with(found).or_else(|| listing.bases().find(|it| last(it) <= found))?;
        let after = delta_with(found.next());

        let precedes =
            |it: &Object, time: Timestamp| time.duration_since(listing.date(it)) > NAME_PRECISION;
        // A snapshot compaction gives an old revision a new date, so a full snapshot cannot contradict a delta.
        let mut earlier =
            all().filter(|it| last(it) < first(before) && (is_delta(it) || !is_delta(before)));
        let steps_back = earlier.any(|it| precedes(before, listing.date(it)));
        let mut later = all()
            .filter(|it| is_delta(it))
            .filter(|it| first(it) > found.next());
        let suspect = (after.into_iter().chain([before]))
            .find(|it| listing.skewed_upload_time(&it.key.name).is_some())
            .or((steps_back || has_later_twin(listing, before, target)).then_some(before))
            .or_else(|| later.find(|it| precedes(it, target)));
        if let Some(suspect) = suspect {
            let object = Box::new(suspect.key.clone());
            return Some(Self::Clock { object });
        }

        let oldest = listing
            .bases()
            .filter(|it| last(it) == last(before))
            .map(|it| listing.date(it))
            .min();
        if !is_delta(before) && oldest.map(Timestamp::as_second) == Some(target.as_second()) {
            return Some(Self::SameSecond);
        }
        if let Some(after) = after {
            let at = known.cuts.get(&after.key)?.caught_up_at?;
            return Some(Self::Outage {
                next: found.next(),
                at,
            });
        }
        if all().any(|it| last(it) > found) {
            return Some(Self::NoTimestamps { last: found });
        }
        // A later full snapshot of the same revision proves no idle period either: a compaction may have written it.
        let end = all()
            .filter(|it| last(it) == last(before))
            .map(|it| listing.date(it))
            .min()?;
        (end < target).then_some(Self::Lag { end, target })
    }
}

fn is_delta(object: &Object) -> bool {
    object.key.name.kind() != Kind::Full
}

/// Returns whether another writer stored the end of a delta much later, and after the target. One of the two clocks was then
/// wrong. At the start of a history, no earlier snapshot shows which.
fn has_later_twin(listing: &Listing, snapshot: &Object, target: Timestamp) -> bool {
    let is_later_twin = |twin: &Object| {
        let date = listing.date(twin);
        is_delta(twin)
            && last(twin) == last(snapshot)
            && date > target
            && date.duration_since(listing.date(snapshot)) > LEADER_CHANGE_TOLERANCE
    };
    is_delta(snapshot) && listing.snapshots().iter().any(is_later_twin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Prefix;

    #[test]
    fn two_deltas_that_disagree_about_the_date_of_a_revision_cause_a_warning() {
        for (first_date, is_suspect) in [(1000, true), (8990, false)] {
            let keys = [
                format!("v2/Incr-00000007-00000007-{first_date}"),
                "v2/Incr-00000007-00000007-9000".to_owned(),
                "v2/Full-00000000-00000007-9001".to_owned(),
                "v2/Incr-00000008-00000009-9002".to_owned(),
            ];
            let listed = keys.iter().map(|key| (key.as_str(), Some(1)));
            let listing = Listing::read(&Prefix::default(), listed);
            let target = Timestamp::from_second(8995).unwrap();
            let found = Revision::new(7).unwrap();

            let warning = TimeWarning::find(&listing, &ReadSoFar::default(), target, found);

            assert_eq!(
                matches!(warning, Some(TimeWarning::Clock { .. })),
                is_suspect
            );
        }
    }
}
