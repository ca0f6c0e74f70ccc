//! Reads the Etcd's objects, and queries its members. Observing changes neither.

pub(super) mod bootstrap;
mod by_url;
pub(super) mod cluster;
pub(super) mod engine_inputs;
pub(super) mod objects;
pub(super) mod observer;
mod pod_blockers;
pub(super) mod preflight;
pub(super) mod pruning;
mod pvcs;
pub(super) mod source;
pub(super) mod tasks;
pub(super) mod versions;
pub(super) mod view;
