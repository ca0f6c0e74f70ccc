//! Developer commands. See `cargo xtask --help`.

mod add_etcd;
mod deny;
mod fuzz;
mod image_command;
mod mutants;
mod rehearse;
mod release;
mod suite;

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use clap::{Parser, Subcommand};
use xtask::command::{Profile, build, exec};
use xtask::etcd;

/// Developer commands for druid. They require Rust, and Go for anything that involves Kubernetes. The etcd binaries
/// come from Cargo dependencies, except the latest patches, which Go builds.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
#[command(after_help = "Start with `cargo xtask rehearse`.")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

/// Arguments that are forwarded to another binary, including `--help`. That binary is built on first use.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct Rest {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    args: Vec<OsString>,
}

#[derive(Subcommand)]
enum Task {
    /// Upgrade a temporary cluster of real etcd processes from 3.4.34 to 3.5.27, roll back, and upgrade again
    ///
    /// Builds druid and runs `druid rehearse` with the etcd binaries from Cargo dependencies. The report is written to
    /// target/rehearsal unless --report is given. Exit codes: 0 passed, 1 could not run, 2 failed, 3 refused, 4 halted
    /// or reverted.
    ///
    /// Example: `cargo xtask rehearse -- --members 5 --fault kill-leader`. For all options, run `cargo xtask rehearse
    /// -- --help`.
    Rehearse {
        /// Arguments for `druid rehearse`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    Test(suite::Options),
    /// Run mutation tests on a decision
    ///
    /// Runs cargo-mutants (installed into target/tools if missing). Fails if a surviving mutant is not justified in
    /// dev/xtask/mutants-accepted.txt. Each mutant takes a build and a test run. To run a subset, pass `-- --shard 0/8` or
    /// `-- --file crates/upgrade/src/order.rs`.
    Mutants(mutants::Mutants),
    /// Fuzz the parsers of untrusted input
    ///
    /// Snapshot names, delta snapshots, full snapshots, databases and WAL files may be corrupt or malicious. Each target runs
    /// under libFuzzer for --seconds (cargo-fuzz is installed into target/tools if missing). A failing input is saved
    /// in dev/fuzz/artifacts; turn it into a regression test.
    Fuzz(fuzz::Fuzz),
    /// Check the dependencies for security advisories and yanked versions
    Advisories,
    /// Run benchmarks
    Bench(Rest),
    /// Manage a local Kubernetes cluster for manual testing
    Cluster(Rest),
    /// Build the container images, one per etcd version
    ///
    /// Requires no container engine. Writes target/image/druid.tar, which `docker load` and `podman load` accept, and
    /// loads the images into the local cluster if it is up.
    Image(image_command::Image),
    AddEtcd(add_etcd::Options),
    Release(release::Options),
    /// Install the operator in a running cluster, or set its feature gate
    Deploy(Rest),
    /// Demonstrate the operator in a running cluster
    Demo(Rest),
    /// Inject concurrent faults on a dedicated node and verify that no write is lost
    Chaos(Rest),
    /// Regenerate the CRDs from the Rust types, and deploy/ from the Helm chart
    Manifests(Rest),
    /// Compare rendered objects with the output of etcd-druid v0.37.1
    Goldens(Rest),
    /// Print the path of an etcd binary
    ///
    /// 3.4.34, 3.5.27, 3.5.34, 3.6.15 and 3.7.2 come from crates. Go builds 3.5.37, 3.6.18 and 3.7.5 on first use.
    ///
    /// Example: `$(cargo xtask etcd 3.5.27) --version`.
    Etcd {
        /// The etcd version [default: all]
        version: Option<String>,
    },
}

fn main() -> ExitCode {
    let done = match Args::parse().task {
        Task::Rehearse { args } => rehearse::run(&args),
        Task::Test(options) => suite::run(&options),
        Task::Mutants(options) => mutants::run(&options),
        Task::Fuzz(options) => fuzz::run(&options),
        Task::Advisories => deny::advisories(),
        Task::Image(options) => image_command::run(&options),
        Task::AddEtcd(options) => add_etcd::run(&options),
        Task::Release(options) => release::run(&options),
        Task::Etcd { version } => etcd::run(version.as_deref()),
        Task::Cluster(_) | Task::Deploy(_) | Task::Manifests(_) => forward("testbed"),
        Task::Bench(_) | Task::Demo(_) | Task::Chaos(_) | Task::Goldens(_) => forward("scenarios"),
    };
    done.unwrap_or_else(|error| {
        eprintln!("xtask: {error}");
        ExitCode::FAILURE
    })
}

/// Builds a binary and executes it with this process's arguments.
fn forward(program: &'static str) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let mut command = Command::new(build(program, Profile::Dev)?);
    command.args(std::env::args_os().skip(1));
    Ok(exec(command)?)
}
