//! Runs etcd as a child process. A dedicated thread spawns etcd, waits for it, and reaps the orphans that PID 1
//! inherits. The kernel kills etcd when that thread ends (see [`druid_etcd::shim`]), so etcd never outlives
//! `start-etcd`.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use druid_common::os;
use druid_etcd::shim::Shim;
use druid_sidecar_core::marker::EtcdExit;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::sync::watch;

/// An etcd process, which may have exited.
#[derive(Debug)]
pub(crate) struct Child {
    /// The process ID, kept after the exit.
    pub(crate) pid: i32,
    /// `None` once the process is reaped, because its ID may then be reused.
    target: Arc<Mutex<Option<Pid>>>,
    ended: watch::Receiver<Option<EtcdExit>>,
}

impl Child {
    /// Starts etcd with a configuration file. It inherits stdout.
    pub(crate) fn start(binary: &Path, config: &Path, stderr: io::PipeWriter) -> io::Result<Self> {
        let shim = Shim::of_this_binary()?;
        let args = vec!["--config-file".into(), config.as_os_str().to_owned()];
        let mut command = Command::new(&shim.program);
        command
            .args(shim.args(false, binary.to_owned(), args))
            .env_remove("ETCD_BINARY")
            .stdin(Stdio::null())
            .stderr(stderr)
            // Ctrl-C must reach only this process, which then stops etcd gracefully.
            .process_group(0);
        let (sender, started) = std::sync::mpsc::sync_channel(1);
        let (exit_sender, ended) = watch::channel(None);
        thread::Builder::new()
            .name("etcd".to_owned())
            .spawn(move || {
                let pid = match command.spawn() {
                    Ok(child) => Pid::from_raw(child.id().cast_signed()),
                    Err(error) => {
                        let _ = sender.send(Err(error));
                        return;
                    }
                };
                // The command holds the pipe open.
                drop(command);
                let target = Arc::new(Mutex::new(Some(pid)));
                let _ = sender.send(Ok((pid, Arc::clone(&target))));
                exit_sender.send_replace(Some(reap_until(pid, &target)));
            })?;
        let (pid, target) = started.recv().map_err(io::Error::other)??;
        Ok(Self {
            pid: pid.as_raw(),
            target,
            ended,
        })
    }

    /// Sends a signal unless etcd has exited.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = *self.target.lock().unwrap_or_else(PoisonError::into_inner) {
            // This fails only if the process has just exited.
            let _ = kill(pid, signal);
        }
    }

    /// Waits for etcd to exit.
    pub(crate) async fn ended(&self) -> EtcdExit {
        let mut ended = self.ended.clone();
        let killed = EtcdExit::Signal(Signal::SIGKILL as i32);
        match ended.wait_for(Option::is_some).await {
            Ok(end) => end.unwrap_or(killed),
            // The thread has ended, so the kernel has killed the process.
            Err(_) => killed,
        }
    }
}

/// Reaps children until `pid` exits.
fn reap_until(pid: Pid, target: &Mutex<Option<Pid>>) -> EtcdExit {
    loop {
        // Reaping frees the process ID and must not race with `signal`, so wait first and reap under the lock.
        let dead = match os::await_exit(None) {
            Ok(dead) => dead,
            Err(Errno::EINTR) => continue,
            // No child is left: etcd was reaped elsewhere.
            Err(_) => return EtcdExit::Signal(Signal::SIGKILL as i32),
        };
        let Some(dead) = dead else { continue };
        let mut guard = target.lock().unwrap_or_else(PoisonError::into_inner);
        if dead == pid {
            *guard = None;
        }
        let status = waitpid(dead, Some(WaitPidFlag::WNOHANG));
        drop(guard);
        if dead == pid {
            return end_of(status);
        }
    }
}

fn end_of(status: nix::Result<WaitStatus>) -> EtcdExit {
    if let Ok(WaitStatus::Exited(_, code)) = status {
        EtcdExit::Code(code)
    } else if let Ok(WaitStatus::Signaled(_, signal, _)) = status {
        EtcdExit::Signal(signal as i32)
    } else {
        EtcdExit::Signal(Signal::SIGKILL as i32)
    }
}
