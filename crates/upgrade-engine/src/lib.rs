//! The I/O side of upgrades. [`engine`] executes the decisions of `druid_upgrade`, and `preflight` implements
//! `druid preflight`.
//!
//! Start reading at `engine::round`, the entry point of the engine. Its callers implement `engine::Platform`: the
//! operator for pods, and the rehearsal for local processes. `checks` performs the slow reads that a decision requests.

pub mod checks;
pub mod downgrade_job;
pub mod engine;
pub mod preflight;
pub mod repair;
