//! Phase 3 of a reconcile: changes the Etcd's objects and members. `reconcile.rs` has the order of the steps.

mod auth;
pub(super) mod broken_pods;
pub(super) mod children;
pub(super) mod current_revision;
pub(super) mod data_policy;
pub(super) mod disruption;
pub(super) mod fence;
pub(super) mod images;
pub(super) mod maintenance;
mod network_policy;
pub(super) mod platform;
pub(super) mod readiness_update;
pub(super) mod removal;
pub(super) mod restart;
pub(super) mod scale_in;
pub(super) mod sharing;
pub(super) mod source;
pub(super) mod sync;
pub(super) mod tls;
pub(super) mod update;
pub(super) mod verification;
pub(super) mod volume_check;
pub(super) mod volumes;
pub(super) mod wal_replay;
