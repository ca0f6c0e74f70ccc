//! Judges whether the backups prove that a revision was current at a time.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use super::read_so_far::ReadSoFar;
use crate::agreement::{first, last};
use crate::clock_skew::NAME_PRECISION;
use crate::listing::{Listing, Object};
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
        let is_delta = |it: &&Object| it.key.name.kind() != Kind::Full;
        let delta_with = |revision| {
            known
                .usable(listing)
                .filter(is_delta)
                .find(|it| (first(it)..=last(it)).contains(&revision))
        };
        let before = delta_with(found).or_else(|| listing.bases().find(|it| last(it) <= found))?;
        let after = delta_with(found.next());

        let precedes =
            |it: &Object, time: Timestamp| time.duration_since(listing.date(it)) > NAME_PRECISION;
        // A snapshot compaction gives an old revision a new date, so a full snapshot cannot contradict a delta.
        let mut earlier =
            all().filter(|it| last(it) < first(before) && (is_delta(it) || !is_delta(&before)));
        let steps_back = earlier.any(|it| precedes(before, listing.date(it)));
        let mut later = all().filter(is_delta).filter(|it| first(it) > found.next());
        let suspect = (after.into_iter().chain([before]))
            .find(|it| listing.skewed_upload_time(&it.key.name).is_some())
            .or(steps_back.then_some(before))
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
        if !is_delta(&before) && oldest.map(Timestamp::as_second) == Some(target.as_second()) {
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
