//! Shared infrastructure of developer commands and tests: a local Kubernetes cluster, the operator's manifests,
//! promtool, and the comparison with etcd-druid's output.

pub mod cluster;
pub mod deploy;
mod go;
pub mod goldens;
pub mod promtool;
pub mod relay;

pub use xtask::{
    CROWDED, cache, debian, etcd, hex, image, light_load_if_crowded, packages, root, tools,
};
