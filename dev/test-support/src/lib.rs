//! Fixtures that the tests of all crates share: real etcd processes, Kubernetes clusters and object stores.
//!
//! A fixture panics if it cannot be set up, and cleans up when it is dropped.
#![allow(
    clippy::missing_panics_doc,
    clippy::new_without_default,
    clippy::panic,
    clippy::return_self_not_must_use,
    clippy::unwrap_used,
    reason = "fixtures are no public API, and a panic fails the test"
)]

pub mod ca;
pub mod clock;
pub mod cluster;
pub mod damage;
pub mod docs;
pub mod etcd;
pub mod etcd_gateway;
pub mod kube_api;
pub mod load_balancer;
pub mod named_cluster;
pub mod operator;
pub mod ptrace;
pub mod released;
pub mod sidecar;
mod skip;
pub mod snapshotter;
pub mod stores;
pub mod tcp_proxy;
pub mod wait;
pub mod workdir;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

// The dependency only enables the feature `simulated-clock`.
use druid_common as _;
pub use skip::skip;

/// Returns the path of the `druid` binary that cargo built with the tests.
pub fn druid_binary() -> &'static Path {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| workspace_binary("druid"));
    &PATH
}

/// Finds a binary in the profile directory, such as `target/debug`, which is an ancestor of every test binary.
///
/// Cargo sets `CARGO_BIN_EXE_*` only for the tests of the binary's own package, and `cargo xtask test` runs the test
/// binaries without cargo.
fn workspace_binary(name: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let mut candidates = test.ancestors().map(|directory| directory.join(name));
    candidates
        .find(|path| path.is_file())
        .unwrap_or_else(|| panic!("`{name}` is not built; run `cargo build --bin {name}`"))
}
