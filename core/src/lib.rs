//! What druid decides: values in, values out. No clock, no randomness, no file, no socket; this
//! crate's manifest is the proof.
//!
//! Eight layers, from the ground up. Each may use those before it, and none after it: [`etcd`] (versions,
//! members, their data), `api` (the custom resources), [`backup`], [`sidecar`], [`upgrade`], `operator`,
//! `kubectl`, [`rehearse`]. The crate `druid` has the same, and does what is decided here.

pub mod etcd;

#[cfg(feature = "kubernetes")]
pub mod api;

pub mod backup;

pub mod sidecar;

pub mod upgrade;

#[cfg(feature = "kubernetes")]
pub mod operator;

#[cfg(feature = "kubernetes")]
pub mod kubectl;

pub mod rehearse;

// What is known everywhere.
pub mod backoff;
pub mod certificate;
pub mod duration;
mod exposition;
pub mod lines;
pub use druid_upgrade::problem;
pub mod quantity;
pub mod text;

#[cfg(test)]
mod layers;
