//! A node's network. The node is reachable only from this machine, over a veth pair that the kernel removes with the
//! node.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::namespaces::Namespaces;
use crate::debian::search_path;

const MAX_NODES: u8 = 8;
/// The kernel removes the devices of a namespace some time after its last process.
const GONE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum NetworkError {
    #[error("cannot run `ip`: {0}; install the package iproute2")]
    Run(std::io::Error),
    #[error("`ip {arguments}` failed: {why}; check that nothing else uses 198.18.0.0/15")]
    Ip { arguments: String, why: String },
    #[error("{MAX_NODES} clusters with a node are up on this machine; take one down")]
    Taken,
    #[error("the network device {0} still exists; remove it with `ip link del {0}`")]
    Stays(String),
}

/// A node's share of 198.18.0.0/15, which is reserved for benchmarks (RFC 2544).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Network {
    index: u8,
}

impl Network {
    fn base(self) -> u8 {
        self.index * 32
    }

    /// Returns the name of the host's end of the veth pair.
    pub(crate) fn device(self) -> String {
        format!("druid{}", self.index)
    }

    /// Returns the address at which the node and its pods reach this machine.
    pub(crate) fn machine(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.base() + 16, 1)
    }

    pub(crate) fn node(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.base() + 16, 2)
    }

    /// Returns the pod CIDR.
    pub(crate) fn pods(self) -> String {
        format!("198.18.{}.0/20", self.base())
    }

    /// Returns the Service CIDR.
    pub(crate) fn services(self) -> String {
        format!("198.19.{}.0/20", self.base())
    }

    /// Returns the cluster IP of the `kubernetes` Service.
    pub(crate) fn service_of_the_api(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 19, self.base(), 1)
    }

    /// Connects a node to this machine, using the first free network.
    pub(crate) fn connect(namespaces: &Namespaces) -> Result<Self, NetworkError> {
        let node = namespaces.init().pid().to_string();
        for index in 0..MAX_NODES {
            let network = Self { index };
            let device = network.device();
            if network.device_exists() {
                continue;
            }
            let created = ip(&[
                "link", "add", &device, "type", "veth", "peer", "name", "machine", "netns", &node,
            ]);
            match created {
                Ok(()) => return network.set_up(namespaces).map(|()| network),
                // Another process took this network first.
                Err(NetworkError::Ip { .. }) if network.device_exists() => {}
                Err(error) => return Err(error),
            }
        }
        Err(NetworkError::Taken)
    }

    fn set_up(self, namespaces: &Namespaces) -> Result<(), NetworkError> {
        let device = self.device();
        let (machine, node) = (self.machine().to_string(), self.node().to_string());
        ip(&["addr", "add", &format!("{machine}/30"), "dev", &device])?;
        ip(&["link", "set", &device, "up"])?;
        let mut inside = namespaces.command("ip");
        inside.args(["addr", "add", &format!("{node}/30"), "dev", "machine"]);
        run(inside)?;
        let mut inside = namespaces.command("ip");
        inside.args(["link", "set", "machine", "up"]);
        run(inside)?;
        for addresses in [self.pods(), self.services()] {
            ip(&["route", "add", &addresses, "via", &node])?;
        }
        // Processes on the node, such as the API server, also connect to Services. DNAT to a pod happens only if the
        // Service address has a route.
        let mut inside = namespaces.command("ip");
        inside.args(["route", "add", &self.services(), "via", &machine]);
        run(inside)?;
        Ok(())
    }

    fn device_exists(self) -> bool {
        PathBuf::from("/sys/class/net").join(self.device()).exists()
    }

    /// Waits until the kernel has removed the device of a stopped node.
    pub(crate) fn await_gone(self) -> Result<(), NetworkError> {
        let start = Instant::now();
        while self.device_exists() {
            if start.elapsed() > GONE_WITHIN {
                return Err(NetworkError::Stays(self.device()));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

fn ip(arguments: &[&str]) -> Result<(), NetworkError> {
    let mut command = Command::new("ip");
    command.args(arguments).env("PATH", search_path());
    run(command)
}

fn run(mut command: Command) -> Result<(), NetworkError> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(NetworkError::Run)?;
    if output.status.success() {
        return Ok(());
    }
    let words = command.get_args().map(|it| it.to_string_lossy());
    Err(NetworkError::Ip {
        arguments: words.collect::<Vec<_>>().join(" "),
        why: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_networks_share_an_address() {
        let all: Vec<_> = (0..MAX_NODES).map(|index| Network { index }).collect();
        let blocks: std::collections::BTreeSet<_> = all.iter().map(|it| it.pods()).collect();
        assert_eq!(blocks.len(), all.len());
        let last = all[all.len() - 1];
        assert_eq!(last.pods(), "198.18.224.0/20");
        assert_eq!(last.services(), "198.19.224.0/20");
        // The link is in the half that pods do not have.
        assert_eq!(last.node(), Ipv4Addr::new(198, 18, 240, 2));
        assert_eq!(last.machine(), Ipv4Addr::new(198, 18, 240, 1));
        assert_eq!(last.service_of_the_api(), Ipv4Addr::new(198, 19, 224, 1));
    }
}
