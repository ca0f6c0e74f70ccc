//! The benchmarks, the demo and the chaos test. `cargo xtask` builds this binary on demand and forwards to it.

mod bench;
mod chaos;
mod demo;
mod interrupts;
mod s3;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use scenarios::goldens;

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
    /// Run benchmarks
    Bench {
        #[command(subcommand)]
        what: Bench,
    },
    /// Demonstrate the operator in a running cluster
    Demo {
        #[command(subcommand)]
        what: demo::Demo,
    },
    /// Inject concurrent faults in a dedicated cluster and verify that no write is lost
    ///
    /// A cluster of three members, later five, is upgraded, rolled back, snapshotted, defragmented and compacted under
    /// load. Meanwhile members, sidecars, the operator and the API server are killed or frozen, volumes are lost or
    /// filled, the network is partitioned and the object store fails. With `--nodes 3`, the cluster keeps three members;
    /// nodes are also powered off, lost, drained and partitioned, and spec changes are reverted.
    ///
    /// The run passes if no acknowledged write is lost, the history is linearizable, only one cluster acknowledges
    /// writes, all members have the same data and no task is stuck. Requires root. Exits with code 0 if the run passes,
    /// and 2 if it fails.
    Chaos(chaos::Chaos),
    /// Compare rendered objects with the output of etcd-druid v0.37.1
    ///
    /// Prints each difference with the object, the field path and both values. Exits with code 1 if a difference is not
    /// listed in `crates/operator-core/src/render/deviations.rs`. The directory must have the layout of
    /// crates/operator-core/tests/etcd-druid-output and use the Secrets described in its README.
    Goldens(goldens::Goldens),
}

#[derive(Subcommand)]
enum Bench {
    /// Compare druid's rolling update with a StatefulSet's
    ///
    /// druid restarts the followers first and the leader last, after a leadership transfer. A StatefulSet starts at the
    /// highest ordinal, sends SIGTERM and waits for /readyz. The two strategies take turns upgrading from 3.4.34 to
    /// 3.5.27 and rolling back under the same load, with a warm and a cold page cache. Prints tables for BENCHMARKS.md.
    Upgrade(bench::upgrade::Upgrade),
    /// Measure the time and memory of backup, restore and snapshot compaction
    ///
    /// Compares druid with etcdctl and with a plain write, on Kubernetes-like data, with a Local store and an S3 server.
    /// Also runs the workloads that etcd-backup-restore was measured with. Builds etcdctl and etcdutl with Go, and installs
    /// Debian's age. Takes one to three hours and 50 GB of disk; `--mib 1024` takes a quarter of that time. Prints tables for BENCHMARKS.md.
    Backup(bench::backup::Backup),
    /// Measure how CPU time and memory grow with ten times the input
    ///
    /// Runs each command that reads a store, and each route of the sidecar, on generated stores of two sizes along each axis. Then
    /// runs the plugin on 100 and 1,000 Etcds, which requires root. Takes about ten minutes and 3 GB of disk. Prints every
    /// measurement, and a summary for BENCHMARKS.md.
    Growth(bench::growth::Growth),
    /// Measure how long a restore task and a recovery from quorum loss keep clients from writing
    ///
    /// Uses the local cluster (`cargo xtask cluster up`), which must have no Etcd. The peer is `etcdutl snapshot restore` and
    /// one start of etcd. Takes about five minutes and 10 GB of disk per GiB. Prints a table for BENCHMARKS.md.
    Outage(bench::outage::Outage),
    /// Measure the write gaps during a sidecar's snapshot, verification, hash and restore test
    ///
    /// Takes about five minutes. Prints a table for BENCHMARKS.md.
    WriteGaps(bench::write_gaps::WriteGaps),
    /// Measure the operator's API writes, memory and latency with many Etcds
    ///
    /// Uses a real API server with simulated controllers, kubelets and members. Requires root, for a network namespace.
    /// Takes about ten minutes. Prints a table for BENCHMARKS.md.
    Operator(bench::operator::Operator),
    /// Upgrade a fleet in waves: a bad image must stop the rollout, and a good image must reach every Etcd
    ///
    /// Uses a real API server with simulated controllers, kubelets and members. Requires root, for a network namespace.
    /// Fails if two members of a cluster are down at once, a member is upgraded without a verified snapshot, or a wave
    /// starts early. Prints a table for BENCHMARKS.md.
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
            what: Bench::Growth(options),
        } => bench::growth::run(&options),
        Task::Bench {
            what: Bench::Outage(options),
        } => bench::outage::run(&options),
        Task::Bench {
            what: Bench::WriteGaps(options),
        } => bench::write_gaps::run(&options),
        Task::Bench {
            what: Bench::Operator(options),
        } => bench::operator::run(&options),
        Task::Bench {
            what: Bench::Fleet(options),
        } => bench::fleet::run(&options),
        Task::Demo { what } => demo::run(&what),
        Task::Chaos(options) => chaos::run(&options),
        Task::Goldens(options) => goldens::run(&options),
    };
    done.unwrap_or_else(|error| {
        eprintln!("xtask: {error}");
        ExitCode::FAILURE
    })
}
