//! The processes of a pod, as this machine sees them.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Returns the pod's processes that run the named binary.
pub fn of_pod(uid: &str, program: &str) -> Vec<Pid> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let found = processes.filter_map(|entry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        let groups = std::fs::read_to_string(entry.path().join("cgroup")).ok()?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        let first = line.split(|it| *it == 0).next()?;
        let first = String::from_utf8_lossy(first);
        let name = first.rsplit('/').next()?;
        let of_pod = groups.contains(uid) || groups.contains(&uid.replace('-', "_"));
        (of_pod && name == program).then_some(Pid::from_raw(pid))
    });
    found.collect()
}

/// Returns whether the process's first argument is `command`.
pub fn runs(process: Pid, command: &str) -> bool {
    let line = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    line.split(|it| *it == 0).nth(1) == Some(command.as_bytes())
}

/// Returns whether the process is alive. An exiting process or a zombie has an empty command line.
pub fn is_there(process: Pid) -> bool {
    std::fs::read(format!("/proc/{process}/cmdline")).is_ok_and(|line| !line.is_empty())
}

/// Sends a signal and ignores errors, because the process may have exited.
pub fn signal(process: Pid, signal: Signal) {
    let _ = kill(process, signal);
}
