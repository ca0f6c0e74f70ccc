//! The I/O side of upgrades. [`engine`] executes the decisions of `druid_core::upgrade`, and `preflight` implements
//! `druid preflight`.

pub(crate) mod checks;
pub(crate) mod downgrade_job;
pub(crate) mod engine;
#[cfg(feature = "full")]
pub(crate) mod preflight;
pub(crate) mod repair;
