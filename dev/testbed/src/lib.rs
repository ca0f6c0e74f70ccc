//! Shared infrastructure of developer commands and tests: a local Kubernetes cluster, the operator's manifests and
//! their installation, and promtool.

pub mod cluster;
pub mod deploy;
pub mod install;
pub mod promtool;
pub mod relay;
pub mod target;

pub use xtask::{
    CROWDED, cache, command, debian, etcd, hex, image, light_load_if_crowded, packages, root, tools,
};
