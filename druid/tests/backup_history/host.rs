//! Runs druid processes in a temporary directory, which holds the stores, the keys and a log.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::{NamedTempFile, TempDir};
use test_support::workdir::{druid, succeed};

use super::plan::{Clock, Settings};
use super::record::now;

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
/// druid retries a failed upload for a minute.
const TIMEOUT: Duration = Duration::from_secs(80);

pub(super) struct Host {
    dir: TempDir,
    pub(super) settings: Settings,
}

/// Killed on drop.
pub(super) struct Process {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
    log: PathBuf,
}

#[derive(Debug)]
pub(super) struct Exit {
    /// `None` if the process was killed.
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Host {
    pub(super) fn new(settings: Settings) -> Self {
        let parent =
            std::env::var_os("HISTORY_KEEP").map_or_else(std::env::temp_dir, PathBuf::from);
        let dir = TempDir::with_prefix_in("history-", parent).unwrap();
        let host = Self { dir, settings };
        let source = format!("{TESTS}/backup_history/faults.c");
        let flags = ["-shared", "-fPIC", &source, "-o"];
        succeed(Command::new("cc").args(flags).arg(host.path("faults.so")));
        fs::create_dir(host.path("keys")).unwrap();
        host.install_key("old.txt", "keys/key.txt");
        host.install_key("old.txt", "keys/old.txt");
        host.install_key("recovery.txt", "recovery.txt");
        // Without its target, this link is an unavailable store rather than an empty one.
        fs::create_dir(host.path("bucket")).unwrap();
        std::os::unix::fs::symlink("bucket", host.path("store")).unwrap();
        host
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    pub(super) fn install_key(&self, key: &str, to: &str) {
        fs::copy(format!("{TESTS}/data/keys/{key}"), self.path("new")).unwrap();
        self.rename("new", to);
    }

    /// Prepares a command. Of the commands that write, `compact` is not given the recovery key, and has to keep it.
    pub(super) fn command(&self, line: &str, clock: Clock) -> Command {
        let words: Vec<_> = line.split_whitespace().collect();
        let mut command = druid(&words);
        command.current_dir(&self.dir).env_clear();
        command.env("HOME", self.dir.path()).env("TZ", "EST5");
        command.env("LD_PRELOAD", self.path("faults.so"));
        if clock == Clock::Wrong {
            command.env("FAULT_SKEW_SECONDS", self.settings.skew_seconds.to_string());
        }
        if self.settings.encrypted && !line.contains("--encryption-key") {
            command.arg("--encryption-key=keys");
            if matches!(words[0], "snapshot" | "initialize") {
                let key = fs::read_to_string(self.path("recovery.txt")).unwrap();
                let public = key.split_whitespace().find(|it| it.starts_with("age1"));
                command.args(["--encryption-recipient", public.unwrap()]);
            }
        }
        command
    }

    pub(super) fn spawn(&self, command: &mut Command) -> Process {
        let words: Vec<_> = command.get_args().map(|it| it.to_string_lossy()).collect();
        self.log(&format!("$ druid {}", words.join(" ")));
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new_in(&self.dir).unwrap());
        command.stdout(stdout.reopen().unwrap());
        command.stderr(stderr.reopen().unwrap());
        let (child, log) = (command.spawn().unwrap(), self.path("log"));
        Process {
            child,
            stdout,
            stderr,
            log,
        }
    }

    pub(super) fn run(&self, line: &str, clock: Clock) -> Exit {
        self.spawn(&mut self.command(line, clock)).wait()
    }

    pub(super) fn log(&self, text: &str) {
        append(&self.path("log"), text);
    }

    /// Describes the store after a failure, and keeps the directory if that was requested.
    pub(super) fn evidence(&mut self) -> String {
        let listing = self.run("inspect store", Clock::Correct).stdout;
        if std::env::var_os("HISTORY_KEEP").is_none() {
            return format!("{listing}Set HISTORY_KEEP=DIR to keep the store and the log.");
        }
        self.dir.disable_cleanup(true);
        format!("{listing}Kept in {}", self.dir.path().display())
    }
}

impl Process {
    pub(super) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
    }

    pub(super) fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }

    /// Returns false if the process is paused or has exited.
    pub(super) fn is_running(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        !stat.contains(") T ") && !stat.contains(") Z ")
    }

    pub(super) fn wait(mut self) -> Exit {
        let exited = eventually(|| self.child.try_wait().unwrap().is_some());
        assert!(exited, "a command hangs: {}", self.stderr());
        Exit {
            code: self.child.wait().unwrap().code(),
            stdout: fs::read_to_string(&self.stdout).unwrap(),
            stderr: self.stderr(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let status = self.child.wait().unwrap();
        append(&self.log, &format!("{status}\n{}", self.stderr()));
    }
}

impl Exit {
    pub(super) fn succeeded(&self) -> bool {
        self.code == Some(0)
    }

    pub(super) fn mentions(&self, word: &str) -> bool {
        self.stdout.contains(word) || self.stderr.contains(word)
    }
}

fn append(log: &Path, text: &str) {
    let file = File::options().create(true).append(true).open(log);
    writeln!(file.unwrap(), "{:.3} {}", now(), text.trim_end()).unwrap();
}

/// Returns whether the condition holds within the timeout.
pub(super) fn eventually(mut holds: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        if holds() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(5) + start.elapsed() / 10);
    }
    false
}
