//! The decisions of the two processes in a member pod: `druid start-etcd`, which runs etcd, and the sidecar, which
//! manages its data. They are compatible with etcd-wrapper and etcd-backup-restore.
//!
//! Start with [`initialize`], which decides with which data a member starts. Related modules:
//! - Its inputs: [`discovery`] and [`membership`] (the member list), [`history`] (whether the peers have run),
//!   [`marker`] (clean shutdown), [`continuity`] (whether the backups continue the data), [`set_back`] (volumes from a
//!   snapshot), [`replaced_objects`] (a StatefulSet from a backup), [`shared`] (a move), and [`recovery`] and [`fence`]
//!   (orders after quorum loss).
//! - Starting etcd: [`argv`] (Go-style flags), [`handshake`] (when etcd may start) and [`config`].
//! - Stopping etcd: [`shutdown`], and [`hibernation`] if all members stop.
//! - Communication with the operator: [`lease`], [`data_loss`], [`corruption`] and [`relay`] (calls through the Lease).
//! - The HTTP API: [`snapshot`], [`member`] and [`metrics`]. [`druid_util::routes`] has its access rules.

pub mod adoption;
pub mod argv;
pub mod auth;
#[cfg(feature = "kubernetes")]
pub mod backup_report;
pub mod config;
pub mod config_file;
pub mod continuity;
pub mod corruption;
pub mod data_loss;
pub mod defragment;
pub mod discovery;
pub mod endpoints;
pub mod fence;
pub mod handshake;
pub mod hibernation;
pub mod history;
pub mod holder_version;
pub mod initialize;
pub mod kubeconfig;
pub mod lease;
pub mod links;
pub mod maintenance;
pub mod marker;
pub mod member;
pub mod membership;
pub mod metrics;
pub mod recovery;
pub mod relay;
pub mod replaced_objects;
pub mod set_back;
pub mod shared;
pub mod shutdown;
pub mod snapshot;
pub mod yaml;
