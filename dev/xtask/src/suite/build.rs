//! Builds the test binaries and finds them in cargo's JSON messages.

use std::path::PathBuf;

use serde::Deserialize;
use xtask::command::{CommandError, cargo, line, output};
use xtask::step_times::Step;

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
    target: Target,
    profile: Profile,
    executable: PathBuf,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Selects the target that has `test = false`, which even `--all-targets` omits.
pub(super) const INTEGRATION: &str = "--test=integration";

pub(super) fn all_binaries() -> Result<Vec<TestBinary>, CommandError> {
    // A single package would enable other features of its dependencies, and cargo would compile them again.
    Ok([
        binaries(&["--workspace"])?,
        binaries(&["--workspace", INTEGRATION])?,
    ]
    .concat())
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
    let Target { name, mut kind } = artifact.target;
    artifact.profile.test.then_some(TestBinary {
        directory: artifact.manifest_path.parent()?.to_owned(),
        target: kind.pop().filter(|kind| kind != "test").unwrap_or(name),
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
