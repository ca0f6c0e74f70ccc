//! Divides the tests into groups, and assigns each group to a tier.
//!
//! A group runs in one process, so its tests can share an expensive fixture such as a Kubernetes node. That
//! rules out cargo-nextest, which starts a process for each test.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::fs::{Access, access, statvfs};
use xtask::command::{CommandError, output};

use super::build::{INTEGRATION, LIB, TestBinary};

/// The total [`Group::slots`] that run at the same time. Most tests wait for an election, a timeout or a pod, so
/// this exceeds the two CPUs that the suite requires.
pub(super) const SLOTS: usize = 4;

/// The tests that share one node and one operator.
pub(super) const SHARED_NODE: &str = "druid operator_node";

/// The tests that build and download the object store servers if the cache lacks them.
pub(super) const INSTALLS_STORES: &str = "druid stores_installed";

/// The tests that each start a cluster with three nodes.
pub(super) const ZONES: &str = "scenarios zones";

/// The prefixes of the groups that start a node or create a network namespace.
const REQUIRE_ROOT: [&str; 7] = [
    SHARED_NODE,
    "druid kubernetes_node",
    "druid operator_chart",
    "testbed cluster",
    "scenarios demo",
    "scenarios fleet",
    ZONES,
];

/// The deadlines detect a hang. They allow for a machine of half the usual speed, and for the installation of tools.
const DEADLINE: Duration = Duration::from_mins(25);
const LONG_DEADLINE: Duration = Duration::from_mins(40);
const TIME_PER_SLOW_TEST: Duration = Duration::from_mins(10);

/// Tests call fsync on thousands of small files, which takes minutes on a disk.
const TMPFS: &str = "/dev/shm";
const MIN_TMPFS_BYTES: u64 = 8 << 30;

/// Each tier includes the tiers before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    Quick,
    Default,
    Full,
    Nightly,
    /// Benchmarks and hour-long searches, which are started with `cargo test -- --ignored`.
    Manual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Regular,
    /// Marked `#[ignore = "tools: ..."]`, so that `cargo test` installs nothing.
    Tools,
    /// Marked `#[ignore = "long: ..."]`, so that `cargo test` takes minutes.
    Long,
    /// In a module named `timing`. The test asserts on latency or throughput, so nothing may run beside it.
    Timing,
    /// Marked `#[ignore = "slow: ..."]`.
    Slow,
    /// Marked `#[ignore = "nightly: ..."]`. The test repeats a scenario many times, or compiles druid again.
    Nightly,
    /// Ignored for another reason.
    Manual,
}

impl Tier {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Default => "default",
            Self::Full => "full",
            Self::Nightly => "nightly",
            Self::Manual => "manual",
        }
    }
}

impl Kind {
    /// The kinds that have a suffix.
    const NAMED: [Self; 5] = [
        Self::Tools,
        Self::Long,
        Self::Timing,
        Self::Slow,
        Self::Nightly,
    ];

