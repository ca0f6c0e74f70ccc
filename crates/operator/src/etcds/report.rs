//! Phase 4 of a reconcile: writes the status, Events and metrics, and schedules the next reconcile.

mod convergence;
pub(super) mod failures;
pub(super) mod inputs;
pub(super) mod metrics;
pub(super) mod outcome;
pub(super) mod requeue;
pub(super) mod risks;
pub(super) mod status;
pub(super) mod unreadable;
