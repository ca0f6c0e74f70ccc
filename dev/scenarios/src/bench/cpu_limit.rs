//! Limits the CPU time of a process, as the kubelet does for a container. Requires root.

use std::fs;
use std::path::{Path, PathBuf};

use super::Result;
use super::process::Process;

const MOUNT: &str = "/sys/fs/cgroup";
/// The default period of the kernel and of the kubelet.
const PERIOD_MICROSECONDS: u64 = 100_000;

/// A cgroup that is removed on drop, so it must outlive its process.
pub(super) struct CpuLimit {
    cgroup: PathBuf,
}

impl CpuLimit {
    pub(super) fn new(millicores: u64) -> Result<Self> {
        let mount = Path::new(MOUNT);
        let (parent, quota_file) = if mount.join("cgroup.controllers").exists() {
            (mount.to_owned(), "cpu.max")
        } else {
            (mount.join("cpu"), "cpu.cfs_quota_us")
        };

        let cgroup = parent.join(format!("druid-bench-{}", std::process::id()));
        fs::create_dir(&cgroup).map_err(|error| {
            format!(
                "cannot create {} ({error}); run this as root",
                cgroup.display()
            )
        })?;
        let limit = Self { cgroup };

        let quota = PERIOD_MICROSECONDS * millicores / 1000;
        fs::write(limit.cgroup.join(quota_file), quota.to_string())?;
        Ok(limit)
    }

    pub(super) fn apply_to(&self, process: &Process) -> Result<()> {
        Ok(fs::write(
            self.cgroup.join("cgroup.procs"),
            process.id().to_string(),
        )?)
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        // An empty cgroup that remains has no effect.
        let _ = fs::remove_dir(&self.cgroup);
    }
}
