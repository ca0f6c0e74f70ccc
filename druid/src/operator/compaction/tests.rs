//! The controller against a genuine API server. Nobody runs Jobs there: tests say how they end, as the
//! controller of Jobs does. The node tests run one.

mod jobs;
pub(in crate::operator) mod namespace;
mod quiet;
mod snapshots;
