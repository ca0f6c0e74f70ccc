//! Why a target cannot be restored, and which revisions near it can.

use std::fmt;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use super::read_so_far::ReadSoFar;
use super::{Target, ranges};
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
    /// that a restore from `origin` reaches. Without a pivot, returns the latest revision.
    pub(crate) fn around(
        listing: &Listing,
        origin: TimelineId,
        known: &ReadSoFar,
        pivot: Option<Revision>,
    ) -> Self {
        let (timelines, selected) = (listing.timelines(), listing.timeline().id);
        let landmark = |id, revision, time| Landmark {
            revision,
            time,
            timeline: (timelines.at_revision(origin, revision) != id).then_some(id),
        };
        let mut all = Vec::new();
        for id in timelines.populated().map(|it| it.id) {
            let ranges = ranges(&listing.on(id), known).into_iter();
            let ends = ranges.flat_map(|it| [(it.first, it.from), (it.last, it.until)]);
            let ends = ends.map(|(revision, time)| landmark(id, revision, Some(time)));
            all.extend(ends.filter(|it| id == selected || it.timeline.is_none()));
        }
        let is_earlier = |it: &Landmark| pivot.is_none_or(|pivot| it.revision < pivot);
        let earlier = all.iter().copied().filter(is_earlier).max();
        let marks = known
            .usable(listing)
            .filter_map(|it| known.compacted.get(&it.key));
        all.extend(marks.map(|it| landmark(selected, *it, None)));
        let later = all
            .into_iter()
            .filter(|it| !is_earlier(it))
            .min_by_key(|it| it.revision);
        Self { earlier, later }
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
