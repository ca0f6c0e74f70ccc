//! Phase 1 of a reconcile: reads the Etcd's objects, and queries its members. This phase changes neither.

pub(super) mod claims;
pub(super) mod cluster;
pub(super) mod engine_inputs;
pub(super) mod objects;
pub(super) mod pod_blockers;
pub(super) mod view;
