//! A node of a cluster with several nodes, and the faults that it can suffer.
//!
//! A worker's namespaces and cgroups are nested in those of the control plane, so stopping the control plane removes
//! them too. A worker's state is kept in its directory, so any process can control it.

mod disk;
mod power;

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::super::control_plane::{POLL_EVERY, kubectl};
use super::super::layout::Layout;
use super::super::tools::Tools;
use super::plan::{Role, file};
use super::{NodeError, load, ready, succeeded};
use crate::cluster::namespaces::{Namespaces, seen};
use crate::cluster::network::{Network, node_name};
pub use disk::Storage;

/// The supported numbers of workers.
pub(crate) const WORKERS: RangeInclusive<u8> = 2..=8;

/// What a partitioned node and its pods are cut off from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Partition {
    /// The other nodes, the control plane, DNS and this machine
    All,
    /// Only the other nodes
    Nodes,
}

/// A node with its own network, kubelet, containerd, kube-proxy and volumes. Its faults and repairs are idempotent.
#[derive(Clone, Debug)]
pub struct Worker {
    index: u8,
    name: String,
    cluster: Layout,
    tools: Tools,
    control_plane: Namespaces,
    network: Network,
}

impl Worker {
    /// Returns the workers of a cluster, whether or not they are running.
    pub(crate) fn all(
        count: u8,
        cluster: &Layout,
        tools: &Tools,
        control_plane: &Namespaces,
        network: Network,
    ) -> Vec<Self> {
        let worker = |index| Self {
            index,
            name: node_name(index),
            cluster: cluster.clone(),
            tools: tools.clone(),
            control_plane: control_plane.clone(),
            network,
        };
        (0..count).map(worker).collect()
    }

    /// Returns the name of the `Node` object. `node-N` is in the zone `zone-N`.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn address(&self) -> Ipv4Addr {
        self.network.worker(self.index)
    }

    fn role(&self) -> Role {
        Role::Worker(self.index)
    }

    /// Returns the paths of the node's logs and containerd socket.
    pub fn layout(&self) -> Layout {
        self.role().files(&self.cluster)
    }

    /// Returns a command that runs as root inside the node.
    pub fn command(&self, program: &str) -> Result<Command, NodeError> {
        Ok(self.namespaces()?.command(program))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_on() && ready::is_node_ready(&self.cluster, &self.name)
    }

    /// Waits until the `Node` is `Ready`.
    pub fn await_ready(&self) -> Result<(), NodeError> {
        let start = Instant::now();
        while !self.is_ready() {
            self.namespaces()?;
            if start.elapsed() > ready::WITHIN {
                return Err(ready::not_ready(
                    ready::NOT_READY,
                    &self.layout(),
                    "kubelet",
                ));
            }
            std::thread::sleep(POLL_EVERY);
        }
        Ok(())
    }

    /// Imports an image archive. A node that is off imports it when it is powered on.
    pub(crate) fn load(&self, archive: &Path) -> Result<(), NodeError> {
        if let Ok(namespaces) = self.namespaces() {
            return load(&namespaces, &self.role().files(&seen()), archive);
        }
        let copy = self.queued_image(self.queued_images().len());
        std::fs::copy(archive, copy)
            .map(drop)
            .map_err(file(archive))
    }

    fn queued_image(&self, position: usize) -> PathBuf {
        self.layout()
            .directory()
            .join(format!("image-{position}.tar"))
    }

    fn queued_images(&self) -> Vec<PathBuf> {
        let paths = (0..usize::MAX).map(|position| self.queued_image(position));
        paths.take_while(|path| path.exists()).collect()
    }

    /// Powers the node off, and deletes its volumes, its Local stores and its `Node`. PVs and PVCs remain. Powering it
    /// on afterwards adds an empty node with the same name.
    pub fn lose(&self) -> Result<(), NodeError> {
        self.power_off()?;
        let stores = self.role().files(&seen()).directory().join("var/gardener");
        let mut wipe = self.control_plane.command("find");
        wipe.args([self.mount_point(), stores]);
        self.run("wipe", wipe.args(["-mindepth", "1", "-delete"]))?;
        self.kubectl("delete", &["--ignore-not-found"])
    }

    /// Cordons the node and evicts its pods. Fails if a `PodDisruptionBudget` blocks an eviction until the timeout.
    pub fn drain(&self, timeout: Duration) -> Result<(), NodeError> {
        // kubectl would treat 0 as no timeout.
        let timeout = format!("--timeout={}s", timeout.as_secs().max(1));
        let flags = [
            "--ignore-daemonsets",
            "--delete-emptydir-data",
            "--force",
            &timeout,
        ];
        self.kubectl("drain", &flags)
    }

    pub fn uncordon(&self) -> Result<(), NodeError> {
        self.kubectl("uncordon", &[])
    }

    /// Drops packets in both directions until [`Self::heal`], also across a power failure.
    pub fn partition(&self, from: Partition) -> Result<(), NodeError> {
        // Each link of the router is named after the node at its other end.
        let name = &self.name;
        let chain = |hook: &str, rules: String| {
            format!("chain {hook} {{ type filter hook {hook} priority -300; {rules}; }}\n")
        };
        let chains = match from {
            Partition::All => {
                chain("prerouting", format!(r#"iifname "{name}" drop"#))
                    + &chain("postrouting", format!(r#"oifname "{name}" drop"#))
            }
            Partition::Nodes => chain(
                "forward",
                format!(
                    r#"iifname "{name}" oifname "node-*" drop; iifname "node-*" oifname "{name}" drop"#
                ),
            ),
        };
        self.replace_filter("partition", &chains)
    }

    pub fn heal(&self) -> Result<(), NodeError> {
        self.replace_filter("heal", "")
    }

    /// Replaces the node's nftables table in the router, in one transaction.
    fn replace_filter(&self, action: &'static str, chains: &str) -> Result<(), NodeError> {
        let table = format!("table ip {}", self.name);
        let script = format!("add {table}\ndelete {table}\n{table} {{\n{chains}}}");
        self.run(action, self.control_plane.command("nft").arg(script))
    }

    fn kubectl(&self, verb: &'static str, flags: &[&str]) -> Result<(), NodeError> {
        let mut kubectl = kubectl(&self.tools, &self.cluster);
        kubectl.args([verb, &format!("node/{}", self.name)]);
        self.run(verb, kubectl.args(flags))
    }

    fn run(&self, action: &'static str, command: &mut Command) -> Result<(), NodeError> {
        succeeded(command.stdin(Stdio::null()).output()).map_err(|why| NodeError::Worker {
            action,
            node: self.name.clone(),
            why,
        })
    }
}
