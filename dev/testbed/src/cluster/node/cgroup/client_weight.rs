//! Gives a node's clients the CPU weight of a node.
//!
//! In the test suite, each node has ten times the weight of any other process. A kube-apiserver that stores its data on a node
//! runs outside of it. Beside two busy nodes, it would stall for longer than a leader election lasts, which looks like an outage of
//! etcd.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::{
    CgroupError, EMPTY_WITHIN, Identity, MOUNTED, PROCESSES, RETRY_PAUSE, failed, is_unified, name,
    node_weight, set_weight,
};

/// A process is in one cgroup, so all its tests share that cgroup.
static JOINED: Mutex<Option<Joined>> = Mutex::new(None);

/// While one of these exists, this process and its new children have the CPU weight of a node.
#[derive(Debug)]
#[must_use]
pub struct ClientWeight(());

struct Joined {
    group: PathBuf,
    /// The cgroup that the process has left.
    previous: PathBuf,
    holders: usize,
}

impl ClientWeight {
    /// Requires a running node, which has enabled the CPU controller.
    pub fn acquire() -> Result<Self, CgroupError> {
        let mut state = lock();
        match state.as_mut() {
            Some(joined) => joined.holders += 1,
            None => *state = Some(Joined::join()?),
        }
        Ok(Self(()))
    }
}

impl Drop for ClientWeight {
    fn drop(&mut self) {
        let mut state = lock();
        let last = state.take_if(|joined| {
            joined.holders -= 1;
            joined.holders == 0
        });

        // The first node that starts after this process has exited removes a cgroup that remains.
        if let Some(Err(error)) = last.map(|joined| joined.leave()) {
            eprintln!("warning: {error}");
        }
    }
}

fn lock() -> MutexGuard<'static, Option<Joined>> {
    JOINED.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Joined {
    fn join() -> Result<Self, CgroupError> {
        let own = Path::new("/proc/self/cgroup");
        let memberships = fs::read_to_string(own).map_err(failed(own))?;
        let current = cpu_cgroup(&memberships, is_unified())
            .ok_or_else(|| failed(own)(io::Error::other("no CPU controller")))?;
        let process =
            Identity::read(rustix::process::getpid().as_raw_pid()).map_err(failed(own))?;

        let hierarchy = cpu_hierarchy();
        let group = hierarchy.join(name(&process));
        fs::create_dir_all(&group).map_err(failed(&group))?;
        set_weight(&group, node_weight)?;
        move_process(&process.pid().to_string(), &group).map_err(failed(&group))?;

        Ok(Self {
            group,
            previous: hierarchy.join(current),
            holders: 1,
        })
    }

    /// Other tests may have started children meanwhile, and may start more while those are moved.
    fn leave(&self) -> Result<(), CgroupError> {
        let started = Instant::now();
        loop {
            let processes = fs::read_to_string(self.group.join(PROCESSES));
            for pid in processes.map_err(failed(&self.group))?.lines() {
                // The process may have exited. Any other failure keeps the cgroup busy.
                let _ = move_process(pid, &self.previous);
            }

            match fs::remove_dir(&self.group) {
                Err(_) if started.elapsed() < EMPTY_WITHIN => std::thread::sleep(RETRY_PAUSE),
                removed => return removed.map_err(failed(&self.group)),
            }
        }
    }
}

fn cpu_hierarchy() -> PathBuf {
    let root = Path::new(MOUNTED);
    if is_unified() {
        root.to_owned()
    } else {
        root.join("cpu")
    }
}

/// Returns the path of a process's cgroup within the CPU hierarchy. Each line has the form `ID:CONTROLLERS:PATH`, and cgroup v2
/// names no controllers.
fn cpu_cgroup(memberships: &str, is_unified: bool) -> Option<&str> {
    let wanted = if is_unified { "" } else { "cpu" };
    memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_wanted = controllers.split(',').any(|name| name == wanted);
        is_wanted.then(|| path.trim_start_matches('/'))
    })
}

fn move_process(pid: &str, group: &Path) -> io::Result<()> {
    fs::write(group.join(PROCESSES), pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_cgroup_is_found_in_both_versions() {
        let hybrid = "3:cpuset:/a\n2:cpu,cpuacct:/b/c\n0::/d\n";

        assert_eq!(cpu_cgroup(hybrid, false), Some("b/c"));
        assert_eq!(cpu_cgroup("0::/user.slice\n", true), Some("user.slice"));
        assert_eq!(cpu_cgroup("0::/\n", false), None);
    }
}
