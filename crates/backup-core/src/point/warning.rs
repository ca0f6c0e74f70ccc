//! Judges whether the backups prove that a revision was current at a time.
//!
//! A warning never changes the revision. A query prints it, and a restore refuses a [`DoubtfulTime`]. Only the first warning that
//! applies is reported.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use super::Point;
use super::read_so_far::ReadSoFar;
use crate::clock_skew::NAME_PRECISION;
use crate::listing::{LEADER_CHANGE_TOLERANCE, Listing, Object};
use crate::names::Key;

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

/// The refusal of a time at which any of several revisions may have been the latest.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{warning}; the nearest candidates are revisions {earliest} to {latest}: instead of the time, specify one, as in --timeline {} --to-revision {}",
    found.timeline,
    found.revision
)]
pub struct DoubtfulTime {
    warning: TimeWarning,
    found: Point,
    earliest: Revision,
    latest: Revision,
}

impl DoubtfulTime {
    /// Returns `None` for a target after the last change, because an idle cluster must be restorable to any time.
    pub fn new(listing: &Listing, warning: &TimeWarning, found: Point) -> Option<Self> {
        let listing = listing.on(found.timeline);
        let ends = || listing.snapshots().iter().map(Object::last_revision);
        let restored = found.revision;
        let previous_end = ends().filter(|end| *end < restored).max();
        let next_end = ends().filter(|end| *end > restored).min();

        let (earliest, latest) = match warning {
            TimeWarning::Lag { .. } => return None,
            TimeWarning::Outage { .. } | TimeWarning::NoTimestamps { .. } => (None, next_end),
            TimeWarning::SameSecond => (previous_end.or(Some(Revision::FIRST)), None),
            TimeWarning::Clock { .. } => (previous_end, next_end),
        };
        Some(Self {
            warning: warning.clone(),
            found,
            earliest: earliest.unwrap_or(restored),
            latest: latest.unwrap_or(restored),
        })
    }
}

impl TimeWarning {
    /// Checks the revision that the search has found for `target` in the selected timeline.
    pub(crate) fn find(
        listing: &Listing,
        known: &ReadSoFar,
        target: Timestamp,
        restored: Revision,
    ) -> Option<Self> {
        let delta_with = |revision| {
            known
                .usable(listing)
                .find(|snapshot| snapshot.is_delta_with(revision))
        };
        let before = match delta_with(restored) {
            Some(delta) => delta,
            None => listing
                .bases()
                .find(|base| base.last_revision() <= restored)?,
        };
        let boundary = Boundary {
            listing,
            target,
            restored,
            before,
            after: delta_with(restored.next()),
        };

        if let Some(misdated) = boundary.misdated_snapshot() {
            let object = Box::new(misdated.key.clone());
            return Some(Self::Clock { object });
        }

        if boundary.is_full_snapshot_of_same_second() && !boundary.excludes_later_writes() {
            return Some(Self::SameSecond);
        }

        // The timestamp of the next revision proves that it was written after the target, unless it was received late.
        if let Some(after) = boundary.after {
            let at = known.cuts.get(&after.key)?.caught_up_at?;
            return Some(Self::Outage {
                next: restored.next(),
                at,
            });
        }

        if boundary
            .snapshots()
            .any(|snapshot| snapshot.last_revision() > restored)
        {
            if boundary.is_proven_idle(known) {
                return None;
            }
            return Some(Self::NoTimestamps { last: restored });
        }

        // A later full snapshot of the same revision proves no idle period: etcd-backup-restore may have compacted it.
        let end = boundary.earliest_date_among(boundary.snapshots())?;
        (end < target).then_some(Self::Lag { end, target })
    }
}

/// The snapshots on both sides of the point at which a restore to a time has ended.
struct Boundary<'a> {
    listing: &'a Listing,
    target: Timestamp,
    restored: Revision,
    /// The delta with the last restored revision, or else the nearest full snapshot at or below that revision.
    before: &'a Object,
    /// The delta with the first omitted revision.
    after: Option<&'a Object>,
}

impl<'a> Boundary<'a> {
    /// Returns a snapshot whose date contradicts the store's clock or the order of the revisions.
    fn misdated_snapshot(&self) -> Option<&'a Object> {
        if let Some(after) = self.after
            && self.contradicts_store_clock(after)
        {
            return Some(after);
        }

        if self.contradicts_store_clock(self.before)
            || self.date_steps_back()
            || self.has_later_duplicate()
        {
            return Some(self.before);
        }

