//! The I/O side of upgrades. [`engine`] executes the decisions of `druid_core::upgrade`, and `preflight` implements
//! `druid preflight`.

pub mod checks;
pub mod downgrade_job;
pub mod engine;
pub mod preflight;
pub mod repair;
