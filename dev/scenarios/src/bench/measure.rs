//! Measures the duration and the memory of commands.

use std::io::{Read as _, Seek as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::Result;
use crate::bench::process::Process;
use xtask::command;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) took: Duration,
    pub(super) cpu: Duration,
    /// The highest sample of `RssAnon`.
    pub(super) anonymous_kib: u64,
}

impl Cost {
    /// Runs a command to completion. Its output is shown only if it fails.
    pub(super) fn of(command: &mut Command) -> Result<Self> {
        Self::with_exit_codes(command, &[0])
    }

    /// Like [`Self::of`], for a command that reports its findings in the exit code.
    pub(super) fn with_exit_codes(command: &mut Command, expected: &[i32]) -> Result<Self> {
        let mut log = tempfile::tempfile()?;
        let began = Instant::now();
        let mut child = Process::start(command.stdout(Stdio::null()).stderr(log.try_clone()?))?;
        let mut anonymous_kib = 0;
        let mut cpu;
        let status = loop {
            anonymous_kib = anonymous_kib.max(child.kib("RssAnon"));
            cpu = Duration::from_secs_f64(child.cpu_seconds());
            if let Some(status) = child.try_wait()? {
                break status;
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        let took = began.elapsed();
        if status.code().is_some_and(|code| expected.contains(&code)) {
            return Ok(Self {
                took,
                cpu,
                anonymous_kib,
            });
        }
        let mut text = String::new();
        log.rewind()?;
        log.read_to_string(&mut text)?;
        Err(format!("`{}` ended with {status}: {text}", command::line(command)).into())
    }

    /// Measures what a running process uses during `work`.
    pub(super) fn during(
        process: &Process,
        work: impl FnOnce() -> std::io::Result<()> + Send,
    ) -> Result<Self> {
        let began = Instant::now();
        let cpu_before = process.cpu_seconds();
        let mut anonymous_kib = process.kib("RssAnon");

        let finished = std::thread::scope(|scope| {
            let worker = scope.spawn(work);
            while !worker.is_finished() {
                std::thread::sleep(POLL_INTERVAL);
                anonymous_kib = anonymous_kib.max(process.kib("RssAnon"));
            }
            worker.join()
        });
        finished.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;

        Ok(Self {
            took: began.elapsed(),
            cpu: Duration::from_secs_f64(process.cpu_seconds() - cpu_before),
            anonymous_kib,
        })
    }

    /// Returns the median durations and the highest memory usage.
    pub(super) fn summarize(runs: &[Self]) -> Self {
        Self {
            took: median(runs.iter().map(|it| it.took)).unwrap_or_default(),
            cpu: median(runs.iter().map(|it| it.cpu)).unwrap_or_default(),
            anonymous_kib: runs.iter().map(|it| it.anonymous_kib).max().unwrap_or(0),
        }
    }

    pub(super) fn memory(&self) -> String {
        format!("{} MiB", self.anonymous_kib.div_ceil(1024))
    }
}

pub(super) fn median(durations: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut sorted: Vec<_> = durations.collect();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

pub(super) fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

pub(super) fn wait_until(
    what: &str,
    timeout: Duration,
    mut holds: impl FnMut() -> Result<bool>,
) -> Result<()> {
    let began = Instant::now();
    while !holds()? {
        if began.elapsed() > timeout {
            return Err(format!("timed out after {timeout:?} waiting until {what}").into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Sends SIGTERM and returns the shutdown time.
pub(super) fn terminate(process: &mut Process) -> Result<Duration> {
    let began = Instant::now();
    let status = process.terminate()?;
    if status.success() {
        return Ok(began.elapsed());
    }
    Err(format!("`druid snapshot` ended with {status}").into())
}
