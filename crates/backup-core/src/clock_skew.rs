//! Detects snapshots that were dated by a wrong clock.
//!
//! A name has the time of its writer, and the store records its own time for each upload. A name that is later than the
//! upload proves that the clocks differ. A name that is earlier does not, because an upload can be slow, delayed or a copy.
//! It counts as skew only if it also contradicts the revision order, or if consecutive snapshots lag by the same duration.
//!
//! Either clock can be the wrong one. A date is corrected only if another writer agrees with the store, and the revision
//! order speaks for the store.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use super::names::{Kind, Name};
use super::timeline_id::TimelineId;

/// A smaller steady lag can be the duration of the uploads.
const MAX_STEADY_UPLOAD_TIME: SignedDuration = SignedDuration::from_mins(1);
const MAX_STEADY_FULL_UPLOAD_TIME: SignedDuration = SignedDuration::from_hours(1);

/// Names are truncated to seconds, and a delta that precedes a full snapshot is dated shortly before that snapshot.
pub(super) const NAME_PRECISION: SignedDuration = SignedDuration::from_secs(5);

pub(super) struct Upload<'a> {
    pub(super) timeline: TimelineId,
    pub(super) name: &'a Name,
    /// By the store's clock.
    pub(super) time: Timestamp,
}

impl Upload<'_> {
    fn lag(&self) -> SignedDuration {
        self.time.duration_since(self.name.created().time())
    }

    fn matches_store_clock(&self) -> bool {
        self.lag().abs() <= NAME_PRECISION
    }

    fn has_lag_of(&self, other: &Self) -> bool {
        self.matches_store_clock() == other.matches_store_clock()
            && (self.lag() - other.lag()).abs() <= NAME_PRECISION
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClockSkew {
    /// The upload times of the snapshots whose writer disagreed with the store.
    pub(super) uploads: BTreeMap<Name, Timestamp>,
    /// Those of them whose writer was wrong.
    misdated: BTreeSet<Name>,
    /// A lower bound for the present time of the store.
    pub(super) latest_upload: Option<Timestamp>,
}

impl ClockSkew {
    /// `uploads` must be ordered by timeline and revision.
    pub(super) fn detect(uploads: &[Upload<'_>]) -> Self {
        let times = || uploads.iter().map(|it| it.time);
        if uploads.len() > 1 && times().min() == times().max() {
            // The store has no clock, or was extracted from an archive without times.
            return Self::default();
        }
        let mut skew = Self {
            latest_upload: times().max(),
            ..Self::default()
        };
        let is_store_confirmed = uploads.iter().any(Upload::matches_store_clock);
        let (mut rest, mut last_matching): (_, Option<&Upload<'_>>) = (uploads, None);
        while let Some(first) = rest.first() {
            let is_leading = rest.len() == uploads.len();
            let run;
            (run, rest) = rest.split_at(rest.iter().take_while(|it| it.has_lag_of(first)).count());
            if first.matches_store_clock() {
                last_matching = run.last();
                continue;
            }
            let passed = |time| {
                last_matching
                    .filter(|it| it.name.created().time().duration_since(time) > NAME_PRECISION)
            };
            let is_ahead = first.lag().is_negative();
            let is_misdated = if is_ahead {
                is_store_confirmed
                    && passed(first.time).is_none_or(|it| it.timeline != first.timeline)
            } else {
                passed(first.name.created().time()).is_some()
            };
            let is_whole_history =
                is_leading && run.len() > 1 && rest.first().is_none_or(Upload::matches_store_clock);
            let is_steady =
                first.lag() > MAX_STEADY_UPLOAD_TIME && (is_whole_history || is_spread_out(run));
            if is_ahead || is_misdated || is_steady {
                skew.uploads
                    .extend(run.iter().map(|it| (it.name.clone(), it.time)));
            }
            if is_misdated {
                skew.misdated.extend(run.iter().map(|it| it.name.clone()));
            }
        }
        skew
    }

    /// Returns the time in a name, unless its writer's clock was wrong.
    pub(super) fn date(&self, name: &Name) -> Timestamp {
        let corrected = self
            .uploads
            .get(name)
            .filter(|_| self.misdated.contains(name));
        corrected.copied().unwrap_or(name.created().time())
    }
}

/// Returns whether snapshots with the same lag were uploaded over a period. Those of a copy or a backlog arrive at once.
fn is_spread_out(run: &[Upload<'_>]) -> bool {
    let times = || {
        run.iter()
            .filter(|it| it.name.kind() != Kind::Full || it.lag() > MAX_STEADY_FULL_UPLOAD_TIME)
            .map(|it| it.time)
    };
    let period = times().max().zip(times().min());
    period.is_some_and(|(last, first)| last.duration_since(first) > NAME_PRECISION * 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the dates of consecutive deltas, from their named and uploaded times.
    fn dates<const N: usize>(times: [(i64, i64); N]) -> [i64; N] {
        let names =
            times.map(|it| Name::parse(&format!("Incr-00000002-00000002-{}", it.0)).unwrap());
        let uploaded = times.map(|it| Timestamp::from_second(it.1).unwrap());
        let upload = |(name, time)| Upload {
            timeline: TimelineId::INITIAL,
            name,
            time,
        };
        let skew = ClockSkew::detect(&names.iter().zip(uploaded).map(upload).collect::<Vec<_>>());
        names.map(|it| skew.date(&it).as_second())
    }

    #[test]
    fn wrong_clock_of_one_writer_is_corrected() {
        assert_eq!(
            dates([(1000, 1001), (9020, 1020), (1040, 1040)]),
            [1000, 1020, 1040]
        );
        assert_eq!(
            dates([(1000, 1001), (720, 1020), (1040, 1040)]),
            [1000, 1020, 1040]
        );
        assert_eq!(
            dates([(1000, 1000), (990, 1020), (1010, 1040)]),
            [1000, 1020, 1040]
        );
    }

    #[test]
    fn copies_backlogs_and_a_wrong_clock_of_the_store_change_no_date() {
        for uploaded in [
            [5000, 5000, 5001],
            [1000, 5000, 5001],
            [1010, 1030, 1040],
            [100, 120, 140],
            [7, 7, 7],
            [1000, 720, 740],
            [1000, 1320, 1340],
        ] {
            let [a, b, c] = uploaded;
            assert_eq!(dates([(1000, a), (1020, b), (1040, c)]), [1000, 1020, 1040]);
        }
    }
}
