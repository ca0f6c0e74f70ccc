//! The subcommands that inject and repair faults in a cluster with several nodes.

use std::time::Duration;

use crate::cluster::name::ClusterName;
use crate::cluster::named::{Clusters, NamedError};
use crate::cluster::node::volumes::{Mounts, set_mounts};
use crate::cluster::node::{Partition, Worker};

#[derive(Debug, clap::Subcommand)]
pub enum Fault {
    /// Silence the network of a node and kill its processes; its volumes lose all unsynced writes
    PowerOff(NodeArgs),
    /// Boot a node that is powered off, or replace a lost node with an empty one
    PowerOn(NodeArgs),
    /// Power a node off, and delete its volumes and its Node object
    Lose(NodeArgs),
    /// Cordon a node and evict its pods
    Drain {
        #[command(flatten)]
        target: NodeArgs,
        /// How long to wait for the evictions
        #[arg(long, value_name = "SECONDS", default_value_t = 300)]
        timeout: u64,
    },
    /// Make a drained node schedulable
    Uncordon(NodeArgs),
    /// Drop the packets from and to a node
    Partition {
        #[command(flatten)]
        target: NodeArgs,
        /// What the node is cut off from
        #[arg(long, value_enum, default_value = "all")]
        from: Partition,
    },
    /// End the partition of a node
    Heal(NodeArgs),
    /// Keep new pods from mounting the volume of a PVC
    DelayVolume(VolumeArgs),
    /// Let pods mount a delayed volume
    ResumeVolume(VolumeArgs),
}

#[derive(Debug, clap::Args)]
pub struct NodeArgs {
    /// The node, such as node-1
    node: String,
    /// The cluster name
    #[arg(long, default_value_t)]
    name: ClusterName,
}

#[derive(Debug, clap::Args)]
pub struct VolumeArgs {
    /// The name of a bound PVC
    pvc: String,
    /// The namespace of the PVC
    #[arg(long, short, default_value = "default")]
    namespace: String,
    /// The cluster name
    #[arg(long, default_value_t)]
    name: ClusterName,
}

impl Fault {
    pub(super) fn run(&self, clusters: &Clusters) -> Result<(), NamedError> {
        match self {
            Self::PowerOff(target) => target.find(clusters)?.power_off()?,
            Self::PowerOn(target) => target.find(clusters)?.power_on()?,
            Self::Lose(target) => target.find(clusters)?.lose()?,
            Self::Drain { target, timeout } => {
                target
                    .find(clusters)?
                    .drain(Duration::from_secs(*timeout))?;
            }
            Self::Uncordon(target) => target.find(clusters)?.uncordon()?,
            Self::Partition { target, from } => target.find(clusters)?.partition(*from)?,
            Self::Heal(target) => target.find(clusters)?.heal()?,
            Self::DelayVolume(volume) => volume.set(clusters, Mounts::Delayed)?,
            Self::ResumeVolume(volume) => volume.set(clusters, Mounts::Allowed)?,
        }
        Ok(())
    }
}

impl NodeArgs {
    fn find(&self, clusters: &Clusters) -> Result<Worker, NamedError> {
        let workers = require_workers(clusters, &self.name)?;
        let found = workers.iter().find(|it| it.name() == self.node);
        found.cloned().ok_or_else(|| NamedError::UnknownNode {
            node: self.node.clone(),
            known: workers.iter().map(|it| it.name().to_owned()).collect(),
        })
    }
}

impl VolumeArgs {
    fn set(&self, clusters: &Clusters, mounts: Mounts) -> Result<(), NamedError> {
        let workers = require_workers(clusters, &self.name)?;
        let layout = clusters.layout(&self.name);
        Ok(set_mounts(
            &layout,
            &workers,
            &self.namespace,
            &self.pvc,
            mounts,
        )?)
    }
}

fn require_workers(clusters: &Clusters, name: &ClusterName) -> Result<Vec<Worker>, NamedError> {
    let workers = clusters.workers(name, &clusters.find(name)?)?;
    if workers.is_empty() {
        return Err(NamedError::NoWorkers { name: name.clone() });
    }
    Ok(workers)
}
