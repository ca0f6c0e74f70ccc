//! Manages a node's cgroups: one directory per hierarchy, under which the kubelet creates the cgroups of pods. The
//! kernel does not remove cgroups when their processes exit.

mod client_weight;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use thiserror::Error;

use super::super::process::Identity;
pub use client_weight::ClientWeight;

const MOUNTED: &str = "/sys/fs/cgroup";
/// A cgroup's name is this prefix and the name of the process that owns it, such as a node's init process.
const PREFIX: &str = "druid-";
/// A cgroup stays busy briefly after its processes exit.
const EMPTY_WITHIN: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const PROCESSES: &str = "cgroup.procs";
/// The CPU weight files of cgroup v1 and v2, with their defaults.
const SHARES: [(&str, u32); 2] = [("cpu.shares", 1024), ("cpu.weight", 100)];
/// The group of the node's own processes: the control plane, kubelet and containerd.
const SYSTEM: &str = "system";
/// The controllers that the kubelet uses. In cgroup v2, the root must enable them.
const CONTROLLERS: [&str; 6] = ["cpu", "cpuset", "hugetlb", "io", "memory", "pids"];

#[derive(Debug, Error)]
#[error("cgroup {}: {source}; remove it with `rmdir`, innermost directories first", path.display())]
pub struct CgroupError {
    path: PathBuf,
    source: io::Error,
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> CgroupError + use<> {
    let path = path.to_owned();
    move |source| CgroupError { path, source }
}

pub(crate) fn name(init: &Identity) -> String {
    format!("{PREFIX}{}", init.name())
}

/// Returns the unified hierarchy (v2), or one hierarchy per controller (v1).
fn hierarchies() -> Result<Vec<PathBuf>, CgroupError> {
    let root = Path::new(MOUNTED);
    if is_unified() {
        return Ok(vec![root.to_owned()]);
    }
    let mut all = Vec::new();
    for entry in std::fs::read_dir(root).map_err(failed(root))? {
        let path = entry.map_err(failed(root))?.path();
        // Names like `cpu` may be links to `cpu,cpuacct`.
        if path.is_dir() && !path.is_symlink() {
            all.push(path);
        }
    }
    Ok(all)
}

fn is_unified() -> bool {
    Path::new(MOUNTED).join("cgroup.controllers").exists()
}

fn enable_controllers(parent: &Path) {
    if is_unified() {
        let control = parent.join("cgroup.subtree_control");
        for controller in CONTROLLERS {
            // The kubelet reports any missing controller that it requires.
            let _ = std::fs::write(&control, format!("+{controller}"));
        }
    }
}

/// Creates a worker's cgroups inside those of the control plane.
pub(crate) fn create_nested(init: &Identity, worker: &str) -> Result<(), CgroupError> {
    for hierarchy in hierarchies()? {
        let parent = hierarchy.join(name(init));
        enable_controllers(&parent);
        let path = parent.join(worker);
        std::fs::create_dir(&path).map_err(failed(&path))?;
    }
    Ok(())
}

pub(crate) fn create(init: &Identity) -> Result<(), CgroupError> {
    enable_controllers(Path::new(MOUNTED));
    for hierarchy in hierarchies()? {
        let path = hierarchy.join(name(init));
        std::fs::create_dir(&path).map_err(failed(&path))?;

        if weight_file(&path).is_some() {
            let system = path.join(SYSTEM);
            std::fs::create_dir(&system).map_err(failed(&system))?;
            set_weight(&path, node_weight)?;
            set_weight(&system, system_weight)?;
        }
    }
    Ok(())
}

/// Returns the cgroup's weight file and its default. In cgroup v2, the file exists only if the parent enables the controller.
fn weight_file(group: &Path) -> Option<(PathBuf, u32)> {
    let mut files = SHARES
        .into_iter()
        .map(|(file, default)| (group.join(file), default));
    files.find(|(file, _)| file.exists())
}

fn set_weight(group: &Path, from_default: fn(u32) -> u32) -> Result<(), CgroupError> {
    let Some((file, default)) = weight_file(group) else {
        return Ok(());
    };
    std::fs::write(&file, from_default(default).to_string()).map_err(failed(&file))
}

/// Beside other tests, members would miss their deadlines. Otherwise write gaps are measured, so the node must not starve the
/// clients, which have separate machines in production.
fn node_weight(default: u32) -> u32 {
    if is_crowded() { 10 * default } else { default }
}

/// Returns the weight of a node's system processes relative to its pods. When the pods of many tests start at once, the API server
/// would not respond for seconds. Otherwise the control plane must not starve the members.
fn system_weight(default: u32) -> u32 {
    if is_crowded() {
        10 * default
    } else {
        default / 4
    }
}

fn is_crowded() -> bool {
    std::env::var_os(xtask::CROWDED).is_some()
}

/// Returns the `cgroup.procs` file that the node's system processes join.
pub(crate) fn system(init: &Identity) -> Result<Option<PathBuf>, CgroupError> {
    let all = hierarchies()?.into_iter();
    let groups = all.map(|it| it.join(name(init)).join(SYSTEM));
    let mut files = groups.map(|it| it.join(PROCESSES));
    Ok(files.find(|it| it.exists()))
}

/// Removes the cgroups of a stopped node.
pub(crate) fn remove(name: &str) -> Result<(), CgroupError> {
    for hierarchy in hierarchies()? {
        let path = hierarchy.join(name);
        let start = Instant::now();
        while let Err(error) = remove_tree(&path) {
            if start.elapsed() > EMPTY_WITHIN {
                return Err(failed(&path)(error));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
    Ok(())
}

/// Returns the cgroups with this name in all hierarchies.
pub(crate) fn everywhere(name: &str) -> Result<Vec<PathBuf>, CgroupError> {
    let all = hierarchies()?.into_iter().map(|it| it.join(name));
    Ok(all.filter(|it| it.exists()).collect())
}

/// Removes the cgroups of killed nodes. Failures are retried by the next call.
pub(crate) fn sweep() {
    for hierarchy in hierarchies().unwrap_or_default() {
        for entry in std::fs::read_dir(hierarchy).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let owner = name.to_str().and_then(|it| it.strip_prefix(PREFIX));
            if owner.and_then(Identity::runs_by_name) == Some(false) {
                let _ = remove_tree(&entry.path());
            }
        }
    }
}

/// Removes only directories. The kernel removes their control files.
fn remove_tree(path: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    std::fs::remove_dir(path)
}
