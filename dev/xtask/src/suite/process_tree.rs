//! Kills a test process with everything that it has started. Tests start etcd and Kubernetes in process groups of their
//! own, which a signal to the test's group would miss.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

pub(super) fn kill(process: Pid) {
    // A stopped process starts no further child, and reaps none, so the PIDs of its children stay valid. Either signal
    // fails only if the process has exited.
    let _ = kill_process(process, Signal::STOP);
    for child in children(process) {
        kill(child);
    }
    let _ = kill_process(process, Signal::KILL);
}

/// The kernel lists a child under the thread that has started it.
fn children(process: Pid) -> Vec<Pid> {
    let Ok(threads) = fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())) else {
        return Vec::new();
    };

    let mut children = Vec::new();
    for thread in threads.flatten() {
        let listed = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        let pids = listed.split_whitespace().flat_map(str::parse);
        children.extend(pids.filter_map(Pid::from_raw));
    }
    children
}
