//! A unit of parallel test execution: the tests of one binary, or of one of its modules, in one process.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::fs::StatVfsMountFlags;
use xtask::command::{CommandError, output};

use super::build::{self, Executable};

/// An in-memory file system. Tests sync thousands of small files, which takes minutes on a disk.
const MEMORY: &str = "/dev/shm";

/// Required free space, above the peak usage of the tests.
const ROOM: u64 = 8 << 30;

/// Runs a process tree with 2 ms of timer slack and no wakeup preemption, where supported. Dozens of Go processes wake
/// up thousands of times per second and would otherwise preempt each other.
const FEWER_SWITCHES: &str =
    r#"echo 2000000 > /proc/$$/timerslack_ns; chrt --batch --pid 0 $$; exec "$@""#;

/// A search has gigabytes of small objects, and is a seventh quicker with them in pages of 2 MiB.
const LARGE_PAGES: &str =
    "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=67108864:glibc.malloc.tcache_count=4096";

/// The tests that share a node and its operator.
const ON_A_NODE: &str = "operator_node";
/// Tests that require exclusive use of the operator. They get their own node.
const ALONE: &str = "operator_node alone";
/// Unit tests without timeouts, which can run at low priority.
const SIMULATION: &str = "simulation";
/// The module name of ignored tests that only `--full` runs.
const SLOW: &str = "slow";
/// The job that builds and installs the object stores for other jobs.
const STORES: &str = "stores_installed";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    executable: Executable,
    /// The name of this test group within its package.
    part: String,
    tests: Vec<String>,
    /// Whether these are the slow tests of the part.
    is_slow: bool,
}

impl Job {
    /// Together they have every test of the program once. Without `full`, slow tests are counted as skipped.
    pub(crate) fn all_of(executable: &Executable, full: bool) -> Result<Vec<Self>, CommandError> {
        let listed = output(Command::new(&executable.path).arg("--list"))?;
        let tests = listed.lines().filter_map(|it| it.strip_suffix(": test"));
        Ok(Self::split(executable, tests, full))
    }

    fn split<'a>(
        executable: &Executable,
        tests: impl Iterator<Item = &'a str>,
        full: bool,
    ) -> Vec<Self> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for test in tests {
            let is_slow = full && test.split("::").any(|it| it == SLOW);
            let part = parts.entry((part(executable, test), is_slow)).or_default();
            part.push(test.to_owned());
        }
        let job = |((part, is_slow), tests): ((&str, _), _)| Self {
            executable: executable.clone(),
            part: part.to_owned(),
            tests,
            is_slow,
        };
        parts.into_iter().map(job).collect()
    }

    /// `druid rehearse`, or `druid-etcd-core` for the unit tests of that library.
    pub(crate) fn name(&self) -> String {
        let slow = if self.is_slow { SLOW } else { "" };
        let words = [self.executable.package.as_str(), &self.part, slow];
        let words: Vec<_> = words.into_iter().filter(|it| !it.is_empty()).collect();
        words.join(" ")
    }

    /// Returns the command that reruns the job.
    pub(crate) fn again(&self) -> String {
        let full = if self.is_slow { " --full" } else { "" };
        format!("cargo xtask test{full} '{}'", self.name())
    }

    /// Returns whether the job is CPU-bound and has no timeouts, so that it can run at low priority.
    pub(crate) fn only_computes(&self) -> bool {
        ["druid-etcd-core", "druid-upgrade"].contains(&self.executable.package.as_str())
            || [SIMULATION, STORES].contains(&self.part.as_str())
    }

    /// Returns whether the job starts a node first, which delays its peak load.
    fn has_a_node(&self) -> bool {
        [ON_A_NODE, ALONE].contains(&self.part.as_str())
    }

    /// Returns whether the job tests file system state after a kill. Node volumes are always on disk.
    fn needs_a_disk(&self) -> bool {
        self.part == "kill"
    }

    /// Returns whether the job starts dozens of etcd processes, which all require free space.
    pub(crate) fn starts_many_etcds(&self) -> bool {
        let parts = ["(program)", "preflight", "providers", "rehearse"];
        self.executable.package == "druid" && parts.contains(&self.part.as_str())
    }

    /// Returns the job's peak load. A node runs several clusters and appears idle between them.
    pub(crate) fn weight(&self) -> usize {
        if self.has_a_node() {
            2
        } else {
            usize::from(!self.only_computes())
        }
    }

    /// Returns the extra time for the job's load to build up before another job starts.
    pub(crate) fn time_to_settle(&self) -> Duration {
        Duration::from_secs(if self.has_a_node() { 45 } else { 0 })
    }

    /// Returns the number of concurrent tests. With more, pods time out. Among exclusive tests, the second waits for
    /// the operator and keeps the node from being recreated.
    fn threads(&self) -> usize {
        if self.part == ON_A_NODE { 3 } else { 2 }
    }

    /// Restricts the job to `tests`.
    pub(crate) fn only(self, tests: Vec<String>) -> Self {
        Self { tests, ..self }
    }

    /// Builds the command. With `in_turn`, tests run sequentially.
    pub(crate) fn command(&self, in_turn: bool) -> Command {
        let before: &[&str] = match (self.only_computes(), in_turn) {
            (true, _) => &["nice", "-n", "10"],
            (false, false) => &["sh", "-c", FEWER_SWITCHES, "sh"],
            (false, true) => &["env"],
        };
        let mut command = Command::new(before[0]);
        command.args(&before[1..]).arg(&self.executable.path);
        if !self.needs_a_disk() && has_room(Path::new(MEMORY)) {
            command.env("TMPDIR", MEMORY);
        }
        // A fixed seed tests every change with the same cases. Manual runs explore other cases.
        command.env("PROPTEST_RNG_SEED", "1");
        command.env(xtask::CROWDED, "1");
        // Dozens of Go processes share the CPUs, and each scheduler would spin on all of them.
        command.env("GOMAXPROCS", "1");
        if self.only_computes() {
            command.env("GLIBC_TUNABLES", LARGE_PAGES);
        }
        if self.part == "install" {
            command.envs(build::environment());
        }
        let threads = if in_turn { 1 } else { self.threads() };
        command.arg(format!("--test-threads={threads}"));
        command.args(self.is_slow.then_some("--include-ignored"));
        command.arg("--exact").args(&self.tests);
        command.current_dir(&self.executable.directory);
        command
    }
}

