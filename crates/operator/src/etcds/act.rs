//! Changes the Etcd's objects and members.
//!
//! An action gets a client, read-only inputs and at most its own cache, and returns its result. The step that calls
//! the action records that result: no action gets the state writer.

pub(super) mod auth;
pub(super) mod broken_pods;
pub(super) mod budget;
pub(super) mod children;
pub(super) mod consent;
pub(super) mod current_revision;
pub(super) mod data_policy;
pub(super) mod fence;
pub(super) mod images;
pub(super) mod joins;
pub(super) mod maintenance;
pub(super) mod members;
pub(super) mod network_policy;
pub(super) mod removal;
pub(super) mod restart;
pub(super) mod risks;
pub(super) mod scale_in;
pub(super) mod sharing;
pub(super) mod tls;
pub(super) mod verification;
pub(super) mod volume_check;
pub(super) mod volumes;
