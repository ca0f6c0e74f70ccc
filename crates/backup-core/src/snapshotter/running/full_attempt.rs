//! The state of a full snapshot in progress. `full.rs` has its transitions.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use crate::listing::Object;
use crate::snapshotter::shared::{PendingRequest, Shared};
use crate::snapshotter::{Action, Answer};

/// A full snapshot in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct FullAttempt {
    pub(super) stage: Stage,
    pub(super) is_final: bool,
    pub(super) sequence: u64,
    pub(super) started_at: Timestamp,
    /// The highest revision that was known before this snapshot started.
    pub(super) highest_observed: Revision,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    /// etcd has not reported the revision for the name yet. The watch is on hold meanwhile.
    Naming,
    /// The snapshot is named, and no watch follows it yet.
    AwaitingWatch(Revision),
    /// The snapshot is named, and a watch has been started for the later revisions. If that watch ends, the snapshot does
    /// not start another.
    Watched(Revision),
}

impl FullAttempt {
    pub(super) fn named(&self) -> Option<Revision> {
        match self.stage {
            Stage::Naming => None,
            Stage::AwaitingWatch(named) | Stage::Watched(named) => Some(named),
        }
    }

    pub(super) fn holds_watch(&self) -> bool {
        matches!(self.stage, Stage::Naming)
    }

    /// Returns the revision after which a new watch starts, at most once.
    pub(super) fn claim_watch_start(&mut self) -> Option<Revision> {
        let Stage::AwaitingWatch(named) = self.stage else {
            return None;
        };
        self.stage = Stage::Watched(named);
        Some(named)
    }

    /// Answers the requests that preceded this snapshot. Only a final snapshot satisfies a request for one.
    pub(super) fn answer_requests(&self, object: &Object, shared: &mut Shared) {
        let is_served = |request: &PendingRequest| {
            request.wants_full()
                && request.precedes(self.sequence)
                && (self.is_final || !request.wants_final())
        };
        shared.answer(&Answer::Taken(Box::new(object.clone())), is_served);
    }

    /// Ends the hold on the watch, which otherwise ends when the snapshot is named.
    pub(super) fn release_watch(&self, shared: &mut Shared) {
        if self.holds_watch() {
            shared.emit(Action::ReleaseWatch);
        }
    }
}
