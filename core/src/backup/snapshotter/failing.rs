//! What fails at present, and when it is tried again.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::backoff::Backoff;

/// What can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Op {
    Survey,
    Revision,
    Watch,
    Full,
    Upload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailingOp {
    pub(super) failures: u32,
    pub(super) again: Timestamp,
    pub(super) why: String,
}

/// What fails at present.
#[derive(Clone, Debug, Default)]
pub(super) struct FailingOps(pub(super) BTreeMap<Op, FailingOp>);

impl FailingOps {
    pub(super) fn note(&mut self, op: Op, why: String, moment: Moment, backoff: &Backoff) {
        let failures = self.0.get(&op).map_or(0, |it| it.failures) + 1;
        let wait = backoff.wait(failures, moment.chance);
        let problem = FailingOp {
            failures,
            again: moment.now.saturating_add(wait).unwrap_or(Timestamp::MAX),
            why,
        };
        self.0.insert(op, problem);
    }

    pub(super) fn over(&mut self, op: Op) {
        self.0.remove(&op);
    }

    pub(super) fn ready(&self, op: Op, now: Timestamp) -> bool {
        self.0.get(&op).is_none_or(|it| it.again <= now)
    }

    pub(super) fn at_once(&mut self, op: Op, now: Timestamp) {
        if let Some(problem) = self.0.get_mut(&op) {
            problem.again = now;
        }
    }
}

/// The time and a throw of the dice.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) now: Timestamp,
    pub(super) chance: u16,
}
