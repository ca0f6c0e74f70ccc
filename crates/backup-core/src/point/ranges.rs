//! The revision ranges that a timeline can restore.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::Serialize;

use super::read_so_far::ReadSoFar;
use crate::listing::{Listing, Object};
use crate::names::Kind;

/// Consecutive restorable revisions. The JSON field names are API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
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
        let last = known.last(object);
        if last >= self.last {
            self.last = last;
            self.until = self.until.max(object.key.name.created().time());
        }
    }
}

/// Returns the restorable ranges of the selected timeline in ascending order. Unread objects are judged by their names.
/// A full snapshot can also restore earlier revisions that etcd had not yet compacted; the ranges omit those.
pub fn ranges(listing: &Listing, known: &ReadSoFar) -> Vec<Range> {
    let first = |it: &Object| match it.key.name.kind() {
        Kind::Full => it.key.name.last().max(known.compaction(it)),
        Kind::Delta { start } => start,
    };
    let mut objects: Vec<&Object> = known.usable(listing).collect();
    objects.sort_by_key(|it| (first(it), it.key.name.kind() == Kind::Full));
    let mut ranges: Vec<Range> = Vec::new();
    // A delta that starts below a full snapshot may extend beyond it.
    let mut furthest: Option<&Object> = None;
    for object in objects {
        let (first, from) = (first(object), object.key.name.created().time());
        if object.key.name.kind() == Kind::Full && ranges.last().is_none_or(|it| it.last < first) {
            ranges.push(Range {
                first,
                last: first,
                from,
                until: from,
            });
        }
        furthest = furthest
            .filter(|it| known.last(it) > known.last(object))
            .or(Some(object));
        if let Some((range, furthest)) = ranges.last_mut().zip(furthest)
            && first <= range.last.next()
        {
            range.extend(furthest, known);
        }
    }
    ranges
}
