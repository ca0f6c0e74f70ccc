//! Why a target cannot be restored, and which revisions near it can.

use std::fmt;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use super::read_so_far::ReadSoFar;
use super::{Target, unbroken_ranges};
use crate::listing::Listing;
use crate::names::Key;
use crate::timeline::TimelineId;
use crate::timeline_id::list;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "cannot restore to {target}: {cause}; {nearest}{}",
    alternatives(*timeline, other_timelines)
)]
pub struct Unreachable {
    pub target: Target,
    pub cause: Cause,
    pub nearest: Nearest,
    /// The timeline that was searched.
    pub timeline: TimelineId,
    pub other_timelines: Vec<TimelineId>,
}

fn alternatives(searched: TimelineId, timelines: &[TimelineId]) -> String {
    match timelines {
        [] => String::new(),
        _ => format!(
            "; timeline {searched} was searched, and --timeline selects another ({})",
            list(timelines)
        ),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Cause {
    #[error("the time is in the future (it is now {now:.0})")]
    Future { now: Timestamp },
    #[error("the backups end before that revision")]
    TooLate,
    #[error("the target is before the oldest restorable revision")]
    TooEarly,
    #[error("the delta snapshots after revision {after} are missing")]
    Gap { after: Revision },
    #[error("a restore skipped that revision with a revision bump")]
    Bumped,
    #[error("{object}: {why}")]
    Damaged { object: Box<Key>, why: String },
}

/// The restorable revisions on both sides of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nearest {
    pub earlier: Option<Landmark>,
    pub later: Option<Landmark>,
}

/// A restorable revision that a refusal suggests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Landmark {
    pub revision: Revision,
    /// When the snapshot that ends at this revision was taken.
    pub time: Option<Timestamp>,
    /// Set if the revision alone would select another history.
    pub timeline: Option<TimelineId>,
}

impl Nearest {
    /// Returns the nearest revisions below `pivot` and from `pivot` on, in the selected timeline and in the timelines
    /// that a restore from `start_timeline` reaches. Without a pivot, returns the latest revision.
    pub(crate) fn around(
        listing: &Listing,
        start_timeline: TimelineId,
        known: &ReadSoFar,
        pivot: Option<Revision>,
    ) -> Self {
        let landmarks = Landmarks {
            listing,
            start_timeline,
            known,
        };
        let range_ends = landmarks.range_ends();

        let Some(pivot) = pivot else {
            return Self {
                earlier: range_ends.into_iter().max(),
                later: None,
            };
        };

        let earlier = range_ends
            .iter()
            .copied()
            .filter(|landmark| landmark.revision < pivot)
            .max();
        let later = range_ends
            .into_iter()
            .chain(landmarks.compaction_revisions())
            .filter(|landmark| landmark.revision >= pivot)
            .min_by_key(|landmark| landmark.revision);
        Self { earlier, later }
    }
}

/// Finds the candidates for [`Nearest`].
struct Landmarks<'a> {
    listing: &'a Listing,
    start_timeline: TimelineId,
    known: &'a ReadSoFar,
}

impl Landmarks<'_> {
    /// Returns both ends of each restorable range. An end on another timeline counts only if its revision alone selects
    /// that timeline. The check for a second history is omitted, because it plans a restore, which can be refused in turn.
    fn range_ends(&self) -> Vec<Landmark> {
        let selected = self.listing.timeline().id;

        let mut ends = Vec::new();
        for timeline in self.listing.timelines().populated() {
            for range in unbroken_ranges(&self.listing.on(timeline.id), self.known) {
                ends.push(self.landmark(timeline.id, range.first, Some(range.from)));
                ends.push(self.landmark(timeline.id, range.last, Some(range.until)));
            }
        }

        ends.retain(|end| end.timeline.is_none() || end.timeline == Some(selected));
        ends
    }

    /// Returns how far each full snapshot that was read can be rewound.
    fn compaction_revisions(&self) -> impl Iterator<Item = Landmark> {
        let selected = self.listing.timeline().id;

        self.known
            .usable(self.listing)
            .filter_map(|snapshot| self.known.compacted.get(&snapshot.key))
            .map(move |revision| self.landmark(selected, *revision, None))
    }

    fn landmark(
        &self,
        timeline: TimelineId,
        revision: Revision,
        time: Option<Timestamp>,
    ) -> Landmark {
        let default = self
            .listing
            .timelines()
            .at_revision(self.start_timeline, revision);

        Landmark {
            revision,
            time,
            timeline: (timeline != default).then_some(timeline),
        }
    }
}

impl fmt::Display for Nearest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.earlier, self.later) {
            (Some(earlier), Some(later)) => write!(
                f,
                "the nearest restorable revisions are {earlier} and {later}"
            ),
            (Some(only), None) | (None, Some(only)) => {
                write!(f, "the nearest restorable revision is {only}")
            }
            (None, None) => f.write_str("list the snapshots with `druid inspect`"),
        }
    }
}

impl fmt::Display for Landmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.revision)?;
        self.time.map_or(Ok(()), |time| write!(f, " ({time})"))?;
        self.timeline
            .map_or(Ok(()), |id| write!(f, " with --timeline {id}"))
    }
}
