//! Decisions about TLS: when a CA change restarts the members, how peer TLS is switched on a running cluster, and how
//! managed certificates are issued and rotated.
//!
//! Restarts go through annotations of the pod template, so the ordinary rolling update performs them.

pub mod cluster_domain;
mod condition;
pub mod managed;
pub mod peer_stage;
pub mod rotation;
mod state;

pub use condition::Handshakes;
pub use state::{TlsState, bundle_digest};
