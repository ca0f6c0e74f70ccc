//! Builds the test binaries and finds them in cargo's JSON messages.

use std::path::PathBuf;

use serde::Deserialize;
use xtask::command::{CommandError, cargo, line, output};
use xtask::step_times::Step;

use super::targets::{TargetsError, builds_for};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TestBinary {
    /// The directory of the package, in which cargo would run the binary.
    pub(super) directory: PathBuf,
    /// The name of an integration test target, or `lib` or `bin` for unit tests.
    pub(super) target: String,
    pub(super) path: PathBuf,
}

#[derive(Deserialize)]
struct Artifact {
    manifest_path: PathBuf,
    target: TargetSpec,
    profile: Profile,
    executable: PathBuf,
}

#[derive(Deserialize)]
pub(super) struct TargetSpec {
    pub(super) name: String,
    kind: Vec<String>,
}

impl TargetSpec {
    /// Returns the name of an integration test target, and the kind of any other target.
    pub(super) fn label(&self) -> &str {
        let kind = self.kind.last().filter(|kind| *kind != "test");
        kind.unwrap_or(&self.name)
    }
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

pub(super) const LIB: &str = "lib";
/// This target has `test = false`, so even `--all-targets` omits it.
pub(super) const INTEGRATION: &str = "integration";
pub(super) const SELECT_INTEGRATION: &str = "--test=integration";

/// Returns the binaries that can have a group whose name contains one of the words, or all binaries if there is no word.
pub(super) fn binaries_for(words: &[String]) -> Result<Vec<TestBinary>, TargetsError> {
    if words.is_empty() {
        let regular = binaries(&["--workspace"])?;
        let integration = binaries(&["--workspace", SELECT_INTEGRATION])?;
        return Ok([regular, integration].concat());
    }

    let mut built = Vec::new();
    for flags in builds_for(words)? {
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        built.extend(binaries(&flags)?);
    }
    Ok(built)
}

/// Returns the binaries that `cargo test` runs with these flags.
pub(super) fn binaries(flags: &[&str]) -> Result<Vec<TestBinary>, CommandError> {
    let mut build = cargo([
        "test",
        "--locked",
        "--no-run",
        "--message-format=json-render-diagnostics",
    ]);
    let _step = Step::start(line(build.args(flags)));
    Ok(output(&mut build)?.lines().filter_map(parse).collect())
}

fn parse(message: &str) -> Option<TestBinary> {
    let artifact: Artifact = serde_json::from_str(message).ok()?;
    artifact.profile.test.then_some(TestBinary {
        directory: artifact.manifest_path.parent()?.to_owned(),
        target: artifact.target.label().to_owned(),
        path: artifact.executable,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_test_binaries_are_found() {
        let target = |kind: &str, test: bool| {
            let message = json!({
                "manifest_path": "/a/api/Cargo.toml", "executable": "/t/wire-1",
                "target": { "kind": [kind], "name": "wire" }, "profile": { "test": test },
            });
            parse(&message.to_string()).map(|binary| binary.target)
        };
        assert_eq!(target("bin", false), None);
        assert_eq!(target("bin", true), Some("bin".to_owned()));
        assert_eq!(target("test", true), Some("wire".to_owned()));
        assert_eq!(parse(r#"{"reason":"build-finished"}"#), None);
    }
}
