//! Where a control plane runs.

use std::net::Ipv4Addr;

use super::layout::Layout;
use super::namespaces;
use super::network::Network;

/// The API server's port inside a node.
pub(super) const NODE_PORT: u16 = 6443;

/// The location of the components, which determines their addresses and file paths.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Site {
    /// On the machine, on free ports of 127.0.0.1.
    Machine,
    /// Inside a node, which has its own root file system and network. `nodes` is the size of the cluster.
    Node { network: Network, nodes: u8 },
}

impl Site {
    /// Returns the API server's address.
    pub(super) fn address(self) -> Ipv4Addr {
        match self {
            Self::Machine => Ipv4Addr::LOCALHOST,
            Self::Node { network, .. } => network.node(),
        }
    }

    /// Returns the Service CIDR.
    pub(super) fn services(self) -> String {
        match self {
            Self::Machine => "10.96.0.0/16".to_owned(),
            Self::Node { network, .. } => network.services(),
        }
    }

    /// Returns the cluster IP of the `kubernetes` Service.
    pub(super) fn service_of_the_api(self) -> Ipv4Addr {
        match self {
            Self::Machine => Ipv4Addr::new(10, 96, 0, 1),
            Self::Node { network, .. } => network.service_of_the_api(),
        }
    }

    /// Returns the cluster's file layout as the components see it.
    pub(super) fn seen(self, layout: &Layout) -> Layout {
        match self {
            Self::Machine => layout.clone(),
            Self::Node { .. } => namespaces::seen(),
        }
    }
}
