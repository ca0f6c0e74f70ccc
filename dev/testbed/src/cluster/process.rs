//! Starts and stops the processes of a cluster, with protection against PID reuse.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::layout::Layout;
use crate::debian::search_path;

/// The time that a killed process may take to exit and release its resources, unless the disk hangs.
const KILLED_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
pub enum ProcessError {
    #[error("cannot start {name} ({}): {source}", program.display())]
    Start {
        name: &'static str,
        program: PathBuf,
        source: io::Error,
    },
    #[error("cannot stop {name} (PID {pid}): {why}; kill it manually")]
    End { name: String, pid: i32, why: String },
}

#[derive(Clone, Debug)]
pub(crate) struct Component {
    /// Used in messages and as the log file's name.
    pub(crate) name: &'static str,
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
}

impl Component {
    /// Starts the component so that it outlives this process.
    pub(crate) fn detached(&self, layout: &Layout) -> Result<Child, ProcessError> {
        let mut command = Command::new(&self.program);
        command.stdin(Stdio::null());
        self.start(command, layout)
    }

    /// Starts the component with a pipe as stdin.
    pub(crate) fn held(&self, layout: &Layout) -> Result<Child, ProcessError> {
        let mut command = Command::new(&self.program);
        command.stdin(Stdio::piped());
        self.start(command, layout)
    }

    /// Starts the component so that it is killed when its stdin closes, which includes any exit of this process.
    pub(crate) fn leashed(&self, leash: &Path, layout: &Layout) -> Result<Child, ProcessError> {
        let mut command = Command::new(leash);
        command.arg(&self.program).stdin(Stdio::piped());
        self.start(command, layout)
    }

    fn start(&self, mut command: Command, layout: &Layout) -> Result<Child, ProcessError> {
        let failed = |source| ProcessError::Start {
            name: self.name,
            program: self.program.clone(),
            source,
        };
        let log = File::create(layout.log(self.name)).map_err(failed)?;
        command
            .args(&self.arguments)
            .current_dir(layout.directory())
            // etcd would read flags from the user's environment variables.
            .env_clear()
            .env("PATH", search_path())
            .envs(xtask::go_environment())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            // Ctrl-C must reach only the parent.
            .process_group(0)
            .spawn()
            .map_err(failed)
    }
}

/// Identifies a process even if its PID is reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pid: i32,
    /// The start time in clock ticks since boot.
    started: u64,
    /// The kernel's boot ID.
    boot: String,
}

impl Identity {
    pub(crate) fn of(child: &Child) -> io::Result<Self> {
        let pid = i32::try_from(child.id()).map_err(io::Error::other)?;
        Self::read(pid)
    }

    /// Identifies the process that currently has this PID.
    pub(crate) fn read(pid: i32) -> io::Result<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        let started = running_since(&stat)
            .ok_or_else(|| io::Error::other(format!("process {pid} has exited")))?;
        Ok(Self {
            pid,
            started,
            boot: boot.trim_end().to_owned(),
        })
    }

    pub(crate) fn pid(&self) -> i32 {
        self.pid
    }

    /// Returns the start time in clock ticks since boot.
    pub(crate) fn started(&self) -> u64 {
        self.started
    }

    /// Returns `PID-STARTED`, which is unique until the next reboot.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.pid, self.started)
    }

    /// Returns whether the process with this [`Self::name`] is running, or `None` if the name is malformed.
    pub(crate) fn runs_by_name(name: &str) -> Option<bool> {
        let (pid, started) = name.split_once('-')?;
        let (pid, started) = (pid.parse().ok()?, started.parse::<u64>().ok()?);
        Some(Self::read(pid).is_ok_and(|now| now.started == started))
    }

    /// Returns the first child process.
    pub(crate) fn child(&self) -> io::Result<Option<Self>> {
        let path = format!("/proc/{0}/task/{0}/children", self.pid);
        let children = std::fs::read_to_string(path)?;
        match children.split_whitespace().next() {
            Some(pid) => Self::read(pid.parse().map_err(io::Error::other)?).map(Some),
            None => Ok(None),
        }
    }

    /// Returns `false` if the process has exited, even if its PID was reused.
    pub(crate) fn is_running(&self) -> bool {
        Self::read(self.pid).is_ok_and(|now| now == *self)
    }

    /// Sends a signal if the process is still running.
    pub(crate) fn signal(&self, signal: Signal) -> io::Result<()> {
        let Some(pid) = Pid::from_raw(self.pid) else {
            return Ok(());
        };
        let process = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(process) => process,
            Err(Errno::SRCH) => return Ok(()),
            Err(errno) => return Err(errno.into()),
        };
        if !self.is_running() {
            return Ok(());
        }
        match pidfd_send_signal(&process, signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Kills the process and waits for it to exit. A process that reused the PID is not affected.
    pub(crate) fn kill(&self, name: &str) -> Result<(), ProcessError> {
        let failed = |why: String| ProcessError::End {
            name: name.to_owned(),
            pid: self.pid,
            why,
        };
        let system = |errno: Errno| failed(io::Error::from(errno).to_string());
        let Some(pid) = Pid::from_raw(self.pid) else {
            return Ok(());
        };
        // A pidfd keeps referring to the same process, so the check below cannot race with PID reuse.
        let process = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(process) => process,
            Err(Errno::SRCH) => return Ok(()),
            Err(errno) => return Err(system(errno)),
        };
        if !self.is_running() {
            return Ok(());
        }
        match pidfd_send_signal(&process, Signal::KILL) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(errno) => return Err(system(errno)),
        }
        let timeout =
            Timespec::try_from(KILLED_WITHIN).map_err(|error| failed(error.to_string()))?;
        let mut ended = [PollFd::new(&process, PollFlags::IN)];
        match poll(&mut ended, Some(&timeout)) {
            Ok(0) => Err(failed(format!(
                "still running {KILLED_WITHIN:?} after SIGKILL"
            ))),
            Ok(_) => Ok(()),
            Err(errno) => Err(system(errno)),
        }
    }
}

