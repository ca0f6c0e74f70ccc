//! Selects the events that a history lists.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::Serialize;

use super::Escaped;
use crate::delta::{Change, Event};
use crate::timeline::TimelineId;

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    pub timeline: TimelineId,
    pub revision: Revision,
    /// When the sidecar received the first event of the revision. A full snapshot records no times.
    pub time: Option<Timestamp>,
    /// Whether the change may be much older than `time`.
    #[serde(rename = "late")]
    pub is_late: bool,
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

/// The bounds of a history. Timestamps can step back, so times also stand for a range of revisions: it starts with the
/// first revision at or after `since` and, like a restore, ends before the first revision after `until`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Period {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Exclusive, because the state at a revision includes its changes.
    pub from_revision: Option<Revision>,
    pub to_revision: Option<Revision>,
}

/// Returns whether a period starts after its end or in the future.
pub fn is_empty_period(since: Timestamp, until: Option<Timestamp>, now: Timestamp) -> bool {
    since > now || until.is_some_and(|until| since > until)
}

impl Period {
    pub fn includes(&self, revision: Revision) -> bool {
        self.from_revision.is_none_or(|from| from < revision)
            && self.to_revision.is_none_or(|to| revision <= to)
    }
}

/// Selects the events of a period.
#[derive(Clone, Debug)]
pub struct Filter {
    period: Period,
    /// The latest revision and its first timestamp. etcd-backup-restore stamps each event of a transaction separately.
    latest: Option<(Revision, Timestamp)>,
    has_started: bool,
    has_ended: bool,
}

impl Filter {
    pub fn new(period: Period) -> Self {
        Self {
            period,
            latest: None,
            has_started: false,
            has_ended: false,
        }
    }

    /// Returns whether the time at the end of the period was passed.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns the entry for an event of the period. Must be called for every event of a slice, in order.
    pub fn apply(&mut self, timeline: TimelineId, event: &Event<'_>) -> Option<Entry> {
        self.latest
            .take_if(|(revision, _)| *revision != event.revision);
        let (revision, time) = *self.latest.get_or_insert((event.revision, event.time));

        self.has_started |= self.period.since.is_none_or(|since| since <= time);
        self.has_ended |= self.period.until.is_some_and(|until| time > until);
        let is_in_period = self.has_started && !self.has_ended && self.period.includes(revision);

        // A revision bump writes the empty key.
        if !is_in_period || event.key.is_empty() {
            return None;
        }
        Some(Entry {
            timeline,
            revision,
            time: Some(time),
            is_late: event.is_late,
            operation: match event.change {
                Change::Put { .. } => Operation::Put,
                Change::Delete => Operation::Delete,
            },
            key: Escaped(event.key.to_vec()),
        })
    }
}
