//! Finds and runs system binaries, and installs missing ones from Debian packages.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use thiserror::Error;

use crate::step_times::Step;

/// A binary is unavailable. Tests are skipped for `NotRoot` and `NoPackages`.
#[derive(Debug, Error)]
pub enum NoProgram {
    #[error(
        "`{line}` failed; install the package {package} (automatic installation requires root)"
    )]
    NotRoot { line: String, package: String },
    #[error(
        "`{line}` failed and apt-get is unavailable; install the equivalent of Debian's {package}"
    )]
    NoPackages { line: String, package: String },
    #[error("`{line}` failed, and so did `{step}` ({why}); install the package {package} manually")]
    Install {
        line: String,
        step: &'static str,
        why: String,
        package: String,
    },
}

/// Runs a shell command, and installs `package` and retries if the command fails.
pub fn need(line: &str, package: &str) -> Result<(), NoProgram> {
    if run("sh", &["-c", line]).is_ok() {
        return Ok(());
    }
    let (here, owned) = (Path::new("."), || (line.to_owned(), package.to_owned()));
    if !rustix::process::geteuid().is_root() {
        let (line, package) = owned();
        return Err(NoProgram::NotRoot { line, package });
    }
    if !has_packages() {
        let (line, package) = owned();
        return Err(NoProgram::NoPackages { line, package });
    }
    let failed = |step| {
        let (line, package) = owned();
        move |why| NoProgram::Install {
            line,
            step,
            why,
            package,
        }
    };
    let install = ["install", "--yes", "--no-install-recommends", package];
    apt_get(here, &["update"]).map_err(failed("apt-get update"))?;
    apt_get(here, &install).map_err(failed("apt-get install"))?;
    run("sh", &["-c", line]).map_err(failed("the same after apt-get install"))
}

/// Returns `PATH` extended by the system directories.
pub fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin");
    path
}

/// Returns whether `apt-get` is available.
pub fn has_packages() -> bool {
    is_there("apt-get")
}

pub fn is_there(program: &str) -> bool {
    find(program).is_some()
}

/// Looks up a binary in [`search_path`].
pub fn find(program: &str) -> Option<PathBuf> {
    let path = search_path();
    let mut places = std::env::split_paths(&path).map(|it| it.join(program));
    places.find(|it| it.is_file())
}

/// Runs `apt-get` quietly and without prompts. The error is the last line of stderr.
pub fn apt_get(directory: &Path, words: &[&str]) -> Result<(), String> {
    let _step = Step::start(format!("apt-get {}", words.join(" ")));
    let quiet = ["-qq", "-o", "DPkg::Lock::Timeout=300"];
    // That timeout does not cover the lock of the package lists, so concurrent tests would fail in `apt-get update`.
    run_exclusively(directory, "apt-get", &[&quiet[..], words].concat())
}

/// Like [`run_in`], but callers in all processes take turns, through an advisory lock on the binary.
fn run_exclusively(directory: &Path, program: &str, arguments: &[&str]) -> Result<(), String> {
    let binary = find(program).ok_or_else(|| format!("{program} is not installed"))?;
    let locked = File::open(binary).and_then(|file| file.lock().map(|()| file));
    let _lock = locked.map_err(|error| format!("cannot lock {program}: {error}"))?;
    run_in(directory, program, arguments)
}

/// Runs a command. The error is the last line of stderr.
pub fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    run_in(Path::new("."), program, arguments)
}

/// Runs a command like [`run`], in `directory`.
pub fn run_in(directory: &Path, program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(directory)
        .env("PATH", search_path())
        .env("DEBIAN_FRONTEND", "noninteractive")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let last = text.lines().rfind(|line| !line.trim().is_empty());
    Err(last.map_or_else(|| output.status.to_string(), str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusive_commands_do_not_overlap() {
        let directory = tempfile::tempdir().unwrap();
        let script = ["-c", "mkdir held && sleep 0.1 && rmdir held"];
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| run_exclusively(directory.path(), "sh", &script).unwrap());
            }
        });
    }

    #[test]
    fn last_line_is_the_failure_reason() {
        assert!(run("sh", &["-c", "exit 0"]).is_ok());
        let why = run("sh", &["-c", "echo one >&2; echo two >&2; exit 7"]).unwrap_err();
        assert_eq!(why, "two");
        assert_eq!(run("false", &[]).unwrap_err(), "exit status: 1");
    }
}
