//! Developer commands. `cargo xtask --help` teaches them.

mod deny;
mod fuzz;
mod image_command;
mod mutants;
mod rehearse;
mod suite;

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use clap::{Parser, Subcommand};
use xtask::command::{Profile, become_it, build};
use xtask::etcd;

/// Developer commands of druid. None needs anything installed but Rust, and Go where Kubernetes is
/// concerned: etcd itself comes with the dependencies.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
#[command(after_help = "Start with `cargo xtask rehearse`.")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

/// What the package `testbed` takes, `--help` included: it is built when it is first asked for.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct Rest {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    args: Vec<OsString>,
}

#[derive(Subcommand)]
enum Task {
    /// Upgrade a throwaway cluster of real etcd processes 3.4.34 -> 3.5.27, take it back, and
    /// upgrade it again
    ///
    /// Builds druid and runs `druid rehearse` with the etcd releases of the dependency graph. The
    /// report goes to target/rehearsal unless --report says otherwise. Exits as druid does:
    /// 0 passed, 1 could not be held, 2 failed, 3 refused, 4 halted or put back.
    ///
    /// `cargo xtask rehearse -- --members 5 --fault kill-leader` rehearses something else, and
    /// `cargo xtask rehearse -- --help` says what.
    Rehearse {
        /// What to pass to `druid rehearse`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    Test(suite::Options),
    /// Change the decision code in every small way and see whether the tests notice
    ///
    /// Runs cargo-mutants (installed into target/tools if need be) on upgrade/src: upgrade,
    /// version.rs, preflight.rs and hashkv.rs. Fails if a mutant survives that
    /// core/mutants-accepted.txt does not give a reason for. Each mutant is a build and a run of the tests;
    /// `-- --shard 0/8` or `-- --file upgrade/src/etcd/version.rs` does a part.
    Mutants {
        /// What to pass to cargo-mutants
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Try every parser of foreign bytes on inputs that nobody would write
    ///
    /// Names, deltas, snapshots and logs come from outside, damaged or worse. Each target is tried
    /// for --seconds with libFuzzer (cargo-fuzz is installed into target/tools if need be). An input that makes one
    /// fail is kept under fuzz/artifacts; make a test of it.
    Fuzz(fuzz::Fuzz),
    /// Measure, side by side, under the same load on this machine
    Bench(Rest),
    /// A real Kubernetes on this machine, for trying things by hand
    Cluster(Rest),
    /// Make the container images: druid with etcd 3.4.34, and druid with etcd 3.5.27
    ///
    /// No container engine is needed. They go to target/image/druid.tar, which `docker load` and
    /// `podman load` take too, and to the node of the cluster that is up.
    Image(image_command::Image),
    /// Install the operator in the cluster that is up, or switch its feature gate
    Deploy(Rest),
    /// Show what the operator does, in the cluster that is up
    Demo(Rest),
    /// Let everything go wrong at once, on a node of its own, and see that no write is lost
    Chaos(Rest),
    /// Write the manifests in deploy/ anew, and the chart in charts/ but for its templates
    Manifests(Rest),
    /// Compare what we render with what etcd-druid v0.37.1 rendered for the same objects
    Goldens(Rest),
    /// Print where an etcd binary is: 3.4.34, 3.5.27, 3.5.34, 3.6.15 or 3.7.2
    ///
    /// For starting one by hand: `$(cargo xtask etcd 3.5.27) --version`.
    Etcd {
        /// Which release; all of them if left out
        version: Option<String>,
    },
}

fn main() -> ExitCode {
    let done = match Args::parse().task {
        Task::Rehearse { args } => rehearse::run(&args),
        Task::Test(options) => suite::run(&options),
        Task::Mutants { args } => mutants::run(&args),
        Task::Fuzz(options) => fuzz::run(&options),
        Task::Image(options) => image_command::run(&options),
        Task::Etcd { version } => etcd::run(version.as_deref()),
        Task::Bench(_)
        | Task::Cluster(_)
        | Task::Deploy(_)
        | Task::Demo(_)
        | Task::Chaos(_)
        | Task::Manifests(_)
        | Task::Goldens(_) => testbed(),
    };
    done.unwrap_or_else(|error| {
        eprintln!("xtask: {error}");
        ExitCode::FAILURE
    })
}

/// Builds the package `testbed` and becomes its program, with our own arguments.
fn testbed() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let mut testbed = Command::new(build("testbed", Profile::Dev)?);
    testbed.args(std::env::args_os().skip(1));
    Ok(become_it(testbed)?)
}
