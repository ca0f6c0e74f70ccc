//! The preconditions and the timeout that each kind of task declares.

use druid_api::Int32;
use jiff::SignedDuration;

use crate::arbiter::Activity;

/// When a task of one kind may run.
pub(super) struct Policy {
    /// Selects the row and the column of the concurrency table.
    pub(super) activity: Activity,
    pub(super) requires: &'static [Requirement],
}

#[derive(PartialEq, Eq)]
pub(super) enum Requirement {
    Store,
    /// The condition `Ready` is true.
    Ready,
    /// The task waits while the Etcd is starting or electing a leader.
    Started,
    /// The members are not managed externally.
    Pods,
    /// The cluster has no members of another Etcd.
    NoMove,
}

/// The settings of a task, and its timeout.
pub(super) type Timed<T> = (T, SignedDuration);

/// Converts seconds to a duration. A stored value that is not positive selects the default.
pub(super) fn seconds(number: Int32, default: i64) -> SignedDuration {
    SignedDuration::from_secs(if number.0 > 0 { number.0 } else { default })
}
