//! Checks that this machine can run containers, and installs missing packages where possible.

use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::debian::{self, run};

/// The binaries that a node requires, with their Debian packages.
const PROGRAMS: [(&str, &str); 10] = [
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("nft", "nftables"),
    ("conntrack", "conntrack"),
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("crun", "crun"),
    ("mkfs.ext4", "e2fsprogs"),
];

/// Locations of the CNI plugins in common distributions.
const CNI_DIRECTORIES: [&str; 3] = ["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni"];
const CNI_PLUGINS: [&str; 2] = ["ptp", "host-local"];
pub(crate) const CNI_PACKAGE: &str = "containernetworking-plugins";

/// The cgroup controllers that the kubelet requires.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// The reason why this machine cannot run containers. Node tests are skipped with this reason.
#[derive(Debug, Error)]
pub enum NoContainerSupport {
    #[error(
        "creating a node's namespaces and devices requires root; run this as root, or use `--control-plane-only`"
    )]
    NotRoot,
    #[error("cannot create Linux namespaces ({0}); use a machine or container that permits them")]
    Namespaces(String),
    #[error("the cgroup controller `{0}` is missing; mount it under /sys/fs/cgroup")]
    Cgroup(&'static str),
    #[error("the kernel has no overlay file system; load its module (`modprobe overlay`)")]
    Overlay,
    #[error(
        "several nodes require loop devices ({0}); load the module (`modprobe loop`), or use a single node"
    )]
    LoopDevices(String),
    #[error("several nodes require ext4; load its module (`modprobe ext4`), or use a single node")]
    Ext4,
    #[error("these packages are missing, and there is no apt-get to install them: {}", .0.join(", "))]
    Packages(Vec<&'static str>),
    #[error("`{line}` failed ({why}); install manually: {}", packages.join(", "))]
    Install {
        line: &'static str,
        why: String,
        packages: Vec<&'static str>,
    },
}

/// Returns the directory of the CNI plugins.
pub(crate) fn cni_plugins() -> Option<PathBuf> {
    CNI_DIRECTORIES
        .iter()
        .map(PathBuf::from)
        .find(|directory| CNI_PLUGINS.iter().all(|it| directory.join(it).is_file()))
}

/// Installs missing packages and checks that containers can run.
pub(crate) fn prepare() -> Result<(), NoContainerSupport> {
    if !rustix::process::geteuid().is_root() {
        return Err(NoContainerSupport::NotRoot);
    }
    let missing = missing();
    if !missing.is_empty() {
        install(missing)?;
        let still = self::missing();
        if !still.is_empty() {
            return Err(NoContainerSupport::Packages(still));
        }
    }
    if !has_file_system("overlay") {
        return Err(NoContainerSupport::Overlay);
    }
    if let Some(controller) = CONTROLLERS.into_iter().find(|it| !has_controller(it)) {
        return Err(NoContainerSupport::Cgroup(controller));
    }
    // Try the first steps of starting a node.
    let probe = "mount -t tmpfs none /tmp && mount -t proc proc /proc && ip link set lo up";
    let words = "--fork --pid --mount --net --uts --ipc --propagation=private sh -ec";
    let words: Vec<_> = words.split(' ').chain([probe]).collect();
    run("unshare", &words).map_err(NoContainerSupport::Namespaces)
}

/// Like [`prepare`], and checks that the disk images of workers can be mounted.
pub(crate) fn prepare_for_workers() -> Result<(), NoContainerSupport> {
    prepare()?;
    if !has_file_system("ext4") {
        return Err(NoContainerSupport::Ext4);
    }
    run("losetup", &["--find"]).map_err(NoContainerSupport::LoopDevices)
}

fn has_file_system(kind: &str) -> bool {
    let kinds = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let is_listed = kinds.split_whitespace().any(|it| it == kind);

    // A module that is not loaded yet is not listed.
    is_listed || run("modprobe", &[kind]).is_ok()
}

fn has_controller(controller: &str) -> bool {
    let root = Path::new("/sys/fs/cgroup");
    let unified = std::fs::read_to_string(root.join("cgroup.controllers"));
    unified.map_or_else(
        |_| root.join(controller).is_dir(),
        |all| all.split_whitespace().any(|it| it == controller),
    )
}

/// Returns the missing packages, without duplicates.
fn missing() -> Vec<&'static str> {
    let mut packages: Vec<_> = PROGRAMS
        .into_iter()
        .filter(|(program, _)| !debian::is_there(program))
        .map(|(_, package)| package)
        .collect();
    if cni_plugins().is_none() {
        packages.push(CNI_PACKAGE);
    }
    packages.dedup();
    packages
}

fn install(packages: Vec<&'static str>) -> Result<(), NoContainerSupport> {
    if !debian::has_packages() {
        return Err(NoContainerSupport::Packages(packages));
    }
    eprintln!("installing {}", packages.join(", "));
    let failed = |line, packages: &[_]| {
        let packages = packages.to_vec();
        move |why| NoContainerSupport::Install {
            line,
            why,
            packages,
        }
    };
    let here = Path::new(".");
    debian::apt_get(here, &["update"]).map_err(failed("apt-get update", &packages))?;
    let words = ["install", "--yes", "--no-install-recommends"];
    debian::apt_get(here, &[&words[..], &packages].concat())
        .map_err(failed("apt-get install", &packages))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_lists_the_missing_packages() {
        let refusal = NoContainerSupport::Packages(vec!["crun", "iptables"]).to_string();
        assert!(refusal.ends_with(": crun, iptables"), "{refusal}");
    }
}