        // The restore has omitted these deltas, so none of them should be dated before the target.
        self.snapshots()
            .filter(|snapshot| {
                snapshot.is_delta() && snapshot.first_revision() > self.restored.next()
            })
            .find(|delta| self.clearly_precedes(delta, self.target))
    }

    fn contradicts_store_clock(&self, snapshot: &Object) -> bool {
        self.listing
            .skewed_upload_time(&snapshot.key.name)
            .is_some()
    }

    /// Returns whether a snapshot of lower revisions has a later date than `before`. A snapshot compaction can give an old
    /// revision a new date, so a full snapshot cannot contradict a delta.
    fn date_steps_back(&self) -> bool {
        self.snapshots()
            .filter(|snapshot| snapshot.last_revision() < self.before.first_revision())
            .filter(|lower| lower.is_delta() || self.before.is_full())
            .any(|lower| self.clearly_precedes(self.before, self.listing.date(lower)))
    }

    /// Returns whether another writer stored the end of the delta `before` much later, and after the target. One of the two
    /// clocks was then wrong. At the start of a history, no earlier snapshot shows which.
    fn has_later_duplicate(&self) -> bool {
        if self.before.is_full() {
            return false;
        }

        let own_date = self.listing.date(self.before);
        self.snapshots()
            .filter(|snapshot| {
                snapshot.is_delta() && snapshot.last_revision() == self.before.last_revision()
            })
            .map(|duplicate| self.listing.date(duplicate))
            .any(|date| {
                date > self.target && date.duration_since(own_date) > LEADER_CHANGE_TOLERANCE
            })
    }

    /// Names are truncated to seconds, so a full snapshot of the target's second may have been taken after the target.
    fn is_full_snapshot_of_same_second(&self) -> bool {
        self.before.is_full()
            && self
                .earliest_date_among(self.listing.bases())
                .is_some_and(|date| date.as_second() == self.target.as_second())
    }

    /// Returns whether etcd still had the restored revision after the target. A snapshot compaction gives an old revision a new
    /// date too, but its result has no history.
    fn is_proven_idle(&self, known: &ReadSoFar) -> bool {
        self.listing.bases().any(|full| {
            known.actual_revisions.get(&full.key) == Some(&self.restored)
                && known.compaction_revision(full) < self.restored
                && self.listing.date(full) >= self.target
                && !self.contradicts_store_clock(full)
        })
    }

    /// Returns whether other evidence than its name shows that `before` has no write from after the target.
    fn excludes_later_writes(&self) -> bool {
        let first_revision = self
            .listing
            .timeline()
            .bumped_to()
            .unwrap_or(Revision::FIRST);
        let precedes_all_writes = self.restored == first_revision;

        // Most object stores truncate an upload time to seconds too.
        let is_uploaded_before =
            |upload: Timestamp| upload.subsec_nanosecond() != 0 && upload <= self.target;
        precedes_all_writes || self.listing.latest_upload().is_some_and(is_uploaded_before)
    }

    /// Returns the earliest date of those `snapshots` that end at the same revision as `before`.
    fn earliest_date_among(
        &self,
        snapshots: impl Iterator<Item = &'a Object>,
    ) -> Option<Timestamp> {
        snapshots
            .filter(|snapshot| snapshot.last_revision() == self.before.last_revision())
            .map(|snapshot| self.listing.date(snapshot))
            .min()
    }

    fn clearly_precedes(&self, snapshot: &Object, time: Timestamp) -> bool {
        time.duration_since(self.listing.date(snapshot)) > NAME_PRECISION
    }

    fn snapshots(&self) -> impl Iterator<Item = &'a Object> {
        self.listing.snapshots().iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Prefix;

    #[test]
    fn full_snapshot_of_the_same_second_is_proven_by_its_upload_or_its_revision() {
        let at = |millisecond| Timestamp::from_millisecond(millisecond).unwrap();
        for (revision, uploaded, is_doubtful) in [
            (7, 9_200, false),
            (7, 9_700, true),
            (7, 9_000, true),
            (1, 9_700, false),
        ] {
            let key = format!("v2/Full-00000000-{revision:08}-9");
            let listing = Listing::read(&Prefix::default(), [(key.as_str(), Some(1))])
                .with_upload_times(&[(key.as_str(), at(uploaded))].into());
            let found = Revision::new(revision).unwrap();

            let warning = TimeWarning::find(&listing, &ReadSoFar::default(), at(9_500), found);

            assert_eq!(
                warning == Some(TimeWarning::SameSecond),
                is_doubtful,
                "{revision} {uploaded}"
            );
        }
    }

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
