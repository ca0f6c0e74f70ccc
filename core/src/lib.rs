//! druid's decision logic as pure functions. This crate uses no clock, randomness, files or sockets.
//!
//! There are eight layers, and each may use only those before it: [`etcd`] (versions, members and their data), `api`
//! (the custom resources), [`backup`], [`sidecar`], [`upgrade`], `operator`, `kubectl` and [`rehearse`]. The libraries
//! under `crates/` execute the decisions.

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

// Shared by all layers.
pub mod backoff;
pub mod certificate;
pub mod duration;
mod exposition;
pub mod lines;
pub mod logging;
pub use druid_upgrade::problem;
pub mod quantity;
pub mod sha256;
pub mod text;

#[cfg(test)]
mod layers;