    fn suffix(self) -> &'static str {
        match self {
            Self::Regular | Self::Manual => "",
            Self::Tools => " tools",
            Self::Long => " long",
            Self::Timing => " timing",
            Self::Slow => " slow",
            Self::Nightly => " nightly",
        }
    }

    /// Returns `None` for `#[ignore = "subprocess: ..."]`, which marks an entry point that another test executes.
    fn of(test: &str, ignore_reason: Option<&str>) -> Option<Self> {
        let marker = ignore_reason.map(|reason| reason.split(':').next().unwrap_or_default());
        match marker {
            Some("subprocess") => None,
            Some("slow") => Some(Self::Slow),
            Some("nightly") => Some(Self::Nightly),
            None | Some("tools" | "long") if has_module(test, "timing") => Some(Self::Timing),
            Some("tools") => Some(Self::Tools),
            Some("long") => Some(Self::Long),
            Some(_) => Some(Self::Manual),
            None => Some(Self::Regular),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    binary: TestBinary,
    /// The package directory, followed by the test target or module.
    scope: String,
    kind: Kind,
    tests: Vec<String>,
}

impl Group {
    /// Returns groups that contain each test of the binary exactly once.
    pub(super) fn list(binary: &TestBinary) -> Result<Vec<Self>, CommandError> {
        let command = || Command::new(&binary.path);
        let all = output(command().arg("--list"))?;
        let ignored = output(command().args(["--list", "--ignored"]))?;
        // The harness prints the reason only when it skips the test. The empty filter matches no test, and
        // prevents an unfiltered run if no test is ignored.
        let reasons = output(command().args(["--exact", ""]).args(test_names(&ignored)))?;
        Ok(Self::split(binary, test_names(&all), &reasons))
    }

    pub(super) fn split<'a>(
        binary: &TestBinary,
        tests: impl Iterator<Item = &'a str>,
        reasons: &str,
    ) -> Vec<Self> {
        let reasons: BTreeMap<_, _> = reasons
            .lines()
            .filter_map(|line| line.strip_prefix("test ")?.split_once(" ... ignored"))
            .collect();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for test in tests {
            let reason = reasons.get(test).map(|rest| rest.trim_start_matches(", "));
            if let Some(kind) = Kind::of(test, reason) {
                let scope = scope(&binary.directory, &binary.target, test);
                let tests = groups.entry((scope, kind)).or_default();
                tests.push(test.to_owned());
            }
        }
        let group = |((scope, kind), tests)| Self {
            binary: binary.clone(),
            scope,
            kind,
            tests,
        };
        groups.into_iter().map(group).collect()
    }

    /// Returns a name such as `api lib` or `druid rehearse slow`.
    pub(super) fn name(&self) -> String {
        format!("{}{}", self.scope, self.kind.suffix())
    }

    /// Returns whether one of the binaries runs the group's tests without `--ignored`.
    pub(super) fn runs_by_default_in(&self, binaries: &[TestBinary]) -> bool {
        self.kind == Kind::Regular && binaries.contains(&self.binary)
    }

    pub(super) fn len(&self) -> usize {
        self.tests.len()
    }

    pub(super) fn tests(&self) -> &[String] {
        &self.tests
    }

    pub(super) fn with_tests(self, tests: Vec<String>) -> Self {
        Self { tests, ..self }
    }

    pub(super) fn tier(&self) -> Tier {
        let requires_root = REQUIRE_ROOT
            .iter()
            .any(|prefix| self.scope.starts_with(prefix));
        match self.kind {
            Kind::Manual => Tier::Manual,
            Kind::Nightly => Tier::Nightly,
            Kind::Slow => Tier::Full,
            Kind::Regular | Kind::Tools | Kind::Long | Kind::Timing if requires_root => {
                Tier::Default
            }
            Kind::Regular | Kind::Tools | Kind::Long | Kind::Timing => Tier::Quick,
        }
    }

    /// Returns how many of the [`SLOTS`] the group occupies.
    pub(super) fn slots(&self) -> usize {
        match (self.kind, self.scope.as_str()) {
            (Kind::Timing, _) => SLOTS,
            (_, SHARED_NODE) => 3,
            (_, ZONES) => 2,
            _ => 1,
        }
    }

    /// Returns how many tests of the group run at the same time. A shared fixture lives only while a test holds
    /// it, so with one thread each test would start its own.
    pub(super) fn threads(&self) -> usize {
        match (self.kind, self.scope.as_str()) {
            (Kind::Timing, _) | (_, ZONES) => 1,
            (_, SHARED_NODE) => 3,
            _ => 2,
        }
    }

    /// Returns how long the group may run before it is killed.
    pub(super) fn deadline(&self) -> Duration {
        match (self.kind, self.scope.as_str()) {
            (Kind::Slow | Kind::Nightly, _) => {
                let tests = u32::try_from(self.len()).unwrap_or(u32::MAX);
                DEADLINE + TIME_PER_SLOW_TEST * tests
            }
            (_, SHARED_NODE | INSTALLS_STORES) => LONG_DEADLINE,
            _ => DEADLINE,
        }
    }

    pub(super) fn command(&self, threads: usize) -> Command {
        // The tests end with the runner, even if a signal reaches only the runner.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(&self.binary.path);
        command.current_dir(&self.binary.directory);
        command.arg(format!("--test-threads={threads}"));
        command
            .args(["--include-ignored", "--exact"])
            .args(&self.tests);
        // The `kill` tests check what a crash leaves on a real file system.
        if self.scope != "druid kill" && is_usable(Path::new(TMPFS)) {
            command.env("TMPDIR", TMPFS);
        }
        // Every commit is tested with the same generated cases. Plain `cargo test` generates new ones.
        command.env("PROPTEST_RNG_SEED", "1");
        command.env(xtask::CROWDED, "1");
        // Dozens of etcd and Kubernetes processes share the CPUs.
        command.env("GOMAXPROCS", "1");
        command
    }
}

