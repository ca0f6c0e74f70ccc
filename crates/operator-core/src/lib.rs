//! The decisions of `druid operator`. `etcds` reconciles an Etcd, with objects from [`render`] and conditions from
//! [`status`]. `ops_task`, `copy_task`, `compaction` and `secrets` are the other controllers. `webhook` decides who may
//! change the resources of an Etcd.
//!
//! The operator is configured by a file, feature gates and deprecated flags. It reports unknown fields, malformed gates
//! and invalid values; etcd-druid ignores the first two.

pub mod arbiter;
pub mod assessed;
pub mod assessment;
pub mod compaction;
pub mod config;
pub mod copy_task;
pub mod crd_check;
pub mod election;
mod error_description;
pub mod etcds;
pub mod flags;
pub mod gates;
pub mod host_path_owner;
pub mod images;
pub mod jobs;
pub mod leases;
pub mod maintenance;
pub mod metrics;
pub mod ops_task;
pub mod permissions;
pub mod pod_blocker;
mod pod_conditions;
pub mod pods;
mod reader;
mod released_messages;
pub mod render;
pub mod rollout;
pub mod secrets;
pub mod spec_approval;
pub mod status;
mod timing;
pub mod tls;
pub mod upgrade_summary;
pub mod verification;
pub mod webhook;

pub use config::{Config, ConfigErrors, LoadedConfig};
pub use flags::DeprecatedFlags;
pub use gates::{Gate, GateError, Gates};
pub use reader::{ConfigProblem, ConfigWarning, FieldProblem};
