//! What the check runs beside one another: the programs of the tests, and what reads the sources.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::fs::StatVfsMountFlags;
use xtask::command::{cargo, line};

use super::programs::TestProgram;

/// Files that are in memory. Tests sync thousands of small ones, and would wait minutes for the disk.
const MEMORY: &str = "/dev/shm";

/// More than they ever have at once.
const ROOM: u64 = 8 << 30;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    Tests(TestProgram),
    Lints,
    Documentation,
}

impl Job {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Tests(program) => program.name(),
            Self::Lints => "lints".to_owned(),
            Self::Documentation => "documentation".to_owned(),
        }
    }

    /// What repeats it.
    pub(crate) fn again(&self) -> String {
        match self {
            Self::Tests(program) => program.again(),
            Self::Lints | Self::Documentation => line(&self.command(None)),
        }
    }

    /// Whether it waits for nobody and has no deadlines, and so can yield to what has.
    pub(crate) fn only_computes(&self) -> bool {
        match self {
            Self::Tests(program) => program.only_computes(),
            Self::Lints | Self::Documentation => true,
        }
    }

    /// What it takes of the machine once it is busy. A node runs several clusters, and looks idle between them.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Tests(program) if program.has_a_node() => 2,
            Self::Tests(_) | Self::Lints | Self::Documentation => {
                usize::from(!self.only_computes())
            }
        }
    }

    /// How much longer than others it is given to show how much it needs, before another one is started.
    pub(crate) fn time_to_settle(&self) -> Duration {
        match self {
            Self::Tests(program) if program.has_a_node() => Duration::from_secs(45),
            Self::Tests(_) | Self::Lints | Self::Documentation => Duration::ZERO,
        }
    }

    /// `tests`: these alone, one after the other.
    pub(crate) fn command(&self, tests: Option<&[String]>) -> Command {
        match self {
            Self::Tests(program) => command(program, tests),
            Self::Lints => {
                let mut clippy = cargo(["clippy", "--workspace", "--all-targets", "--locked"]);
                clippy.args(["--quiet", "--", "-D", "warnings"]);
                clippy.env("CARGO_INCREMENTAL", "0");
                clippy
            }
            Self::Documentation => {
                let mut doc = cargo(["doc", "--workspace", "--no-deps", "--locked", "--quiet"]);
                doc.env("RUSTDOCFLAGS", "-D warnings");
                doc.env("CARGO_INCREMENTAL", "0");
                doc
            }
        }
    }
}

fn command(program: &TestProgram, tests: Option<&[String]>) -> Command {
    let mut command = Command::new(&program.executable);
    if !program.needs_a_disk() && has_room(Path::new(MEMORY)) {
        command.env("TMPDIR", MEMORY);
    }
    // A change is judged by the same cases as the one before. Whoever runs a test by hand searches others.
    command.env("PROPTEST_RNG_SEED", "1");
    command.env(xtask::CROWDED, "1");
    // Dozens of Go programs share the processors, and each would spin on all of them in search of work.
    command.env("GOMAXPROCS", "1");
    match tests {
        None => command.args(program.arguments()),
        Some(tests) => command.args(["--test-threads=1", "--exact"]).args(tests),
    };
    command.current_dir(&program.directory);
    command
}

fn has_room(directory: &Path) -> bool {
    // Tests run programs that they have put there.
    rustix::fs::statvfs(directory).is_ok_and(|it| {
        it.f_bavail * it.f_frsize > ROOM && !it.f_flag.contains(StatVfsMountFlags::NOEXEC)
    })
}

/// The same command, run so that it yields.
pub(crate) fn yielding(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "10"])
        .arg(command.get_program())
        .args(command.get_args());
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}