/// Parses the start time from `/proc/PID/stat` (field 22 in proc(5)). Returns `None` for a zombie. The command name in
/// parentheses can contain any character.
fn running_since(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    let state = fields.next()?;
    if state == "Z" || state == "X" {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

/// How much of a log is shown when a component fails.
const LAST_LINES: usize = 8;

pub(crate) fn last_lines(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper() -> Child {
        Command::new("sleep").arg("60").spawn().unwrap()
    }

    #[test]
    fn a_process_is_killed_and_then_does_not_run() {
        let mut child = sleeper();
        let it = Identity::of(&child).unwrap();
        assert!(it.is_running());
        it.kill("sleep").unwrap();
        assert!(!it.is_running());
        it.kill("sleep").unwrap();
        child.wait().unwrap();
        it.kill("sleep").unwrap();
    }

    #[test]
    fn process_that_reused_the_pid_is_not_killed() {
        let mut child = sleeper();
        let now = Identity::of(&child).unwrap();
        for other in [
            Identity {
                started: now.started - 1,
                ..now.clone()
            },
            Identity {
                boot: "another".to_owned(),
                ..now.clone()
            },
        ] {
            assert!(!other.is_running());
            other.kill("sleep").unwrap();
            assert!(now.is_running());
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn a_name_may_look_like_the_rest_of_the_line() {
        let rest = "S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 777 20";
        assert_eq!(running_since(&format!("12 (a) Z 1 (b) {rest}")), Some(777));
        assert_eq!(
            running_since(&format!("12 (a) {}", rest.replace('S', "Z"))),
            None
        );
        assert_eq!(running_since("12"), None);
    }

    /// Starts a leashed process that prints its PID.
    fn leashed_sleeper() -> (tempfile::TempDir, Child, Identity) {
        let tools = super::super::tools::Tools::find().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let sleeper = Component {
            name: "sleeper",
            program: "/bin/sh".into(),
            arguments: ["-c", "echo $$; exec sleep 60"].map(str::to_owned).into(),
        };
        let child = sleeper.leashed(&tools.leash(), &layout).unwrap();
        let pid = (0..1000).find_map(|_| {
            std::thread::sleep(Duration::from_millis(10));
            let text = std::fs::read_to_string(layout.log("sleeper")).ok()?;
            text.strip_suffix('\n')?.parse().ok()
        });
        let it = Identity::read(pid.unwrap()).unwrap();
        assert!(it.is_running());
        (dir, child, it)
    }

    fn ends(it: &Identity) -> bool {
        (0..500).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            !it.is_running()
        })
    }

    #[test]
    fn a_process_ends_when_the_other_end_of_its_leash_is_let_go() {
        let (_dir, mut leash, it) = leashed_sleeper();
        drop(leash.stdin.take());
        assert!(ends(&it));
        leash.wait().unwrap();
    }

    #[test]
    fn process_exits_with_its_leash() {
        let (_dir, mut leash, it) = leashed_sleeper();
        leash.kill().unwrap();
        assert!(ends(&it));
        leash.wait().unwrap();
    }

    #[test]
    fn leash_exits_with_its_process() {
        let (_dir, mut leash, it) = leashed_sleeper();
        it.kill("sleeper").unwrap();
        assert!(!leash.wait().unwrap().success());
    }
}
