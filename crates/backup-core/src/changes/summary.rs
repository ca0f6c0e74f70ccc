//! The summary that follows a list of changes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Serialize;

use super::bursts::BURST_PAUSE;
use super::{Burst, Bursts, Note};
use crate::listing::Listing;
use crate::point::ranges;
use crate::restorable::ReadSoFar;
use crate::timeline::TimelineId;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    pub timeline: TimelineId,
    pub puts: u64,
    pub deletions: u64,
    /// The largest bursts, oldest first.
    pub bursts: Vec<AssessedBurst>,
    pub omitted_bursts: u64,
    pub notes: Vec<DescribedNote>,
    /// Whether no note is a fault.
    pub intact: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AssessedBurst {
    #[serde(flatten)]
    pub burst: Burst,
    /// Whether the revision before the burst is in a restorable range.
    pub in_restorable_range: bool,
    /// Whether the start of the period, or revisions without a delta, may hide the first deletions.
    pub may_start_earlier: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DescribedNote {
    #[serde(flatten)]
    pub detail: Note,
    pub message: String,
}

impl Summary {
    pub fn new(timeline: TimelineId) -> Self {
        Self {
            timeline,
            intact: true,
            ..Self::default()
        }
    }

    pub fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) {
        for detail in notes {
            self.intact &= !detail.is_fault();
            self.notes.push(DescribedNote {
                message: detail.to_string(),
                detail,
            });
        }
    }

    /// Assesses the bursts. The notes must have been added.
    pub fn add_bursts(
        &mut self,
        bursts: Bursts,
        listing: &Listing,
        known: &ReadSoFar,
        since: Option<Timestamp>,
    ) {
        let (bursts, omitted) = bursts.finish();
        self.omitted_bursts = omitted;
        let mut by_timeline = BTreeMap::new();
        for burst in bursts {
            let before = burst.restore_revision;
            let restorable = by_timeline
                .entry(burst.timeline)
                .or_insert_with(|| ranges(&listing.on(burst.timeline), known));
            let follows_gap = self.notes.iter().any(|it| {
                matches!(it.detail, Note::Collected { last, .. } | Note::Hole { last, .. } if last == before.get())
            });
            self.bursts.push(AssessedBurst {
                in_restorable_range: restorable
                    .iter()
                    .any(|it| (it.first..=it.last).contains(&before)),
                may_start_earlier: follows_gap
                    || since.is_some_and(|it| burst.started.duration_since(it) < BURST_PAUSE),
                burst,
            });
        }
    }
}
