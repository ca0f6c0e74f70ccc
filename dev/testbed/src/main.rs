//! The commands that manage a local cluster. `cargo xtask` builds this binary on demand and forwards to it.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use testbed::{cluster, install};

/// Developer commands for druid. They require Rust, and Go for anything that involves Kubernetes. The etcd binaries
/// come from Cargo dependencies.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Manage a local Kubernetes cluster for manual testing
    ///
    /// The cluster has one node that runs pods, or only an API server. On first use, Kubernetes is downloaded from
    /// conda-forge and a few helpers are built with Go.
    Cluster {
        #[command(subcommand)]
        what: cluster::cli::Cluster,
    },
    /// Install the operator in a running cluster, or set its feature gate
    ///
    /// Applies the manifests in deploy/ (namespace druid-system) and waits for the rollout. The operator and all
    /// members use the images from `cargo xtask image`, which are built if missing. After a code change, run `cargo
    /// xtask image` and then this command again. `--gate on` upgrades all Etcds from 3.4.34 to 3.5.27, and `--gate off`
    /// rolls them back.
    Deploy(install::Deploy),
    /// Regenerate the CRDs from the Rust types, and deploy/ from the Helm chart
    ///
    /// Run this after changing the API types or charts/druid. A test fails if a generated file is out of date. To
    /// install the result, run `kubectl apply --server-side --kustomize deploy`.
    Manifests,
}

fn main() -> ExitCode {
    let done = match Args::parse().task {
        Task::Cluster { what } => cluster::cli::run(&what),
        Task::Deploy(options) => install::run(&options),
        Task::Manifests => install::manifests(),
    };
    done.unwrap_or_else(|error| {
        eprintln!("xtask: {error}");
        ExitCode::FAILURE
    })
}
