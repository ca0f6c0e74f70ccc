//! Phase 2 of a reconcile: selects the replica count, the etcd version and the disruption budget, and requests grants.
//! This phase changes no member.

pub(super) mod bootstrap;
pub(super) mod budget;
pub(super) mod grants;
pub(super) mod hibernation;
pub(super) mod progress;
pub(super) mod pruning;
pub(super) mod render;
pub(super) mod replicas;
pub(super) mod restore_tests;
pub(super) mod rollout;
pub(super) mod scale_out;
pub(super) mod verdicts;
pub(super) mod version;
