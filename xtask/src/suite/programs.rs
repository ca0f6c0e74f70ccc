//! The programs that cargo builds of the tests.

use std::path::PathBuf;

use serde::Deserialize;
use xtask::command::{CommandError, cargo, output};

/// One of them: the unit tests of a crate, or a file below `tests/`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TestProgram {
    package: String,
    target: Target,
    /// Which of its tests, if not all.
    part: Option<Part>,
    /// Tests find their data from here.
    pub(crate) directory: PathBuf,
    pub(crate) executable: PathBuf,
}

/// Two programs are run in two parts each: the tests of one module, and the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Only(&'static str),
    Without(&'static str),
}

/// The tests on a node that need the operator for themselves. They get a node of their own.
const ALONE: &str = "alone";
/// The unit tests that have no clock, and so can yield to those that have.
const SIMULATION: &str = "simulation";

#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
struct Target {
    name: String,
    kind: Vec<String>,
}

/// A line of what cargo says, as far as it is about a program.
#[derive(Deserialize)]
struct Message {
    package_id: Option<String>,
    manifest_path: Option<PathBuf>,
    target: Option<Target>,
    profile: Option<Profile>,
    executable: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

impl TestProgram {
    /// Builds them all, and with them the program `testbed`: where that is.
    pub(crate) fn build() -> Result<(Vec<Self>, PathBuf), CommandError> {
        // Always the whole workspace: a part of it would be given other features of its dependencies, and
        // these were compiled a second time.
        let mut build = cargo([
            "test",
            "--workspace",
            "--locked",
            "--no-run",
            "--message-format=json-render-diagnostics",
        ]);
        build.env("CARGO_INCREMENTAL", "0");
        let built = output(&mut build)?;
        let programs = built.lines().filter_map(Self::read);
        let mut executables = built
            .lines()
            .filter_map(|it| serde_json::from_str::<Message>(it).ok()?.executable);
        let program = "testbed";
        let testbed = executables
            .find(|it| it.ends_with(program))
            .ok_or(CommandError::NoExecutable { program })?;
        Ok((programs.flat_map(Self::parts).collect(), testbed))
    }

    fn parts(self) -> Vec<Self> {
        let module = match (self.kind(), self.target.name.as_str()) {
            ("test", "operator_node") => ALONE,
            ("bin", "druid") => SIMULATION,
            _ => return vec![self],
        };
        let parts = [Part::Only(module), Part::Without(module)].map(Some);
        parts
            .map(|part| Self {
                part,
                ..self.clone()
            })
            .into()
    }

    /// Which tests, and how many at once: with more of them, three members of etcd each, pods miss their
    /// deadlines.
    pub(crate) fn arguments(&self) -> Vec<String> {
        // Of those that are alone, the second one waits for the operator, and keeps the node from being made anew.
        let threads = if self.part == Some(Part::Without(ALONE)) {
            3
        } else {
            2
        };
        let filter = match self.part {
            None => None,
            Some(Part::Only(module)) => Some(format!("{module}::")),
            Some(Part::Without(module)) => Some(format!("--skip={module}::")),
        };
        [format!("--test-threads={threads}")]
            .into_iter()
            .chain(filter)
            .collect()
    }

    fn read(line: &str) -> Option<Self> {
        let message: Message = serde_json::from_str(line).ok()?;
        if !message.profile?.test {
            return None;
        }
        // `path+file:///a/druid#0.1.0`, or `path+file:///a/core#druid-core@0.1.0` where they differ.
        let id = message.package_id?;
        let (path, version) = id.split_once('#')?;
        let package = version
            .split_once('@')
            .map_or_else(|| path.rsplit('/').next(), |(name, _)| Some(name))?;
        Some(Self {
            package: package.to_owned(),
            target: message.target?,
            part: None,
            directory: message.manifest_path?.parent()?.to_owned(),
            executable: message.executable?,
        })
    }

    /// `druid rehearse`, or `druid` for its unit tests.
    pub(crate) fn name(&self) -> String {
        let package = &self.package;
        match (self.kind(), self.part) {
            ("test", Some(Part::Only(module))) => {
                format!("{package} {} {module}", self.target.name)
            }
            (_, Some(Part::Only(module))) => format!("{package} {module}"),
            ("test", _) => format!("{package} {}", self.target.name),
            ("bin", _) => format!("{package} (program)"),
            _ => package.clone(),
        }
    }

