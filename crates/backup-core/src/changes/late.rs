//! Summarizes which of the listed changes were written before their listed time.

use std::ops::RangeInclusive;

use druid_etcd_format::Revision;

use super::Entry;

/// The latest ranges matter most, because a search for a mistake starts at the end. Each entry has its own mark.
const MAX_NAMED_RANGES: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LateChanges {
    ranges: Vec<RangeInclusive<Revision>>,
    has_earlier_ranges: bool,
    is_previous_late: bool,
}

impl LateChanges {
    /// Must be called for every listed change, in order.
    pub(super) fn push(&mut self, entry: &Entry) {
        let continues_range = std::mem::replace(&mut self.is_previous_late, entry.is_late);
        if !entry.is_late {
            return;
        }

        match self.ranges.last_mut() {
            Some(range) if continues_range => *range = *range.start()..=entry.revision,
            Some(_) | None => self.ranges.push(entry.revision..=entry.revision),
        }
        if self.ranges.len() > MAX_NAMED_RANGES {
            self.ranges.remove(0);
            self.has_earlier_ranges = true;
        }
    }

    /// Returns `None` if no listed change is late.
    pub fn note(&self) -> Option<String> {
        let noun = match self.ranges.as_slice() {
            [] => return None,
            [only] if only.start() == only.end() => "revision",
            _ => "revisions",
        };
        let ranges: Vec<_> = self.ranges.iter().map(describe_range).collect();
        let ranges = ranges.join(", ");
        let earlier = if self.has_earlier_ranges {
            " and some earlier ones"
        } else {
            ""
        };

        Some(format!(
            "the backup received {noun} {ranges}{earlier} late, so these changes are older than their listed time"
        ))
    }
}

fn describe_range(range: &RangeInclusive<Revision>) -> String {
    if range.start() == range.end() {
        return range.start().to_string();
    }
    format!("{} to {}", range.start(), range.end())
}
