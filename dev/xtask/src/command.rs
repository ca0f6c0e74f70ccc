//! Runs cargo and other commands.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use serde::Deserialize;
use thiserror::Error;

use crate::root;

#[derive(Debug, Error)]
pub enum CommandError {
    #[error("cannot run `{line}`: {source}")]
    Start {
        line: String,
        source: std::io::Error,
    },
    #[error("`{line}` failed ({status})")]
    Failed { line: String, status: ExitStatus },
    #[error("cargo built `{program}` but did not report its path")]
    NoExecutable { program: &'static str },
}

/// Returns a command that runs the invoking cargo in the repository root.
pub fn cargo<'a>(args: impl IntoIterator<Item = &'a str>) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    command.args(args).current_dir(root());
    command
}

/// Formats a command as a shell command line.
pub fn line(command: &Command) -> String {
    let program = command.get_program().to_string_lossy();
    let name = program.rsplit('/').next().unwrap_or(&program).to_owned();
    let args = command.get_args().map(|arg| {
        let arg = arg.to_string_lossy();
        if arg.is_empty() || arg.contains(|c: char| c.is_whitespace() || "*'\"$".contains(c)) {
            format!("'{}'", arg.replace('\'', "'\\''"))
        } else {
            arg.into_owned()
        }
    });
    std::iter::once(name)
        .chain(args)
        .collect::<Vec<_>>()
        .join(" ")
}

fn not_started(command: &Command) -> impl Fn(std::io::Error) -> CommandError {
    move |source| CommandError::Start {
        line: line(command),
        source,
    }
}

fn succeeded(command: &Command, status: ExitStatus) -> Result<(), CommandError> {
    status
        .success()
        .then_some(())
        .ok_or_else(|| CommandError::Failed {
            line: line(command),
            status,
        })
}

/// Runs a command with inherited standard streams.
pub fn run(command: &mut Command) -> Result<ExitStatus, CommandError> {
    command.status().map_err(not_started(command))
}

/// Runs a command without stdin and requires success.
pub fn succeed(command: &mut Command) -> Result<(), CommandError> {
    let status = run(command.stdin(Stdio::null()))?;
    succeeded(command, status)
}

/// Runs a command, requires success and returns its stdout.
pub fn output(command: &mut Command) -> Result<String, CommandError> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(not_started(command))?;
    succeeded(command, output.status)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command with `text` as stdin, discards its stdout and requires success.
pub fn feed(command: &mut Command, text: &[u8]) -> Result<(), CommandError> {
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
    let mut child = child.map_err(not_started(command))?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(text).map_err(not_started(command))?;
    }
    succeeded(command, child.wait().map_err(not_started(command))?)
}

/// Returns the path of a tool in target/tools, after `cargo install` if it is missing.
pub fn installed(tool: &str, version: &str) -> Result<PathBuf, CommandError> {
    let tools = root().join("target/tools");
    let program = tools.join("bin").join(tool);
    if !program.exists() {
        let mut install = cargo(["install", "--locked", tool, "--version", version]);
        succeed(install.arg("--root").arg(&tools))?;
    }
    Ok(program)
}

/// Replaces this process with the command on Unix, so that signals and the exit status need no forwarding.
pub fn exec(mut command: Command) -> Result<ExitCode, CommandError> {
    #[cfg(unix)]
    {
        use std::os::unix::process::CommandExt as _;
        let source = command.exec();
        Err(not_started(&command)(source))
    }
    #[cfg(not(unix))]
    {
        let code = run(&mut command)?.code();
        Ok(code
            .and_then(|code| u8::try_from(code).ok())
            .map_or(ExitCode::FAILURE, ExitCode::from))
    }
}

/// A Cargo build profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    Dev,
    Release,
}

/// Builds druid and returns the binary's path.
pub fn build_druid(profile: Profile) -> Result<PathBuf, CommandError> {
    build("druid", profile)
}

/// Builds a binary of the package `druid` for production, with an embedded dependency list for vulnerability scanners.
pub fn build_auditable(program: &'static str) -> Result<PathBuf, CommandError> {
    let mut build = Command::new(installed("cargo-auditable", "0.7.7")?);
    build.args(["auditable", "build", "--locked", "--package=druid"]);
    build
        .args(["--release", "--bin", program])
        .current_dir(root());
    run_build(&mut build, program)
}

/// Builds a reduced druid that supports rehearsals with local stores, and returns its path. A separate target directory
/// keeps it from overwriting the full binary.
pub fn build_rehearsal() -> Result<PathBuf, CommandError> {
    let mut build = cargo(["build", "--locked", "--package=druid", "--bin=druid"]);
    build.args(["--no-default-features", "--target-dir=target/rehearse"]);
    run_build(&mut build, "druid")
}

/// Builds the binary of the package `program` and returns its path.
pub fn build(program: &'static str, profile: Profile) -> Result<PathBuf, CommandError> {
    let mut build = cargo(["build", "--locked", "--bin", program]);
    match profile {
        // With the features of the whole workspace, all binaries share their compiled dependencies.
        Profile::Dev => build.arg("--workspace"),
        // Features that only tests need must not reach a release.
        Profile::Release => build.args(["--release", "--package", program]),
    };
    run_build(&mut build, program)
}

fn run_build(build: &mut Command, program: &'static str) -> Result<PathBuf, CommandError> {
    #[derive(Deserialize)]
    struct Message {
        #[serde(default)]
        executable: Option<PathBuf>,
    }
    output(build.arg("--message-format=json-render-diagnostics"))?
        .lines()
        .filter_map(|line| serde_json::from_str::<Message>(line).ok()?.executable)
        .next_back()
        .ok_or(CommandError::NoExecutable { program })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_shell_quoted() {
        let mut command = Command::new("/usr/bin/cargo");
        command.args(["test", "it's", "a*", ""]);
        assert_eq!(line(&command), "cargo test 'it'\\''s' 'a*' ''");
    }
}
