//! The state of a flush. `flush.rs` has its transitions.

use druid_etcd_format::Revision;
use jiff::Timestamp;

#[derive(Clone, Copy, Debug)]
pub(super) enum Flush {
    Idle,
    QueryingRevision {
        start: FlushStart,
        /// The highest revision that was known before the query. Later events can be ahead of the response.
        highest_observed: Revision,
        /// The last delivered revision when the query began.
        delivered: Option<Revision>,
    },
    AwaitingWatch {
        start: FlushStart,
        goal: Revision,
        /// The last delivered revision when the wait began.
        delivered: Option<Revision>,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FlushStart {
    pub(super) at: Timestamp,
    pub(super) sequence: u64,
}

/// A revision that includes every write acknowledged before `at`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportedRevision {
    pub(super) revision: Revision,
    pub(super) at: Timestamp,
    /// Identifies the flush that has queried it.
    pub(super) sequence: u64,
}

impl Flush {
    pub(super) fn started_at_mut(&mut self) -> Option<&mut Timestamp> {
        match self {
            Self::Idle => None,
            Self::QueryingRevision { start, .. } | Self::AwaitingWatch { start, .. } => {
                Some(&mut start.at)
            }
        }
    }
}