    /// What repeats it.
    pub(crate) fn again(&self) -> String {
        let target = match self.kind() {
            kind @ ("test" | "bin") => format!("--{kind} {}", self.target.name),
            _ => "--lib".to_owned(),
        };
        let command = format!("cargo test -p {} {target}", self.package);
        match self.part {
            Some(Part::Only(module)) => format!("{command} {module}::"),
            Some(Part::Without(_)) | None => command,
        }
    }

    /// Whether it is about what a kill leaves on a file system. Nodes have their volumes on a disk in any case.
    pub(crate) fn needs_a_disk(&self) -> bool {
        self.target.name == "kill"
    }

    /// Whether it begins with a node, and needs nothing of what it will need later.
    pub(crate) fn has_a_node(&self) -> bool {
        matches!(self.part, Some(Part::Only(ALONE) | Part::Without(ALONE)))
    }

    /// Decisions are made without a clock, and so are their tests.
    pub(crate) fn only_computes(&self) -> bool {
        ["druid-core", "druid-upgrade"].contains(&self.package.as_str())
            || self.part == Some(Part::Only(SIMULATION))
    }

    fn kind(&self) -> &str {
        self.target.kind.first().map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(id: &str, kind: &str, name: &str, test: bool) -> String {
        format!(
            r#"{{"reason":"compiler-artifact","package_id":"{id}","manifest_path":"/a/druid/Cargo.toml",
            "target":{{"kind":["{kind}"],"name":"{name}"}},"profile":{{"test":{test}}},"executable":"/t/x-1"}}"#
        )
    }

    #[test]
    fn a_program_is_called_as_its_command_would() {
        let druid = "path+file:///a/druid#0.1.0";
        let core = "path+file:///a/core#druid-core@0.1.0";
        for (id, kind, target, name, again) in [
            (
                druid,
                "test",
                "rehearse",
                "druid rehearse",
                "cargo test -p druid --test rehearse",
            ),
            (
                druid,
                "bin",
                "druid",
                "druid (program)",
                "cargo test -p druid --bin druid",
            ),
            (
                core,
                "lib",
                "druid_core",
                "druid-core",
                "cargo test -p druid-core --lib",
            ),
        ] {
            let program = TestProgram::read(&line(id, kind, target, true)).unwrap();
            assert_eq!(
                (program.name(), program.again()),
                (name.into(), again.into())
            );
            assert_eq!(program.directory, PathBuf::from("/a/druid"));
        }
    }

    #[test]
    fn the_tests_on_a_node_are_two_parts_that_have_all_of_them() {
        let built = line("path+file:///a/druid#0.1.0", "test", "operator_node", true);
        let parts = TestProgram::read(&built).unwrap().parts();
        let [alone, shared] = parts.try_into().unwrap();
        assert_eq!(alone.name(), "druid operator_node alone");
        assert_eq!(alone.arguments().last().unwrap(), "alone::");
        assert_eq!(shared.arguments()[1..], ["--skip=alone::"]);
        assert!(alone.again().ends_with("--test operator_node alone::"));
    }

    #[test]
    fn the_simulation_yields_and_the_other_unit_tests_do_not() {
        let built = line("path+file:///a/druid#0.1.0", "bin", "druid", true);
        let parts = TestProgram::read(&built).unwrap().parts();
        let [simulation, rest] = parts.try_into().unwrap();
        assert_eq!(simulation.name(), "druid simulation");
        assert_eq!(
            simulation.again(),
            "cargo test -p druid --bin druid simulation::"
        );
        assert!(simulation.only_computes() && !rest.only_computes() && !rest.has_a_node());
        assert_eq!(rest.arguments()[1..], ["--skip=simulation::"]);
    }

    #[test]
    fn what_is_no_test_is_left_out() {
        let druid = "path+file:///a/druid#0.1.0";
        assert_eq!(TestProgram::read(&line(druid, "bin", "druid", false)), None);
        for other in [r#"{"reason":"build-finished","success":true}"#, "warning"] {
            assert_eq!(TestProgram::read(other), None);
        }
    }
}
