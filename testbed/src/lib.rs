//! What developer commands and tests share: a real Kubernetes on this machine, the container image, the
//! manifests of the operator, promtool, and the comparison of what we render with what etcd-druid rendered.

pub mod cluster;
pub mod deploy;
mod go;
pub mod goldens;
pub mod promtool;
pub mod relay;

pub use xtask::{CROWDED, cache, debian, etcd, hex, image, light_load_if_crowded, packages, root};
