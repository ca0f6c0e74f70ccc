//! One etcd process, spawned and awaited by a dedicated thread. The kernel kills the process when that *thread* exits
//! (see [`druid_etcd::shim`]), so the thread must live as long as the process.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use druid_common::os;
use druid_etcd::shim::Shim;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::sync::watch;

use super::lock;

/// How to start a process.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    pub(crate) shim: Shim,
    /// The etcd binary.
    pub(crate) program: PathBuf,
    /// Makes the process exit immediately.
    pub(crate) broken: bool,
    pub(crate) config: PathBuf,
    /// etcd creates and finds the members' sockets here.
    pub(crate) working_dir: PathBuf,
    /// The file that output is appended to.
    pub(crate) log: PathBuf,
}

/// A spawned process, which may have exited.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    log: PathBuf,
    log_start: u64,
    /// `None` once the process is reaped, because the PID may be reused.
    target: Mutex<Option<Pid>>,
    ended: watch::Receiver<Option<ExitStatus>>,
}

impl Process {
    /// Starts a process. Blocks during the fork.
    fn start(launch: &Launch) -> io::Result<Arc<Self>> {
        let mut log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&launch.log)?;
        let log_start = log.seek(SeekFrom::End(0))?;
        let mut command = command(launch, log)?;
        let (sender, started) = std::sync::mpsc::sync_channel(1);
        let (tell_end, ended) = watch::channel(None);
        let log = launch.log.clone();
        thread::Builder::new()
            .name("etcd".to_owned())
            .spawn(move || {
                let mut child = match command.spawn() {
                    Ok(child) => child,
                    Err(error) => {
                        let _ = sender.send(Err(error));
                        return;
                    }
                };
                let pid = Pid::from_raw(child.id().cast_signed());
                let process = Arc::new(Self {
                    pid: child.id(),
                    log,
                    log_start,
                    target: Mutex::new(Some(pid)),
                    ended,
                });
                let _ = sender.send(Ok(Arc::clone(&process)));
                // Reaping frees the PID, so it must not race with sending a signal.
                while os::await_exit(Some(pid)) == Err(Errno::EINTR) {}
                *lock(&process.target) = None;
                let status = child.wait().unwrap_or_else(|_| ExitStatus::from_raw(0));
                tell_end.send_replace(Some(status));
            })?;
        started.recv().map_err(io::Error::other)?
    }

    /// Sends a signal unless the process has exited.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = *lock(&self.target) {
            // This fails only if the process has just exited.
            let _ = kill(pid, signal);
        }
    }

    /// Waits for the process to exit.
    pub(crate) async fn ended(&self) -> ExitStatus {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(status) => status.unwrap_or_default(),
            // The spawning thread has exited, which kills the process.
            Err(_) => ExitStatus::from_raw(Signal::SIGKILL as i32),
        }
    }

    fn has_ended(&self) -> bool {
        self.ended.borrow().is_some()
    }

    /// Returns the last relevant log line.
    pub(crate) fn last_words(&self) -> String {
        last_line(&self.log, self.log_start).unwrap_or_default()
    }
}

fn command(launch: &Launch, log: File) -> io::Result<Command> {
    let args: Vec<OsString> = vec!["--config-file".into(), launch.config.clone().into()];
    let args = launch
        .shim
        .args(launch.broken, launch.program.clone(), args);
    let mut command = Command::new(&launch.shim.program);
    command
        .args(args)
        .current_dir(&launch.working_dir)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        // Keep Ctrl-C from reaching the members, so that the lab controls their shutdown.
        .process_group(0);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCD_") {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// Describes an exit status.
pub(crate) fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal().map(Signal::try_from)) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(Ok(signal))) => signal.to_string(),
        (None, _) => status.to_string(),
    }
}

const TAIL: u64 = 64 * 1024;

/// Returns the last log line that explains the exit, which may precede a stack trace. Falls back to the last line.
fn last_line(path: &Path, from: u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    let end = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(from.max(end.saturating_sub(TAIL))))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines = || text.lines().rev().filter(|line| !line.trim().is_empty());
    let line = lines()
        .find(|line| is_fatal(line))
        .or_else(|| lines().next());
    Ok(line.map_or_default(plain))
}

fn is_fatal(line: &str) -> bool {
    line.starts_with("panic: ")
        // etcd 3.4 logs plain text, in which this marks the level "critical".
        || line.contains(" C | ")
        || line.starts_with("{\"level\":\"fatal\"")
        || line.starts_with("{\"level\":\"panic\"")
}

/// Extracts the message and the error from a JSON log line of etcd.
fn plain(line: &str) -> String {
    let Ok(entry) = serde_json::from_str::<serde_json::Value>(line) else {
        return line.to_owned();
    };
    let field = |name: &str| entry.get(name).and_then(serde_json::Value::as_str);
    match (field("msg"), field("error")) {
        (Some(message), Some(error)) => format!("{message}: {error}"),
        (Some(message), None) => message.to_owned(),
        (None, _) => line.to_owned(),
    }
}

/// Tracks every process of a lab, so that all can be killed regardless of the state of the async runtime.
#[derive(Debug, Default)]
pub(crate) struct Processes(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    closed: bool,
    running: Vec<Arc<Process>>,
}

impl Processes {
    /// Starts a process, unless the lab is shutting down.
    pub(crate) fn start(&self, launch: &Launch) -> io::Result<Arc<Process>> {
        let mut table = lock(&self.0);
        if table.closed {
            return Err(io::Error::other("the lab is being torn down"));
        }
        let process = Process::start(launch)?;
        table.running.retain(|process| !process.has_ended());
        table.running.push(Arc::clone(&process));
        Ok(process)
    }

    /// Prevents new processes, kills the existing ones, and blocks until they exit or `timeout` expires.
    pub(crate) fn close(&self, timeout: Duration) {
        let running = {
            let mut table = lock(&self.0);
            table.closed = true;
            std::mem::take(&mut table.running)
        };
        for process in &running {
            process.signal(Signal::SIGKILL);
        }
        let until = Instant::now() + timeout;
        while running.iter().any(|process| !process.has_ended()) && Instant::now() < until {
            thread::sleep(Duration::from_millis(2));
        }
    }
}
