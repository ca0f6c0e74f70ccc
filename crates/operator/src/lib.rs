//! `druid operator`: the controllers that reconcile Etcds and their tasks.
//!
//! The entry point is `run`, which takes `Args` and starts the controllers `etcds`, `ops_task`, `copy_task`,
//! `compaction` and `secrets`, and the `webhook`. `crds` prints the CRDs. The decisions are in `druid_operator_core`.
//! Start reading at `etcds/reconcile.rs`.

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
mod finalizers;
mod health;
mod host_path_owner;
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
