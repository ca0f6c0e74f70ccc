//! Describes the timelines of a store and their restorable ranges.

use std::fmt;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::Serialize;

use super::{Restore, restore};
use crate::listing::Listing;
use crate::point::Range;
use crate::restorable::{ReadSoFar, restorable_ranges};
use crate::timeline::{Reason, Timeline, TimelineId, Timelines};

/// The optional fields come from the timeline's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimelineSummary {
    pub id: TimelineId,
    pub state: TimelineState,
    pub parent: Option<TimelineId>,
    pub fork_revision: Option<Revision>,
    pub reason: Option<Reason>,
    pub created: Option<Timestamp>,
    pub writer: Option<String>,
    pub cluster: Option<String>,
    pub ranges: Vec<Range>,
    /// The outcome of a restore that selects this timeline.
    pub restore: Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TimelineState {
    /// A restore selects this timeline by default.
    Current,
    /// One of several timelines that clusters still write to.
    Active,
    Abandoned,
}

impl fmt::Display for TimelineState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Current => "current",
            Self::Active => "active",
            Self::Abandoned => "abandoned",
        })
    }
}

impl TimelineSummary {
    /// Describes the selected timeline of a listing, which may omit some of the store's `active` timelines.
    pub(super) fn of(listing: &Listing, active: &[&Timeline], known: &ReadSoFar) -> Self {
        let timeline = listing.timeline();
        Self {
            id: timeline.id,
            state: match (active.iter().any(|it| it.id == timeline.id), active.len()) {
                (true, 1) => TimelineState::Current,
                (true, _) => TimelineState::Active,
                (false, _) => TimelineState::Abandoned,
            },
            parent: timeline.parent(),
            fork_revision: timeline.fork_revision(),
            reason: timeline.reason(),
            created: timeline.created(),
            writer: timeline.writer().map(str::to_owned),
            cluster: timeline.cluster().map(str::to_owned),
            ranges: restorable_ranges(listing, known),
            restore: restore(listing, known),
        }
    }
}

pub(super) fn warnings(timelines: &Timelines) -> Vec<String> {
    let mut warnings = Vec::new();
    let current = timelines.current().id;
    for timeline in timelines.all() {
        let id = timeline.id;
        if timeline.has_unreadable_record() {
            let defect = if timeline.is_recorded {
                "corrupt or archived"
            } else {
                "missing"
            };
            warnings.push(format!(
                "the record of timeline {id} is {defect}: its parent and its writer are unknown"
            ));
        }
        if id > current && timeline.extent.is_none() && !timelines.is_failed_restore(timeline) {
            warnings.push(format!(
                "timeline {id} has no snapshots: a restore or a copy has not finished"
            ));
        }
    }
    if let Some(other) = timelines.highest_shared().filter(|it| it.id != current) {
        warnings.push(format!(
            "etcd-backup-restore would restore timeline {}, not timeline {current}",
            other.id
        ));
    }
    warnings
}
