//! What a sidecar reports about its store for `kubectl druid status` and `backups`. The JSON field names are API.
//!
//! A catalog comes from the listing and from encryption headers, so it has no keys or values, and cannot show corruption inside a snapshot.
//! Unlike an [inventory](crate::inventory), it describes the store for one Etcd, and can summarize the deltas.

#[cfg(test)]
mod tests;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::inventory::{SnapshotKind, each_timeline};
use crate::listing::{Listing, Object};
use crate::point::Range;
use crate::restorable::{Loss, ReadSoFar, predict, restorable_ranges};
use crate::timeline::{Reason, SelectError, TimelineId};

/// How a catalog lists the deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Consecutive deltas share one entry.
    Summary,
    EachSnapshot,
}

impl Detail {
    /// The query parameter of `/snapshot/latest` that requests a catalog.
    pub const PARAMETER: &str = "catalog";

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Summary => "summary",
            Self::EachSnapshot => "all",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Summary, Self::EachSnapshot]
            .into_iter()
            .find(|detail| detail.as_str() == text)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Catalog {
    /// The timeline that the Etcd restores by default. `None` if the user must select a timeline.
    pub current_timeline: Option<TimelineId>,
    /// Why a restore of the latest revision would be refused.
    pub blocker: Option<String>,
    /// The timelines that have snapshots, oldest first.
    pub timelines: Vec<CatalogTimeline>,
    /// The names of the snapshots that a tag excludes from restores.
    pub excluded: Vec<String>,
    /// The number of snapshots that no key of the Etcd decrypts. The ranges omit them.
    #[serde(default)]
    pub undecryptable: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CatalogTimeline {
    pub id: TimelineId,
    pub reason: Option<Reason>,
    pub parent: Option<TimelineId>,
    pub fork_revision: Option<Revision>,
    /// The restorable ranges, oldest first.
    pub ranges: Vec<Range>,
    /// Ordered by last revision.
    pub snapshots: Vec<CatalogEntry>,
}

/// One snapshot, or consecutive deltas. The key and the time are then those of the last delta.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CatalogEntry {
    pub key: String,
    pub kind: SnapshotKind,
    pub count: usize,
    /// For a full snapshot, this equals `last`.
    pub first: Revision,
    pub last: Revision,
    pub taken_at: Timestamp,
    /// The stored bytes, if the store reports them.
    pub size: Option<u64>,
    /// Why a restore cannot read the snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defect: Option<String>,
}

impl Catalog {
    /// `current` is the timeline that a restore of the Etcd selects. `known` has the snapshots that no key decrypts.
    pub fn new(
        listing: &Listing,
        known: &ReadSoFar,
        current: Result<TimelineId, SelectError>,
        detail: Detail,
    ) -> Self {
        let blocker = match &current {
            Ok(timeline) => {
                let prediction = predict(&listing.on(*timeline), known, Loss::Refused);
                prediction.err().map(|refusal| refusal.to_string())
            }
            Err(ambiguity) => Some(ambiguity.to_string()),
        };

        Self {
            current_timeline: current.ok(),
            blocker,
            timelines: each_timeline(listing)
                .map(|selected| CatalogTimeline::new(&selected, known, detail))
                .collect(),
            excluded: listing.excluded().map(|name| name.to_string()).collect(),
            undecryptable: known.damaged.len(),
        }
    }

    /// Returns the newest restorable range of the current timeline.
    pub fn latest_range(&self) -> Option<Range> {
        let current = self.current_timeline?;
        let timeline = self
            .timelines
            .iter()
            .find(|timeline| timeline.id == current)?;
        timeline.ranges.last().copied()
    }
}

impl CatalogTimeline {
    /// Describes the selected timeline of the listing.
    fn new(listing: &Listing, known: &ReadSoFar, detail: Detail) -> Self {
        let mut snapshots: Vec<CatalogEntry> = Vec::new();
        for snapshot in listing.snapshots() {
            let entry = CatalogEntry::new(listing, snapshot, known);
            match snapshots.last_mut() {
                Some(run) if detail == Detail::Summary && run.is_continued_by(&entry) => {
                    run.extend(entry);
                }
                Some(_) | None => snapshots.push(entry),
            }
        }

        let timeline = listing.timeline();
        Self {
            id: timeline.id,
            reason: timeline.reason(),
            parent: timeline.parent(),
            fork_revision: timeline.fork_revision(),
            ranges: restorable_ranges(listing, known),
            snapshots,
        }
    }
}

impl CatalogEntry {
    fn new(listing: &Listing, snapshot: &Object, known: &ReadSoFar) -> Self {
        Self {
            key: snapshot.key.to_string(),
            kind: if snapshot.is_full() {
                SnapshotKind::Full
            } else {
                SnapshotKind::Delta
            },
            count: 1,
            first: snapshot.first_revision(),
            last: snapshot.last_revision(),
            taken_at: listing.date(snapshot),
            size: snapshot.bytes,
            defect: known.damage(snapshot),
        }
    }

    /// A summary must hide neither a gap nor a defect. Deltas overlap after a leader change.
    fn is_continued_by(&self, next: &Self) -> bool {
        self.is_readable_delta() && next.is_readable_delta() && next.first <= self.last.next()
    }

    fn is_readable_delta(&self) -> bool {
        self.kind == SnapshotKind::Delta && self.defect.is_none()
    }

    fn extend(&mut self, next: Self) {
        *self = Self {
            count: self.count + next.count,
            first: self.first.min(next.first),
            size: self
                .size
                .zip(next.size)
                .map(|(run, delta)| run.saturating_add(delta)),
            ..next
        };
    }
}
