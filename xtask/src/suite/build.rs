//! Builds all tests, and lints all code on the way.

use std::path::PathBuf;
use std::process::Command;

use serde::Deserialize;
use thiserror::Error;
use xtask::command::{CommandError, cargo, each_line, output};
use xtask::root;

/// What cargo has made.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Built {
    pub(crate) executables: Vec<Executable>,
    /// Of rustc, clippy and rustdoc.
    warnings: usize,
}

/// A program, or the tests of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Executable {
    pub(crate) package: String,
    pub(crate) target: Target,
    pub(crate) is_test: bool,
    /// That of its package.
    pub(crate) directory: PathBuf,
    pub(crate) path: PathBuf,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) kind: Vec<String>,
}

#[derive(Debug, Error)]
#[error("the code has {0} warnings, which stand above; it is to have none")]
pub(crate) struct Warnings(usize);

/// A line of what cargo says.
#[derive(Deserialize)]
struct Message {
    package_id: Option<String>,
    manifest_path: Option<PathBuf>,
    target: Option<Target>,
    profile: Option<Profile>,
    executable: Option<PathBuf>,
    #[serde(rename = "message")]
    diagnostic: Option<Diagnostic>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

#[derive(Deserialize)]
struct Diagnostic {
    level: String,
}

/// A cargo with these takes what the check has compiled.
pub(crate) fn environment() -> [(&'static str, PathBuf); 2] {
    let wrapper = root().join("xtask/rustc-with-lints");
    [
        ("RUSTC_WORKSPACE_WRAPPER", wrapper),
        ("CARGO_INCREMENTAL", "0".into()),
    ]
}

fn command(message_format: &str) -> Command {
    // Always the whole workspace: a part of it would be given other features of its dependencies, and
    // these were compiled a second time.
    let mut build = cargo(["test", "--workspace", "--locked", "--no-run"]);
    build.args(["--message-format", message_format]);
    build.envs(environment());
    build
}

impl Built {
    /// `linked` hears of each executable as soon as it is there.
    pub(crate) fn now(mut linked: impl FnMut(&Executable)) -> Result<Self, CommandError> {
        each_line(&mut command("json-render-diagnostics"), |line| {
            Self::read(line).executables.iter().for_each(&mut linked);
        })?;
        // Warnings are either shown or in the JSON. Cargo remembers them, so the second time compiles nothing.
        Ok(Self::read(&output(command("json").arg("--quiet"))?))
    }

    fn read(lines: &str) -> Self {
        let mut built = Self::default();
        let messages = lines.lines().flat_map(serde_json::from_str::<Message>);
        for message in messages {
            let level = message.diagnostic.as_ref().map(|it| it.level.as_str());
            built.warnings += usize::from(level == Some("warning"));
            built.executables.extend(message.executable());
        }
        built
    }

    pub(crate) fn without_warnings(&self) -> Result<(), Warnings> {
        match self.warnings {
            0 => Ok(()),
            warnings => Err(Warnings(warnings)),
        }
    }
}

impl Executable {
    /// Whether it is this program, and not its tests.
    pub(crate) fn is_program(&self, name: &str) -> bool {
        !self.is_test && self.target.name == name
    }
}

impl Message {
    fn executable(self) -> Option<Executable> {
        // `path+file:///a/druid#0.1.0`, or `path+file:///a/core#druid-etcd-core@0.1.0` where they differ.
        let id = self.package_id?;
        let (path, version) = id.split_once('#')?;
        let package = version
            .split_once('@')
            .map_or_else(|| path.rsplit('/').next(), |(name, _)| Some(name))?;
        Some(Executable {
            package: package.to_owned(),
            target: self.target?,
            is_test: self.profile?.test,
            directory: self.manifest_path?.parent()?.to_owned(),
            path: self.executable?,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn artifact(id: &str, name: &str, test: bool) -> String {
        let artifact = json!({
            "reason": "compiler-artifact", "package_id": id, "manifest_path": "/a/b/Cargo.toml",
            "target": { "kind": ["bin"], "name": name }, "profile": { "test": test },
            "executable": format!("/t/{name}-{test}"),
        });
        artifact.to_string()
    }

    #[test]
    fn a_program_is_not_taken_for_its_tests() {
        let built = Built::read(
            &[
                artifact("path+file:///a/testbed#0.1.0", "testbed", true),
                artifact("path+file:///a/testbed#0.1.0", "testbed", false),
                artifact("path+file:///a/core#druid-etcd-core@0.1.0", "other", true),
                r#"{"reason":"build-finished","success":true}"#.to_owned(),
                "warning".to_owned(),
            ]
            .join("\n"),
        );
        let packages: Vec<_> = built.executables.iter().map(|it| &it.package).collect();
        assert_eq!(packages, ["testbed", "testbed", "druid-etcd-core"]);
        assert_eq!(built.executables[0].directory, PathBuf::from("/a/b"));
        let program = |name| built.executables.iter().find(|it| it.is_program(name));
        assert!(program("testbed").unwrap().path.ends_with("testbed-false"));
        assert_eq!(program("other"), None);
        assert!(built.without_warnings().is_ok());
    }

    #[test]
    fn a_build_has_the_warnings_of_clippy_and_of_rustdoc() {
        let package = tempfile::tempdir().unwrap();
        let manifest = "package = { name = 'a', edition = '2024' }\nlib.path = 'a.rs'\n[workspace]";
        let source = "/// See [`Nothing`].\npub fn a() -> u8 { return 1; }";
        std::fs::write(package.path().join("Cargo.toml"), manifest).unwrap();
        std::fs::write(package.path().join("a.rs"), source).unwrap();
        let mut build = cargo([
            "build",
            "--quiet",
            "--message-format=json",
            "--manifest-path",
        ]);
        build.arg(package.path().join("Cargo.toml"));
        build.env("CARGO_TARGET_DIR", package.path().join("target"));
        // The second time they are what cargo remembers.
        for _ in 0..2 {
            let said = output(build.envs(environment())).unwrap();
            for lint in ["clippy::needless_return", "rustdoc::broken_intra_doc_links"] {
                assert!(said.contains(lint), "{lint}: {said}");
            }
            assert!(Built::read(&said).without_warnings().is_err());
        }
    }
}
