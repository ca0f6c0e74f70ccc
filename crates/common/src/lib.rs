//! The I/O that all layers of druid share: the [`clock`], [`files`], HTTP ([`web`]), logging, and terminal [`output`].
//!
//! The feature `full` adds what requires Kubernetes or a TLS server, which a rehearsal does not need.

pub mod body_budget;
pub mod clock;
pub mod exit;
#[cfg(feature = "full")]
pub mod expiry;
pub mod files;
#[cfg(feature = "full")]
pub mod kubeconfig;
#[cfg(feature = "full")]
pub mod logging;
pub mod nonce;
pub mod output;
pub mod schedule;
pub mod terminal;
pub mod text;
pub mod units;
pub mod web;
