//! What `druid operator` decides. `etcds` brings an Etcd to what its spec asks for, out of what [`render`]
//! makes and [`status`] says; `ops_task`, `copy_task`, `compaction` and `secrets` are the other
//! controllers; `webhook` says who may change what belongs to an Etcd.
//!
//! How it is configured: its file, its feature gates, and the flags from before there was a file. A field
//! that nobody knows, a gate that is malformed and a value that cannot be are told of; etcd-druid ignores
//! the first two.

pub mod compaction;
pub mod config;
pub mod copy_task;
pub mod definitions;
pub mod election;
pub mod etcds;
pub mod flags;
pub mod gates;
pub mod images;
pub mod jobs;
pub mod metrics;
pub mod ops_task;
pub mod permissions;
mod pods;
mod reader;
pub mod render;
pub mod rollout;
pub mod secrets;
pub mod status;
pub mod webhook;

pub use config::{Config, ConfigErrors, LoadedConfig};
pub use flags::DeprecatedFlags;
pub use gates::{Gate, GateError, Gates};
pub use reader::{ConfigProblem, ConfigWarning, FieldProblem};
