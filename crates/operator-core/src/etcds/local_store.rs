//! Detects a Local backup store on a Kubernetes cluster with several nodes.
//!
//! The operator may not read Nodes, so its evidence is the nodes on which it has seen members of any Etcd.

use k8s_openapi::api::core::v1::Pod;

use crate::render::{Provider, Spec};

/// The reason of the Event, and the code of the `doctor` finding.
pub const REASON: &str = "LocalStoreOnSeveralNodes";
pub const PROBLEM: &str = "the Local backup store is a separate directory on each node, and the Kubernetes cluster has \
                           several nodes: a restore can find outdated backups or none";
pub const REMEDY: &str =
    "use an object store, unless the directory is a file system that all nodes share";

/// The nodes on which pods were seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SeenNodes {
    #[default]
    None,
    One(String),
    Several,
}

impl SeenNodes {
    pub fn note<'a>(&mut self, pods: impl IntoIterator<Item = &'a Pod>) {
        for node in pods
            .into_iter()
            .filter_map(|it| it.spec.as_ref()?.node_name.as_ref())
        {
            match self {
                Self::None => *self = Self::One(node.clone()),
                Self::One(known) if known != node => *self = Self::Several,
                Self::One(_) | Self::Several => {}
            }
        }
    }
}

pub fn has_local_store(spec: &Spec) -> bool {
    let store = spec.pods.as_ref().ok().and_then(|it| it.store.as_ref());
    store.is_some_and(|it| matches!(it.provider, Provider::Local { .. }))
}
