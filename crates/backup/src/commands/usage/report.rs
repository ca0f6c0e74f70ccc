//! The result of `druid usage`, which is also its JSON output.

use druid_backup_core::timeline::TimelineId;
use druid_backup_core::usage::{Breakdown, FileUsage, Moment, Note, Period, Reclaimable};
use serde::Serialize;

use super::scan::Scanned;

#[derive(Serialize)]
pub(super) struct Report {
    /// `None` for a single file.
    pub(super) timeline: Option<TimelineId>,
    pub(super) snapshot: MeasuredSnapshot,
    pub(super) period: Period,
    #[serde(flatten)]
    pub(super) breakdown: Breakdown,
    pub(super) reclaimable_bytes: Reclaimable,
    pub(super) notes: Vec<DescribedNote>,
}

#[derive(Serialize)]
pub(super) struct MeasuredSnapshot {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) moment: Moment,
    /// Whether the sizes are those of a rebuilt database instead of a member's.
    pub(super) rebuilt: bool,
    #[serde(flatten)]
    pub(super) file: FileUsage,
}

#[derive(Serialize)]
pub(super) struct DescribedNote {
    #[serde(flatten)]
    pub(super) detail: Note,
    pub(super) message: String,
}

impl Report {
    pub(super) fn new(scanned: Scanned, breakdown: Breakdown) -> Self {
        let file = FileUsage::new(&scanned.end_chain.base, &breakdown.total.snapshot);
        let describe = |detail: Note| DescribedNote {
            message: detail.to_string(),
            detail,
        };

        Self {
            timeline: Some(scanned.end_chain.point.timeline),
            snapshot: MeasuredSnapshot {
                name: scanned.end_chain.chain.base.key.name.to_string(),
                moment: scanned.snapshot,
                rebuilt: scanned.notes.contains(&Note::Rebuilt),
                file,
            },
            period: Period {
                start: scanned.start,
                end: scanned.end,
                complete: scanned.boundaries.missing.is_empty(),
            },
            reclaimable_bytes: Reclaimable::new(&file, &breakdown.total),
            breakdown,
            notes: scanned.notes.into_iter().map(describe).collect(),
        }
    }

    /// Removes the synthetic name, time and timeline under which a single file is listed.
    pub(super) fn for_file(mut self, name: &str) -> Self {
        name.clone_into(&mut self.snapshot.name);
        self.timeline = None;
        self.snapshot.moment.time = None;
        self.period.start.time = None;
        self.period.end.time = None;
        self
    }
}
