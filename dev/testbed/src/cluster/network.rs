//! A node's network. The node is reachable only from this machine, over a veth pair that the kernel removes with the
//! node.
//!
//! In a cluster with workers, the control plane takes the node's place and routes between this machine and the workers,
//! each on its own veth pair. Neither it nor a worker has a default route.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::namespaces::Namespaces;
use super::process::Identity;
use crate::debian::search_path;

pub(crate) fn node_name(index: u8) -> String {
    format!("node-{index}")
}

const MAX_NODES: u8 = 8;
/// Keeps packets for a removed cluster off this machine's default route. The route has the lowest priority, and is
/// never deleted, because a client can outlive its cluster.
const BLACKHOLE: [&str; 6] = [
    "route",
    "replace",
    "blackhole",
    "198.18.0.0/15",
    "metric",
    "4294967295",
];
/// The kernel removes the devices of a namespace some time after its last process.
const GONE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum NetworkError {
    #[error("cannot run `ip`: {0}; install the package iproute2")]
    Run(std::io::Error),
    #[error("`{line}` failed: {why}; check that nothing else uses 198.18.0.0/15")]
    Failed { line: String, why: String },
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

    /// Returns the CIDR of all pods and links.
    fn pods_and_links(self) -> String {
        format!("198.18.{}.0/19", self.base())
    }

    pub(crate) fn worker(self, index: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.base() + 17 + index, 2)
    }

    /// Returns the address at which a worker reaches the router.
    fn gateway(self, index: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.base() + 17 + index, 1)
    }

    /// Returns a worker's part of the pod CIDR.
    pub(crate) fn pods_of(self, index: u8) -> String {
        format!("198.18.{}.0/24", self.base() + index)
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
        ip(&BLACKHOLE)?;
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
                Err(NetworkError::Failed { .. }) if network.device_exists() => {}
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
        ip_in(namespaces, &format!("addr add {node}/30 dev machine"))?;
        ip_in(namespaces, "link set machine up")?;
        for addresses in [self.pods(), self.services()] {
            ip(&["route", "add", &addresses, "via", &node])?;
        }
        // Processes on the node, such as the API server, also connect to Services. DNAT to a pod happens only if the
        // Service address has a route.
        ip_in(
            namespaces,
            &format!("route add {} via {machine}", self.services()),
        )
    }

    /// Makes the control plane the router of the workers.
    pub(crate) fn set_up_router(self, router: &Namespaces) -> Result<(), NetworkError> {
        let addresses = self.pods_and_links();
        // Packets for a node that is off are dropped without an ICMP error.
        ip_in(router, &format!("route add blackhole {addresses}"))?;
        ip(&["route", "add", &addresses, "via", &self.node().to_string()])?;
        // The router's kube-proxy serves this machine. It must not stand in for that of a worker that is booting.
        let mut nft = router.command("nft");
        nft.arg(format!(
            r#"table ip router {{ chain services {{
                type filter hook prerouting priority -300; iifname "node-*" ip daddr {} drop;
            }}; }}"#,
            self.services()
        ));
        run(nft)
    }

    pub(crate) fn connect_worker(
        self,
        router: &Namespaces,
        index: u8,
        worker: &Namespaces,
    ) -> Result<(), NetworkError> {
        let (device, pods) = (node_name(index), self.pods_of(index));
        let (gateway, address) = (self.gateway(index), self.worker(index));
        let [near, far] = [router, worker].map(|it| it.init().pid());
        let link = format!("link add {device} netns {near} type veth peer name router netns {far}");
        ip(&link.split(' ').collect::<Vec<_>>())?;
        let steps = [
            (router, format!("addr add {gateway}/30 dev {device}")),
            (router, format!("link set {device} up")),
            (worker, format!("addr add {address}/30 dev router")),
            (worker, "link set router up".to_owned()),
            // Packets for a deleted pod would otherwise bounce between the node and the router.
            (worker, format!("route add unreachable {pods}")),
            (
                worker,
                format!("route add {} via {gateway}", self.pods_and_links()),
            ),
            (
                worker,
                format!("route add {} via {gateway}", self.services()),
            ),
            (router, format!("route add {pods} via {address}")),
        ];
        steps
            .iter()
            .try_for_each(|(namespaces, line)| ip_in(namespaces, line))
    }

    /// Removes a worker's link and its routes, if they exist.
    pub(crate) fn disconnect_worker(router: &Namespaces, index: u8) -> Result<(), NetworkError> {
        let device = node_name(index);
        if router
            .path(&Path::new("/sys/class/net").join(&device))
            .exists()
        {
            ip_in(router, &format!("link del {device}"))?;
        }
        Ok(())
    }

    fn device_exists(self) -> bool {
        Path::new("/sys/class/net").join(self.device()).exists()
    }

    /// Returns the host's end of the veth pair, if the node that owns it is running. Otherwise another node may have
    /// reused the network.
    pub(crate) fn link(self, init: &Identity) -> Option<Link> {
        let index = interface_index(&self.device()).ok()?;
        init.is_running().then_some(Link {
            network: self,
            index,
        })
    }
}

/// A network device on the host, identified by its index, which the kernel does not reuse.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    network: Network,
    index: u32,
}

impl Link {
    /// Removes the device of a stopped node. The kernel would keep it until connections to dead peers have timed out.
    pub(crate) fn remove(self) -> Result<(), NetworkError> {
        let device = self.network.device();
        // This fails if the kernel is already removing the device.
        let _ = ip(&["link", "del", &format!("if{}", self.index)]);
        let start = Instant::now();
        while interface_index(&device).ok() == Some(self.index) {
            if start.elapsed() > GONE_WITHIN {
                return Err(NetworkError::Stays(device));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

pub(crate) fn interface_index(device: &str) -> std::io::Result<u32> {
    let path = Path::new("/sys/class/net").join(device).join("ifindex");
    let text = std::fs::read_to_string(path)?;
    text.trim().parse().map_err(std::io::Error::other)
}

fn ip(arguments: &[&str]) -> Result<(), NetworkError> {
    let mut command = Command::new("ip");
    command.args(arguments).env("PATH", search_path());
    run(command)
}

fn ip_in(namespaces: &Namespaces, arguments: &str) -> Result<(), NetworkError> {
    let mut command = namespaces.command("ip");
    command.args(arguments.split(' '));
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
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words = words.map(|it| it.to_string_lossy());
    Err(NetworkError::Failed {
        line: words.collect::<Vec<_>>().join(" "),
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
