//! Divides the events of one delta at a time, never inside a transaction.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use crate::delta::Event;

/// Where a time divides one delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    time: Timestamp,
    /// The last revision before the cut.
    pub(super) last_included: Option<Revision>,
    /// Whether a revision after `time` was seen. All further events are omitted, even if their timestamps step back.
    is_found: bool,
    /// The timestamp of the first event after the cut, if that event was received late.
    pub(super) caught_up_at: Option<Timestamp>,
}

impl Cut {
    pub fn at(time: Timestamp) -> Self {
        Self {
            time,
            last_included: None,
            is_found: false,
            caught_up_at: None,
        }
    }

    /// Adds the next event. Only the first event of a transaction counts, because etcd-backup-restore reads the clock
    /// for each event.
    pub fn push(&mut self, event: &Event<'_>) {
        if self.is_found || self.last_included == Some(event.revision) {
            return;
        }

        if event.time > self.time {
            self.is_found = true;
            self.caught_up_at = event.is_late.then_some(event.time);
        } else {
            self.last_included = Some(event.revision);
        }
    }
}
