//! Derives the status, the metrics and the time of the next reconcile from a read-only view and from the results of the
//! steps. No function here has a client or is `async`.

pub(super) mod convergence;
pub(super) mod inputs;
pub(super) mod metrics;
pub(super) mod outcome;
pub(super) mod requeue;
pub(super) mod status;