fn test_names(listing: &str) -> impl Iterator<Item = &str> {
    listing
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
}

fn has_module(test: &str, name: &str) -> bool {
    test.split("::").any(|module| module == name)
}

fn scope(package: &Path, target: &str, test: &str) -> String {
    let package = package.file_name().unwrap_or_default().display();
    let modules: Vec<_> = test.split("::").collect();

    let part = match (target, modules.as_slice()) {
        // These tests restart or break the operator, so they get a node of their own.
        (INTEGRATION, ["operator_node", "alone", ..]) => "operator_node alone",
        (INTEGRATION, [module, _, ..]) => module,
        (LIB, _) if package.to_string() == "operator" && has_module(test, "simulation") => {
            "simulation"
        }
        (target, _) => target,
    };
    format!("{package} {part}")
}

/// Returns the names that the groups of a target can have, or start with. `modules` are the top-level modules of the integration
/// tests.
pub(super) fn possible_names(package: &Path, target: &str, modules: &[String]) -> Vec<String> {
    // One test for each rule of `scope`.
    let mut tests = vec!["test".to_owned()];
    tests.push(match target {
        INTEGRATION => "operator_node::alone::test".to_owned(),
        _ => "simulation::test".to_owned(),
    });
    tests.extend(modules.iter().map(|module| format!("{module}::test")));

    let mut names = Vec::new();
    for test in tests {
        let scope = scope(package, target, &test);
        names.extend(Kind::NAMED.map(|kind| format!("{scope}{}", kind.suffix())));
    }
    names
}

/// Returns whether the directory has enough free space and allows tests to execute the files that they create.
fn is_usable(directory: &Path) -> bool {
    statvfs(directory).is_ok_and(|mount| mount.f_bavail * mount.f_frsize > MIN_TMPFS_BYTES)
        && allows_execution(directory)
}

/// Probes with a file, because `statvfs` has no flag for `noexec` on macOS, where xtask builds releases.
fn allows_execution(directory: &Path) -> bool {
    let probe = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempfile_in(directory);
    probe.is_ok_and(|file| access(file.path(), Access::EXEC_OK).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_grouped_by_module_and_assigned_to_tiers() {
        let binary = TestBinary {
            directory: "/a/druid".into(),
            target: "integration".to_owned(),
            path: "/t/integration-1".into(),
        };
        let tests = "operator_node::a operator_node::alone::b kill::c kill::disk::d kill::timing::e \
                     kill::hours kill::child kill::bench kill::s3 kill::waits kill::sweep";
        let reasons = "test kill::hours ... ignored, slow: hours\n\
                       test kill::sweep ... ignored, nightly: every step\n\
                       test kill::waits ... ignored, long: elections\n\
                       test kill::child ... ignored, subprocess: of c\n\
                       test kill::s3 ... ignored, tools: a server\n\
                       test kill::bench ... ignored\n";
        let groups = Group::split(&binary, tests.split(' '), reasons);
        let found: Vec<_> = groups
            .iter()
            .map(|it| (it.name(), it.tier(), it.len(), it.slots()))
            .collect();
        let expected = [
            ("druid kill".to_owned(), Tier::Quick, 2, 1),
            ("druid kill tools".to_owned(), Tier::Quick, 1, 1),
            ("druid kill long".to_owned(), Tier::Quick, 1, 1),
            ("druid kill timing".to_owned(), Tier::Quick, 1, SLOTS),
            ("druid kill slow".to_owned(), Tier::Full, 1, 1),
            ("druid kill nightly".to_owned(), Tier::Nightly, 1, 1),
            ("druid kill".to_owned(), Tier::Manual, 1, 1),
            ("druid operator_node".to_owned(), Tier::Default, 1, 3),
            ("druid operator_node alone".to_owned(), Tier::Default, 1, 1),
        ];
        assert_eq!(found, expected);
    }
}
