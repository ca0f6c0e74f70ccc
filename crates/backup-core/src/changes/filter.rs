//! Selects the events that a history lists.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::Serialize;

use super::{Escaped, Slice};
use crate::delta::{Change, Event};
use crate::timeline::TimelineId;

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    pub timeline: TimelineId,
    pub revision: Revision,
    /// When the sidecar received the first event of the revision.
    pub time: Timestamp,
    #[serde(rename = "type")]
    pub operation: Operation,
    pub key: Escaped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    Put,
    Delete,
}

/// A key prefix and a period. Timestamps can step back, so the period is a range of revisions: it starts with the first
/// revision at or after `since` and, like a restore, ends before the first revision after `until`.
#[derive(Clone, Debug)]
pub struct Filter {
    prefix: Vec<u8>,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    /// The latest revision and its first timestamp. etcd-backup-restore stamps each event of a transaction separately.
    latest: Option<(Revision, Timestamp)>,
    has_ended: bool,
}

impl Filter {
    pub fn new(prefix: Vec<u8>, since: Option<Timestamp>, until: Option<Timestamp>) -> Self {
        Self {
            prefix,
            since,
            until,
            latest: None,
            has_ended: false,
        }
    }

    /// Returns whether the end of the period was passed.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns the entry for an event that matches. Must be called for every event, in order.
    pub fn apply(&mut self, slice: &Slice, event: &Event<'_>) -> Option<Entry> {
        if !slice.revisions.contains(&event.revision) {
            return None;
        }
        self.latest.take_if(|it| it.0 != event.revision);
        let (revision, time) = *self.latest.get_or_insert((event.revision, event.time));
        self.since.take_if(|since| *since <= time);
        self.has_ended |= self.until.is_some_and(|until| time > until);
        // A revision bump writes the empty key.
        let is_wanted = !event.key.is_empty() && event.key.starts_with(&self.prefix);
        (is_wanted && self.since.is_none() && !self.has_ended).then(|| Entry {
            timeline: slice.timeline,
            revision,
            time,
            operation: match event.change {
                Change::Put { .. } => Operation::Put,
                Change::Delete => Operation::Delete,
            },
            key: Escaped(event.key.to_vec()),
        })
    }
}
