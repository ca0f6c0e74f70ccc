//! Tests of the task controller against a real API server, with sidecars on loopback: either `druid server` with a real
//! etcd, or a scripted mock.

mod compaction;
mod failures;
pub(crate) mod fixture;
mod kinds;
mod pruning;
mod queueing;
mod recovery;
mod restarts;
pub(crate) mod scripted;
mod sidecar;
mod snapshots;
mod tls;

pub(crate) use fixture::Ports;
