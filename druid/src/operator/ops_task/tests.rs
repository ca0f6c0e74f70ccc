//! Tests of the task controller against a real API server, with sidecars on loopback: either `druid server` with a real
//! etcd, or a scripted mock.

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
