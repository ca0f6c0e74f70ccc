//! Tracks a node's resources on the host, so that tests can detect leaks.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::super::process::Identity;
use super::{cgroup, loop_devices};
use crate::cluster::network::interface_index;

/// The resources of one node. They can be serialized for another process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Traces {
    directory: PathBuf,
    cgroup: String,
    /// The PID, mount and network namespaces, as named in `/proc`. The kernel reuses these names.
    namespaces: [String; 3],
    /// The time of capture, in clock ticks since boot.
    seen: u64,
    /// The interface index of the node's network device. The kernel does not reuse it.
    device: Option<u32>,
}

impl Traces {
    /// Captures the resources of a running node from its init PID, its network device, if any, and its directory.
    pub fn of(init: i32, device: Option<&str>, directory: &Path) -> io::Result<Self> {
        let device = device.map(interface_index).transpose()?;
        Ok(Self {
            directory: directory.to_owned(),
            cgroup: cgroup::name(&Identity::read(init)?),
            namespaces: namespaces(Path::new(&format!("/proc/{init}")))?,
            seen: ticks()?,
            device,
        })
    }

    /// Describes each captured resource that still exists.
    pub fn left(&self) -> io::Result<Vec<String>> {
        let mut left = Vec::new();
        let directory = self.directory.display().to_string();
        if self.directory.exists() {
            left.push(format!("the directory {directory}"));
        }
        if std::fs::read_to_string("/proc/self/mountinfo")?.contains(&directory) {
            left.push(format!("a mount in {directory}"));
        }
        for entry in std::fs::read_dir("/proc")? {
            let process = entry?.path();
            let Ok(line) = std::fs::read(process.join("cmdline")) else {
                continue;
            };
            let line = String::from_utf8_lossy(&line).replace('\0', " ");
            let pid = process.file_name().and_then(|it| it.to_str()?.parse().ok());
            let identity = pid.and_then(|pid| Identity::read(pid).ok());
            // A process that started later belongs to other namespaces that reused the names.
            let inside = identity.is_some_and(|it| it.started() <= self.seen)
                && namespaces(&process)
                    .is_ok_and(|its| its.iter().any(|it| self.namespaces.contains(it)));
            if inside || line.contains(&directory) {
                left.push(format!("the process {}: {line}", process.display()));
            }
        }
        for group in cgroup::everywhere(&self.cgroup).map_err(io::Error::other)? {
            left.push(format!("the control group {}", group.display()));
        }
        for device in loop_devices::attached(&loop_devices::image_prefix(&self.cgroup)) {
            left.push(format!("the loop device {device}"));
        }
        for entry in std::fs::read_dir("/sys/class/net")? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if self.device.is_some() && interface_index(&name).ok() == self.device {
                left.push(format!("the network device {name}"));
            }
        }
        Ok(left)
    }
}

fn namespaces(process: &Path) -> io::Result<[String; 3]> {
    let name = |kind| {
        let link = std::fs::read_link(process.join("ns").join(kind))?;
        Ok::<_, io::Error>(link.display().to_string())
    };
    Ok([name("pid")?, name("mnt")?, name("net")?])
}

/// Returns the clock ticks since boot. `/proc/uptime` and process start times both count in 1/100 s (proc(5)).
fn ticks() -> io::Result<u64> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    let uptime = text.split_whitespace().next().unwrap_or_default();
    uptime.replace('.', "").parse().map_err(io::Error::other)
}
