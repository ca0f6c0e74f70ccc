//! The controller against a genuine API server, and sidecars on loopback: `druid server` beside
//! genuine etcd, and scripts of what a sidecar may do.

mod compaction;
mod failures;
pub(in crate::operator) mod fixture;
mod kinds;
mod pruning;
mod queueing;
mod recovery;
mod restarts;
pub(in crate::operator) mod scripted;
mod sidecar;
mod snapshots;
mod tls;

pub(crate) use fixture::Ports;
