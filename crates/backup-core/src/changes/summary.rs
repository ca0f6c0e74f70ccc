//! The summary that follows a list of changes.

use std::collections::BTreeMap;

use serde::Serialize;

use super::bursts::BURST_PAUSE;
use super::{BackupEnd, Burst, Bursts, Entry, LateChanges, Note, Operation, Period};
use crate::listing::Listing;
use crate::restorable::{ReadSoFar, restorable_ranges};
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
    /// In JSON, each change has its own mark.
    #[serde(skip)]
    pub late: LateChanges,
    /// `None` if every snapshot of the timeline is corrupt.
    pub end: Option<BackupEnd>,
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

    pub fn count(&mut self, entry: &Entry) {
        self.late.push(entry);
        match entry.operation {
            Operation::Put => self.puts += 1,
            Operation::Delete => self.deletions += 1,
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
        period: Period,
    ) {
        let (bursts, omitted) = bursts.finish();
        self.omitted_bursts = omitted;
        let mut by_timeline = BTreeMap::new();
        for burst in bursts {
            let before = burst.restore_revision;
            let restorable = by_timeline
                .entry(burst.timeline)
                .or_insert_with(|| restorable_ranges(&listing.on(burst.timeline), known));
            let follows_gap = self.notes.iter().any(|it| {
                matches!(it.detail, Note::Collected { last, .. } | Note::Hole { last, .. } if last == before.get())
            });
            self.bursts.push(AssessedBurst {
                in_restorable_range: restorable
                    .iter()
                    .any(|it| (it.first..=it.last).contains(&before)),
                may_start_earlier: follows_gap || may_precede_period(&burst, period),
                burst,
            });
        }
    }
}

fn may_precede_period(burst: &Burst, period: Period) -> bool {
    let is_near_since = period
        .since
        .is_some_and(|since| burst.started.duration_since(since) < BURST_PAUSE);
    let is_at_first_revision = period
        .from_revision
        .is_some_and(|from| burst.restore_revision <= from);
    let has_older_mark = burst
        .deletion_start
        .as_ref()
        .is_some_and(|start| start.may_be_earlier);

    is_near_since || is_at_first_revision || has_older_mark
}
