//! The revision ranges that a timeline can restore.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::read_so_far::ReadSoFar;
use crate::listing::{Listing, Object};
use crate::names::Kind;

/// Consecutive restorable revisions. The JSON field names are API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub first: Revision,
    /// Inclusive.
    pub last: Revision,
    /// When the first snapshot of the range was taken.
    pub from: Timestamp,
    /// When the last snapshot of the range was taken.
    pub until: Timestamp,
}

impl Range {
    fn extend(&mut self, object: &Object, known: &ReadSoFar) {
        let last = known.last_revision(object);
        if last >= self.last {
            self.last = last;
            self.until = self.until.max(object.named_time());
        }
    }
}

/// Returns the restorable ranges of the selected timeline in ascending order. Unread objects are judged by their names.
/// A full snapshot can also restore earlier revisions that etcd had not yet compacted; the ranges omit those.
pub fn ranges(listing: &Listing, known: &ReadSoFar) -> Vec<Range> {
    // Deltas sort first, so that a full snapshot starts no new range at a revision that a delta reaches.
    let mut snapshots: Vec<&Object> = known.usable(listing).collect();
    snapshots.sort_by_key(|snapshot| (first_restorable(snapshot, known), snapshot.is_full()));

    // The visited snapshot with the highest revision. A delta that starts below a full snapshot may extend beyond it.
    let Some(mut furthest) = snapshots.first().copied() else {
        return Vec::new();
    };

    let mut ranges: Vec<Range> = Vec::new();
    for snapshot in snapshots {
        if known.last_revision(snapshot) >= known.last_revision(furthest) {
            furthest = snapshot;
        }

        // Only a full snapshot can start a range.
        let first = first_restorable(snapshot, known);
        if snapshot.is_full() && ranges.last().is_none_or(|range| range.last < first) {
            ranges.push(Range {
                first,
                last: first,
                from: snapshot.named_time(),
                until: snapshot.named_time(),
            });
        }

        if let Some(range) = ranges.last_mut()
            && first <= range.last.next()
        {
            range.extend(furthest, known);
        }
    }
    ranges
}

/// A full snapshot that contains more than its name indicates may be compacted beyond the revision in its name.
fn first_restorable(snapshot: &Object, known: &ReadSoFar) -> Revision {
    match snapshot.key.name.kind() {
        Kind::Full => snapshot
            .last_revision()
            .max(known.compaction_revision(snapshot)),
        Kind::Delta { start } => start,
    }
}
