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

/// The tests on a node are two parts, each with a node of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Those that need the operator for themselves, one after the other.
    Alone,
    /// The others, which share one.
    Shared,
}

/// What the names of tests have that need the operator for themselves.
const ALONE: &str = "alone::";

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
        if self.target.name != "operator_node" {
            return vec![self];
        }
        let parts = [Part::Alone, Part::Shared].map(Some);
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
        let words: &[&str] = match self.part {
            None => &["--test-threads=2"],
            // The second one waits for the operator, and keeps the node from being made anew for each.
            Some(Part::Alone) => &["--test-threads=2", ALONE],
            Some(Part::Shared) => &["--test-threads=3", "--skip", ALONE],
        };
        words.iter().map(|it| (*it).to_owned()).collect()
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
        match self.kind() {
            "test" if self.part == Some(Part::Alone) => {
                format!("{} {} alone", self.package, self.target.name)
            }
            "test" => format!("{} {}", self.package, self.target.name),
            "bin" => format!("{} (program)", self.package),
            _ => self.package.clone(),
        }
    }

    /// What repeats it.
    pub(crate) fn again(&self) -> String {
        let package = &self.package;
        match self.kind() {
            "test" if self.part == Some(Part::Alone) => {
                format!(
                    "cargo test -p {package} --test {} {ALONE}",
                    self.target.name
                )
            }
            "test" => format!("cargo test -p {package} --test {}", self.target.name),
            "bin" => format!("cargo test -p {package} --bin {}", self.target.name),
            _ => format!("cargo test -p {package} --lib"),
        }
    }

    /// Not those of a file below `tests/`, which may start a whole Kubernetes.
    pub(crate) fn is_unit_tests(&self) -> bool {
        self.kind() != "test"
    }

    /// Whether it begins with a node, and needs nothing of what it will need later.
    pub(crate) fn has_a_node(&self) -> bool {
        self.part.is_some()
    }

    /// Decisions are made without a clock, and so are their tests.
    pub(crate) fn is_of_core(&self) -> bool {
        ["druid-core", "druid-upgrade"].contains(&self.package.as_str())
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
        assert_eq!(alone.arguments().last().unwrap(), ALONE);
        assert_eq!(shared.arguments()[1..], ["--skip", ALONE]);
        assert!(alone.again().ends_with("--test operator_node alone::"));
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
