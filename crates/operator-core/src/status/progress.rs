//! Computes the conditions `Reconciling` and `Stalled`, which Helm and Flux read by the kstatus convention.
//!
//! One rule detects a stall of any operation, as for a Deployment: within a timeout, more members than before must be
//! ready and match the target. Only a new maximum counts, so a crash loop or a repeated step is no progress.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, merge, remove_default};
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::operation::{Operation, Outcome};

/// The default of a Deployment's `progressDeadlineSeconds`.
pub const MIN_PROGRESS_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// The time by which an operation must have made progress. The field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProgressDeadline {
    /// Identifies what the operation works toward.
    target: String,
    /// The largest number of members that were ready and matched the target at the same time.
    finished_members: usize,
    pub at: Timestamp,
}

impl ProgressDeadline {
    /// Returns the deadline of an operation that makes progress now.
    pub fn new(
        target: String,
        finished_members: usize,
        timeout: SignedDuration,
        now: Timestamp,
    ) -> Self {
        Self {
            target,
            finished_members,
            at: later(now, timeout),
        }
    }

    /// Returns the `previous` deadline instead, unless the operation has made progress since then.
    #[must_use]
    pub fn unless_stuck_since(self, previous: Option<&Self>) -> Self {
        match previous {
            Some(previous)
                if previous.target == self.target
                    && previous.finished_members >= self.finished_members =>
            {
                previous.clone()
            }
            Some(_) | None => self,
        }
    }
}

/// Whether the members converge on the spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Convergence {
    /// The members match the spec, or the rest is postponed on request.
    Settled,
    Progressing,
    Overdue,
    /// Retries alone cannot complete the operation.
    Halted,
}

impl Convergence {
    /// Sets at most one of the two conditions, because kstatus reads only the first that is true.
    pub fn apply(self, operation: &Operation, status: &mut EtcdStatus, now: Timestamp) {
        let finding =
            |kind, reason| vec![Finding::new(kind, Truth::True, reason, message(operation))];
        let found = match self {
            Self::Settled => Vec::new(),
            Self::Progressing => finding(Kind::Reconciling, "Progressing"),
            Self::Overdue => finding(Kind::Stalled, "ProgressDeadlineExceeded"),
            Self::Halted => finding(Kind::Stalled, "Halted"),
        };

        remove_default(status);
        merge(status, &[Kind::Reconciling, Kind::Stalled], found, now);
    }
}

/// A deployment tool shows only this message, so it includes the causes from `status.lastErrors`.
fn message(operation: &Operation) -> String {
    let Outcome::Failed(failures) = &operation.outcome else {
        return operation.description();
    };
    let causes = failures
        .iter()
        .map(|failure| format!("{}: {}", failure.message, failure.cause));
    causes.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_maximum_or_a_new_target_extends_the_deadline() {
        let mut deadline = None;
        for (second, target, finished, last_progress) in [
            (1, "a", 0, 1),
            (2, "a", 1, 2),
            (3, "a", 0, 2),
            (4, "a", 1, 2),
            (5, "b", 0, 5),
        ] {
            let now = Timestamp::constant(second, 0);
            let next =
                ProgressDeadline::new(target.to_owned(), finished, SignedDuration::ZERO, now)
                    .unless_stuck_since(deadline.as_ref());
            assert_eq!(next.at.as_second(), last_progress, "at second {second}");
            deadline = Some(next);
        }
    }
}
