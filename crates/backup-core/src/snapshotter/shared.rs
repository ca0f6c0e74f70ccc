//! State shared by all phases of the snapshotter.

use jiff::Timestamp;

use super::super::listing::Object;
use super::failing::{FailingOps, Moment, Op};
use super::{Action, Answer, Config, Denial, RequestedSnapshot};

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) failing: FailingOps,
    pub(super) requests: Vec<PendingRequest>,
    /// `None` until a shutdown is requested.
    pub(super) shutdown: Option<Shutdown>,
    pub(super) role: Role,
    /// A full snapshot failed and none has succeeded since.
    pub(super) full_failed: bool,
    /// An event counter that orders requests relative to the operations that can satisfy them.
    pub(super) sequence: u64,
    pub(super) actions: Vec<Action>,
    /// A divergence was detected, and no full snapshot has succeeded since.
    pub(super) diverged_since_last_full: bool,
    /// Used to detect a backward clock jump.
    pub(super) last_event_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Shutdown {
    pub(super) deadline: Timestamp,
    /// When the shutdown stops waiting for the watch. This leaves half of its time for the last upload.
    pub(super) catch_up_deadline: Timestamp,
    /// [`Shared::sequence`] of the request. An earlier flush may lack the last writes.
    pub(super) sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Follower,
    Unknown,
    Leader,
}

/// A snapshot request that has not been answered yet.
#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    pub(super) id: u64,
    pub(super) wanted: RequestedSnapshot,
    pub(super) deadline: Timestamp,
    pub(super) sequence: u64,
    /// The ID of the delta whose upload completes this request.
    pub(super) delta: Option<u64>,
}

impl PendingRequest {
    pub(super) fn wants_delta(&self) -> bool {
        self.wanted == RequestedSnapshot::Delta
    }

    pub(super) fn wants_full(&self) -> bool {
        matches!(self.wanted, RequestedSnapshot::Full { .. })
    }

    pub(super) fn wants_final(&self) -> bool {
        self.wanted == RequestedSnapshot::Full { is_final: true }
    }

    pub(super) fn awaits_flush(&self) -> bool {
        self.wants_delta() && self.delta.is_none()
    }

    /// Returns whether the request had arrived when the operation with this sequence number started.
    pub(super) fn precedes(&self, operation: u64) -> bool {
        self.sequence <= operation
    }
}

impl Shared {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            failing: FailingOps::default(),
            requests: Vec::new(),
            shutdown: None,
            role: Role::Follower,
            full_failed: false,
            sequence: 0,
            actions: Vec::new(),
            diverged_since_last_full: false,
            last_event_at: None,
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Returns whether deltas are periodic, or are enabled for a pending request.
    pub(super) fn takes_deltas(&self) -> bool {
        self.config.delta_period.is_some()
    }

    pub(super) fn emit(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(super) fn record_failure(&mut self, op: Op, why: String, moment: Moment) {
        let backoff = self.config.backoff;
        self.failing.record_failure(op, why, moment, &backoff);
    }

    /// Skips the backoff of the operations that a request depends on. This happens once per request, so a pending
    /// request cannot cause a tight retry loop.
    pub(super) fn retry_now(&mut self, wanted: RequestedSnapshot, now: Timestamp) {
        let dependencies: &[Op] = match wanted {
            RequestedSnapshot::Full { .. } => &[Op::Survey, Op::Full],
            RequestedSnapshot::Delta => &[Op::Survey, Op::Watch, Op::Revision, Op::Upload],
        };
        for op in dependencies {
            self.failing.skip_backoff(*op, now);
        }
    }

    /// Answers and removes the requests that match `selects`.
    pub(super) fn answer(&mut self, answer: &Answer, selects: impl Fn(&PendingRequest) -> bool) {
        let (answered, rest) = std::mem::take(&mut self.requests)
            .into_iter()
            .partition(selects);
        self.requests = rest;
        let answered: Vec<PendingRequest> = answered;
        for request in answered {
            self.emit(Action::Answer {
                id: request.id,
                answer: answer.clone(),
            });
        }
    }

    pub(super) fn refuse_all(&mut self, denial: Denial) {
        self.answer(&Answer::Refused(denial), |_| true);
    }
}

/// Returns the timestamp in an object's name.
pub(super) fn created_at(object: &Object) -> Timestamp {
    object.key.name.created().time()
}
