//! `druid operator`: the controllers that reconcile Etcds and their tasks.

mod args;
mod client;
pub(crate) mod compaction;
mod copy_task;
#[cfg(debug_assertions)]
mod crash_injection;
mod crd_check;
pub mod crds;
pub(crate) mod election;
mod etcds;
mod events;
mod health;
mod identity;
mod jobs;
mod merge_patch;
mod object_key;
pub(crate) mod ops_task;
mod permissions;
mod relay;
pub(crate) mod request;
mod run;
mod secrets;
mod settings;
mod sidecar_client;
pub(crate) mod store;
mod tls;
mod watch;
mod webhook;
mod workqueue;

pub use args::Args;
pub use run::run;
