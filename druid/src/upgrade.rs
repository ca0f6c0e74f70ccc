//! Carries an upgrade out: [`engine`] observes, lets `druid_core::upgrade` decide, and acts; `preflight`
//! is the command that says whether an upgrade may begin.

pub(crate) mod downgrade_job;
pub(crate) mod engine;
#[cfg(feature = "full")]
pub(crate) mod preflight;
pub(crate) mod repair;
