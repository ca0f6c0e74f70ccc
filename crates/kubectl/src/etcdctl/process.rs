//! Runs etcdctl with the plugin's standard streams.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};

use crate::logic::etcdctl::EtcdctlProblem;
use crate::signals::Signals;

/// These settings belong to another cluster. etcdctl also rejects a variable for which it gets a flag.
const IGNORED_VARIABLES: [&str; 4] = [
    "ETCDCTL_CACERT",
    "ETCDCTL_CERT",
    "ETCDCTL_KEY",
    "ETCDCTL_DISCOVERY_SRV",
];

/// Returns etcdctl's exit code.
///
/// The TLS flags come first, so that the user's `--cert` and `--key` replace them. The endpoint is a variable, because
/// etcdctl would add the user's `--endpoints` to a flag, and then spread the requests over two clusters.
pub(super) async fn run(
    endpoint: &str,
    tls_flags: &[OsString],
    arguments: &[OsString],
    mut signals: Signals,
) -> Result<ExitCode, EtcdctlProblem> {
    let mut command = Command::new("etcdctl");
    command.args(tls_flags).args(arguments).kill_on_drop(true);
    command.env("ETCDCTL_ENDPOINTS", endpoint);
    for name in IGNORED_VARIABLES {
        command.env_remove(name);
    }

    let not_started = |error: io::Error| EtcdctlProblem::NotStarted(error.to_string());
    let mut child = command.spawn().map_err(not_started)?;

    // etcdctl decides how a signal ends it. `lock`, for example, still needs the port-forward to release its lock.
    loop {
        tokio::select! {
            status = child.wait() => return status.map(exit_code).map_err(not_started),
            signal = signals.next() => pass_on(signal, &child),
        }
    }
}

fn pass_on(signal: Signal, child: &Child) {
    if let Some(pid) = child.id() {
        // An error means that etcdctl has just exited.
        let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
    }
}

/// Like a shell, reports signal N as 128 + N.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    let code = code.and_then(|code| u8::try_from(code).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}
