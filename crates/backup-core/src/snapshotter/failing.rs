//! Tracks failing operations and their retry times.

use std::collections::BTreeMap;

use druid_util::backoff::Backoff;
use jiff::Timestamp;

/// An operation with its own backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Op {
    Survey,
    Revision,
    Watch,
    Full,
    Upload,
    Audit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailingOp {
    pub(super) failures: u32,
    pub(super) retry_at: Timestamp,
    pub(super) why: String,
}

/// The operations whose last attempt failed.
#[derive(Clone, Debug, Default)]
pub(super) struct FailingOps(BTreeMap<Op, FailingOp>);

impl FailingOps {
    pub(super) fn record_failure(
        &mut self,
        op: Op,
        why: String,
        moment: Moment,
        backoff: &Backoff,
    ) {
        let failures = self.0.get(&op).map_or(0, |it| it.failures) + 1;
        let wait = backoff.wait(failures, moment.jitter);
        let failure = FailingOp {
            failures,
            retry_at: moment.now.saturating_add(wait).unwrap_or(Timestamp::MAX),
            why,
        };
        self.0.insert(op, failure);
    }

    pub(super) fn clear(&mut self, op: Op) {
        self.0.remove(&op);
    }

    pub(super) fn contains(&self, op: Op) -> bool {
        self.0.contains_key(&op)
    }

    /// Returns the failures in the order of [`Op`].
    pub(super) fn all(&self) -> impl Iterator<Item = &FailingOp> {
        self.0.values()
    }

    pub(super) fn first_cause(&self) -> Option<&str> {
        self.all().next().map(|failure| failure.why.as_str())
    }

    pub(super) fn shift_retries(&mut self, shift: impl Fn(&mut Timestamp)) {
        for failure in self.0.values_mut() {
            shift(&mut failure.retry_at);
        }
    }

    pub(super) fn may_attempt(&self, op: Op, now: Timestamp) -> bool {
        self.0.get(&op).is_none_or(|it| it.retry_at <= now)
    }

    pub(super) fn skip_backoff(&mut self, op: Op, now: Timestamp) {
        if let Some(failure) = self.0.get_mut(&op) {
            failure.retry_at = now;
        }
    }
}

/// The current time and a random number for backoff jitter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) now: Timestamp,
    pub(super) jitter: u16,
}