/// Returns the group that a test runs in.
fn part<'a>(executable: &'a Executable, test: &'a str) -> &'a str {
    let target = &executable.target;
    let modules: Vec<_> = test.split("::").collect();
    let kind = target.kind.first().map_or("", String::as_str);
    match (kind, target.name.as_str(), modules.as_slice()) {
        ("test", "integration", [ON_A_NODE, "alone", ..]) => ALONE,
        ("test", "integration", [module, _, ..]) => module,
        ("test", name, _) => name,
        ("bin", _, modules) if modules.contains(&SIMULATION) => SIMULATION,
        ("bin", ..) => "(program)",
        _ => "",
    }
}

fn has_room(directory: &Path) -> bool {
    // Tests execute binaries from this directory.
    rustix::fs::statvfs(directory).is_ok_and(|it| {
        it.f_bavail * it.f_frsize > ROOM && !it.f_flag.contains(StatVfsMountFlags::NOEXEC)
    })
}

#[cfg(test)]
mod tests {
    use super::super::build::Target;
    use super::*;

    fn jobs(package: &str, kind: &str, name: &str, tests: &[&str]) -> Vec<Job> {
        let executable = Executable {
            package: package.to_owned(),
            target: Target {
                name: name.to_owned(),
                kind: vec![kind.to_owned()],
            },
            is_test: true,
            directory: "/a".into(),
            path: "/t/x-1".into(),
        };
        Job::split(&executable, tests.iter().copied(), true)
    }

    fn names(jobs: &[Job]) -> Vec<String> {
        jobs.iter().map(Job::name).collect()
    }

    #[test]
    fn binary_is_named_after_its_package_and_file() {
        let of = |kind, name| names(&jobs("druid-etcd-core", kind, name, &["a::b", "c"]));
        assert_eq!(of("lib", "druid_core"), ["druid-etcd-core"]);
        assert_eq!(of("test", "wire"), ["druid-etcd-core wire"]);
        assert_eq!(of("bin", "druid-etcd-core"), ["druid-etcd-core (program)"]);
    }

    #[test]
    fn the_modules_of_the_integration_tests_are_jobs_that_have_all_of_them() {
        let tests = [
            "at_the_top",
            "operator_node::tls::a",
            "operator_node::alone::webhook::b",
            "server::c",
            "server::life::d",
        ];
        let jobs = jobs("druid", "test", "integration", &tests);
        assert_eq!(
            names(&jobs),
            [
                "druid integration",
                "druid operator_node",
                "druid operator_node alone",
                "druid server"
            ]
        );
        let run: Vec<_> = jobs.iter().flat_map(|it| &it.tests).collect();
        assert_eq!(run, tests);
        let weights: Vec<_> = jobs.iter().map(Job::weight).collect();
        assert_eq!(weights, [1, 2, 2, 1]);
    }

    #[test]
    fn only_slow_tests_run_although_they_are_ignored() {
        let jobs = jobs("druid", "test", "integration", &["a::b", "a::slow::c"]);
        assert_eq!(names(&jobs), ["druid a", "druid a slow"]);
        let runs_ignored = |job: &Job| {
            job.command(false)
                .get_args()
                .any(|it| it == "--include-ignored")
        };
        assert!(!runs_ignored(&jobs[0]) && runs_ignored(&jobs[1]));
    }

    #[test]
    fn the_simulation_yields_and_the_other_unit_tests_do_not() {
        let tests = ["operator::etcds::simulation::a", "operator::etcds::b"];
        let jobs = jobs("druid", "bin", "druid", &tests);
        assert_eq!(names(&jobs), ["druid (program)", "druid simulation"]);
        let programs: Vec<_> = jobs.iter().map(|it| it.command(false)).collect();
        let programs: Vec<_> = programs.iter().map(Command::get_program).collect();
        assert_eq!(programs, ["sh", "nice"]);
    }
}
