//! What all phases of the snapshotter have in common.

use jiff::Timestamp;

use super::super::listing::Object;
use super::failing::{FailingOps, Moment, Op};
use super::{Action, Answer, Config, Denial, RequestedSnapshot};

/// What does not depend on the phase.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) failing: FailingOps,
    pub(super) waiting: Vec<Waiting>,
    /// When it has to be over.
    pub(super) stopping: Option<Timestamp>,
    pub(super) stop_sequence: u64,
    pub(super) role: Role,
    /// A full snapshot failed and none has succeeded since.
    pub(super) full_failed: bool,
    /// Counts events: what has a lower number came before.
    pub(super) sequence: u64,
    pub(super) actions: Vec<Action>,
    /// The store has another history than etcd, and no full snapshot was taken since.
    pub(super) foreign: bool,
    pub(super) finished: bool,
    pub(super) last: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Follower,
    Unknown,
    Leader,
}

/// A request without an answer.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) id: u64,
    pub(super) wanted: RequestedSnapshot,
    pub(super) by: Timestamp,
    pub(super) sequence: u64,
    /// The delta whose upload answers it.
    pub(super) delta: Option<u64>,
}

impl Shared {
    pub(super) fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(super) fn fail(&mut self, op: Op, why: String, moment: Moment) {
        let backoff = self.config.backoff;
        self.failing.note(op, why, moment, &backoff);
    }

    /// Somebody waits: what failed before, and is on the way to this, is tried now. It is once for
    /// each request, so whoever asks does not make it hot.
    pub(super) fn retry_now(&mut self, wanted: RequestedSnapshot, now: Timestamp) {
        let on_the_way: &[Op] = match wanted {
            RequestedSnapshot::Full { .. } => &[Op::Survey, Op::Full],
            RequestedSnapshot::Delta => &[Op::Survey, Op::Watch, Op::Revision, Op::Upload],
        };
        for op in on_the_way {
            self.failing.at_once(*op, now);
        }
    }

    /// Answers the requests that `which` picks.
    pub(super) fn answer(&mut self, answer: &Answer, which: impl Fn(&Waiting) -> bool) {
        let (answered, rest) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(which);
        self.waiting = rest;
        let answered: Vec<Waiting> = answered;
        for request in answered {
            self.act(Action::Answer {
                id: request.id,
                answer: answer.clone(),
            });
        }
    }

    pub(super) fn refuse_all(&mut self, denial: Denial) {
        self.answer(&Answer::Refused(denial), |_| true);
    }
}

/// The time that an object's name has.
pub(super) fn created(object: &Object) -> Timestamp {
    object.key.name.created().time()
}
