//! Those of the developer commands that take more than cargo: `cargo xtask` runs them here.

mod bench;
mod chaos;
mod demo;
mod install;
mod interrupts;
mod target;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use testbed::{cluster, goldens};

/// Developer commands of druid. None needs anything installed but Rust, and Go where Kubernetes is
/// concerned: etcd itself comes with the dependencies.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Measure, side by side, under the same load on this machine
    Bench {
        #[command(subcommand)]
        what: Bench,
    },
    /// A real Kubernetes on this machine, for trying things by hand
    ///
    /// With one node that runs pods, or as an API server alone.
    /// Its components are built from source with Go, which takes some minutes the first time.
    Cluster {
        #[command(subcommand)]
        what: cluster::cli::Cluster,
    },
    /// Install the operator in the cluster that is up, or switch its feature gate
    ///
    /// A Deployment in the namespace druid-system, as deploy/ has it, with the images of `cargo xtask
    /// image` for the operator and for every member. They are made first if they were never; after a
    /// change `cargo xtask image` makes them anew, and `cargo xtask deploy` runs them. What is there
    /// is brought to what it should be, and waited for. `--gate on` takes all Etcds from 3.4.34 to
    /// 3.5.27, `--gate off` back.
    Deploy(install::Deploy),
    /// Show what the operator does, in the cluster that is up
    Demo {
        #[command(subcommand)]
        what: demo::Demo,
    },
    /// Let everything go wrong at once, on a node of its own, and see that no write is lost
    ///
    /// A cluster of three members, later five, is upgraded, taken back, snapshotted, defragmented and
    /// compacted under load, while members, sidecars, the operator and the API server are killed and
    /// hang, volumes are lost and full, networks part, and the object store fails. In the end no
    /// acknowledged write may be lost, the history must be linearizable, all members must hold the same
    /// data, and no task may be stuck. Needs root. Exits with 0 if all that is so, with 2 if not.
    Chaos(chaos::Chaos),
    /// Write the manifests in deploy/ anew, and the chart in charts/ but for its templates
    ///
    /// `kubectl apply --server-side --kustomize deploy` installs the operator anywhere, and so does Helm.
    /// A test says when they are not what the code says.
    Manifests,
    /// Compare what we render with what etcd-druid v0.37.1 rendered for the same objects
    ///
    /// Prints every difference with the object, where in it, what they have and what we have, and exits
    /// with 1 if one is not meant (`core/src/operator/render/deviations.rs`). The directory is laid out as
    /// core/tests/etcd-druid-output is; Secrets in it are those of its README.
    Goldens(goldens::Goldens),
}

#[derive(Subcommand)]
enum Bench {
    /// Our roll against the one that a StatefulSet does
    ///
    /// Ours: followers first, the leader last and moved away before. The other: highest ordinal
    /// first, SIGTERM, wait for /readyz, the next. Both alternately, 3.4.34 -> 3.5.27, under the
    /// same load. Prints a table as it stands in BENCHMARKS.md.
    Upgrade(bench::upgrade::Upgrade),
    /// Taking, restoring and compacting backups: seconds and memory
    ///
    /// The sizes are those that etcd-backup-restore was measured with. Prints a table as it stands in
    /// BENCHMARKS.md. Takes some minutes and 3 GB of disk.
    Backup(bench::backup::Backup),
    /// What many Etcds cost the operator: its writes, memory, and how soon it follows
    ///
    /// On a real API server; controllers, kubelets and members are simulated. Needs root, for a network namespace.
    /// Prints a table as it stands in BENCHMARKS.md. Takes about ten minutes.
    Operator(bench::operator::Operator),
    /// Upgrade a fleet in waves: a bad image has to stop it, a good one has to reach all
    ///
    /// On a real API server; controllers, kubelets and members are simulated. Needs root, for a network namespace.
    /// Fails if two members of a cluster are away, one goes up without a verified snapshot, or a wave begins early.
    /// Prints a table as it stands in BENCHMARKS.md.
    Fleet(bench::fleet::Fleet),
}

fn main() -> ExitCode {
    let done = match Args::parse().task {
        Task::Bench {
            what: Bench::Upgrade(options),
        } => bench::upgrade::run(&options),
        Task::Bench {
            what: Bench::Backup(options),
        } => bench::backup::run(&options),
        Task::Bench {
            what: Bench::Operator(options),
        } => bench::operator::run(&options),
        Task::Bench {
            what: Bench::Fleet(options),
        } => bench::fleet::run(&options),
        Task::Cluster { what } => cluster::cli::run(&what),
        Task::Deploy(options) => install::run(&options),
        Task::Demo { what } => demo::run(&what),
        Task::Chaos(options) => chaos::run(&options),
        Task::Manifests => install::manifests(),
        Task::Goldens(options) => goldens::run(&options),
    };
    done.unwrap_or_else(|error| {
        eprintln!("xtask: {error}");
        ExitCode::FAILURE
    })
}
