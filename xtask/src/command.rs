//! Runs other programs, cargo above all.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use serde::Deserialize;
use thiserror::Error;

use crate::root;

/// Why a program did not do what it was run for.
#[derive(Debug, Error)]
pub enum CommandError {
    /// It did not start.
    #[error("cannot run `{line}`: {source}")]
    Start {
        /// As one would type it.
        line: String,
        source: std::io::Error,
    },
    #[error("`{line}` failed ({status})")]
    Failed {
        /// As one would type it.
        line: String,
        status: ExitStatus,
    },
    /// It succeeded, and did not say what was built.
    #[error("cargo built `{program}` without saying where")]
    NoExecutable { program: &'static str },
}

/// The cargo that runs us, at the root.
pub fn cargo<'a>(args: impl IntoIterator<Item = &'a str>) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    command.args(args).current_dir(root());
    command
}

/// A command as one would type it.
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

/// Runs it to its end, with our own input and output.
pub fn run(command: &mut Command) -> Result<ExitStatus, CommandError> {
    command.status().map_err(not_started(command))
}

/// The same without input; it has to succeed.
pub fn succeed(command: &mut Command) -> Result<(), CommandError> {
    let status = run(command.stdin(Stdio::null()))?;
    succeeded(command, status)
}

/// Runs it to its end and takes what it prints; it has to succeed.
pub fn output(command: &mut Command) -> Result<String, CommandError> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(not_started(command))?;
    succeeded(command, output.status)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs it to its end and hands over each line as it is printed; it has to succeed.
pub fn each_line(command: &mut Command, mut read: impl FnMut(&str)) -> Result<(), CommandError> {
    let child = command.stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(not_started(command))?;
    if let Some(output) = child.stdout.take() {
        let lines = BufReader::new(output).lines().map_while(Result::ok);
        lines.for_each(|it| read(&it));
    }
    succeeded(command, child.wait().map_err(not_started(command))?)
}

/// Runs it to its end and gives it something to read; it has to succeed. What it prints is left out.
pub fn feed(command: &mut Command, text: &[u8]) -> Result<(), CommandError> {
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
    let mut child = child.map_err(not_started(command))?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(text).map_err(not_started(command))?;
    }
    succeeded(command, child.wait().map_err(not_started(command))?)
}

/// Where a tool that cargo installs is; builds it into target/tools if it is not there yet.
pub fn installed(tool: &str, version: &str) -> Result<PathBuf, CommandError> {
    let tools = root().join("target/tools");
    let program = tools.join("bin").join(tool);
    if !program.exists() {
        let mut install = cargo(["install", "--locked", tool, "--version", version]);
        succeed(install.arg("--root").arg(&tools))?;
    }
    Ok(program)
}

/// Becomes the program, where that is possible: signals and the exit status are then its own, and
/// nothing stays between the terminal and it.
pub fn become_it(mut command: Command) -> Result<ExitCode, CommandError> {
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

/// How druid is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Quick to build.
    Dev,
    /// Quick to run.
    Release,
}

/// Builds druid and says where it is.
pub fn build_druid(profile: Profile) -> Result<PathBuf, CommandError> {
    build("druid", profile)
}

/// Builds the druid of images that others run: whoever scans it reads in it which crates it is made of.
pub fn build_druid_to_ship() -> Result<PathBuf, CommandError> {
    let mut build = Command::new(installed("cargo-auditable", "0.7.7")?);
    build.args(["auditable", "build", "--locked", "--package=druid"]);
    build.args(["--bin=druid", "--release"]).current_dir(root());
    built(&mut build, "druid")
}

/// Builds the part of druid that rehearses upgrades, with stores of this machine, and says where it is. It has
/// a directory of its own: it is not to take the place of the whole one.
pub fn build_rehearsal() -> Result<PathBuf, CommandError> {
    let mut build = cargo(["build", "--locked", "--package=druid", "--bin=druid"]);
    build.args(["--no-default-features", "--target-dir=target/rehearse"]);
    built(&mut build, "druid")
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
    built(&mut build, program)
}

fn built(build: &mut Command, program: &'static str) -> Result<PathBuf, CommandError> {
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
    fn a_command_is_shown_as_one_would_type_it() {
        let mut command = Command::new("/usr/bin/cargo");
        command.args(["test", "it's", "a*", ""]);
        assert_eq!(line(&command), "cargo test 'it'\\''s' 'a*' ''");
    }
}
