//! Reads the resource usage of a child process from `/proc`.

use std::fs;
use std::io;
use std::process::{Child, Command, ExitStatus};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use xtask::command::{CommandError, line};

/// A child process that is killed on drop.
pub(super) struct Process(Child);

impl Process {
    pub(super) fn start(command: &mut Command) -> Result<Self, CommandError> {
        let child = command.spawn().map_err(|source| CommandError::Start {
            line: line(command),
            source,
        })?;
        Ok(Self(child))
    }

    pub(super) fn id(&self) -> u32 {
        self.0.id()
    }

    pub(super) fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.0.try_wait()
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(super) fn terminate(&mut self) -> io::Result<ExitStatus> {
        let id = self.0.id().try_into().map_err(io::Error::other)?;
        kill(Pid::from_raw(id), Signal::SIGTERM)?;
        self.0.wait()
    }

    /// Returns a field of `/proc/PID/status` such as `VmRSS`, or 0 after the process has exited.
    pub(super) fn kib(&self, field: &str) -> u64 {
        kib(&self.read("status"), field).unwrap_or_default()
    }

    /// Returns the PID and the anonymous memory in KiB of the child process that has this argument.
    pub(super) fn child_memory(&self, argument: &str) -> Option<(u32, u64)> {
        let read =
            |pid: &str, file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let children = self.read(&format!("task/{}/children", self.0.id()));
        let pid = children
            .split_whitespace()
            .find(|pid| read(pid, "cmdline").contains(argument))?;
        pid.parse().ok().zip(kib(&read(pid, "status"), "RssAnon"))
    }

    /// Formats memory usage. Anonymous memory comes first, because RSS includes shared pages of the binary.
    pub(super) fn memory(&self) -> String {
        let [anonymous, resident, peak] = ["RssAnon", "VmRSS", "VmHWM"].map(|field| {
            let tenths = (self.kib(field) * 10).div_ceil(1024);
            format!("{}.{} MiB", tenths / 10, tenths % 10)
        });
        format!("{anonymous} anonymous ({resident} RSS, {peak} peak RSS)")
    }

    pub(super) fn cpu_seconds(&self) -> f64 {
        let stat = self.read("stat");
        let fields = stat.rsplit(')').next().unwrap_or_default();
        let times = fields.split_whitespace().skip(11).take(2);
        let ticks: u32 = times.filter_map(|it| it.parse::<u32>().ok()).sum();
        // Linux reports 100 ticks per second.
        f64::from(ticks) / 100.0
    }

    /// Counts open sockets.
    pub(super) fn sockets(&self) -> usize {
        let open = fs::read_dir(format!("/proc/{}/fd", self.0.id()));
        let targets = open.into_iter().flatten().flatten();
        let targets = targets.filter_map(|it| fs::read_link(it.path()).ok());
        targets
            .filter(|it| it.to_string_lossy().starts_with("socket:"))
            .count()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(format!("/proc/{}/{file}", self.0.id())).unwrap_or_default()
    }
}

fn kib(status: &str, field: &str) -> Option<u64> {
    let value = status
        .lines()
        .find_map(|it| it.strip_prefix(field)?.strip_prefix(':'))?;
    value.split_whitespace().next()?.parse().ok()
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
