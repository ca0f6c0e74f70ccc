//! The I/O that all layers of druid share: the [`clock`], [`files`], HTTP ([`web`]), logging, and terminal [`output`].
//!
//! The feature `full` adds what requires Kubernetes or a TLS server, which a rehearsal does not need.
//!
//! Each module is its own entry point. Start reading at `exit` and `output`, through which commands report their
//! results.

pub mod body_budget;
pub mod build;
pub mod cancellation;
pub mod clock;
pub mod exit;
#[cfg(feature = "full")]
pub mod expiry;
pub mod files;
pub mod help;
#[cfg(feature = "full")]
pub mod kubeconfig;
#[cfg(feature = "full")]
pub mod logging;
pub mod os;
pub mod output;
pub mod random;
pub mod schedule;
pub mod terminal;
pub mod text;
pub mod web;
