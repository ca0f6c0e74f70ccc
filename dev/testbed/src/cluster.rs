//! A real Kubernetes cluster on this machine. Its components come from conda-forge and its etcd from a crate.
//!
//! `control_plane` runs kube-apiserver and etcd, and `node` adds everything needed to run pods. Tests use them through
//! [`ControlPlane`] and [`Node`], and `cargo xtask cluster` through [`cli`] and `named`. `tools` provides the binaries,
//! `pki` and `kubeconfig` the credentials, and `store` the object stores. `process` starts and stops the components.

pub mod cli;
mod control_plane;
mod helm;
mod kubeconfig;
mod kustomize;
mod layout;
mod name;
mod named;
mod namespaces;
mod network;
mod node;
mod pki;
pub mod ports;
mod probe;
pub(crate) mod process;
pub mod processes;
mod record;
mod site;
mod store;
mod tools;

pub use control_plane::{ControlPlane, ControlPlaneError};
pub use helm::{helm, helm_4_in, helm_in};
pub use kustomize::kustomize;
pub use layout::Layout;
pub use name::{ClusterName, NameError};
pub use node::cgroup::ClientWeight;
pub use node::{DnsCache, NoContainerSupport, Node, NodeError, Partition, Storage, Traces, Worker};
pub use store::{alibaba, fake_gcs_server, versitygw};
pub use tools::{COREDNS, ToolsError};
