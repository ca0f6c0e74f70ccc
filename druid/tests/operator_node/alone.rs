//! Those that need the operator to be away, or broken, for a while, or that need the node. In the check they
//! run one after the other, on a node of their own.

mod crashes;
mod dead_node;
mod image;
mod maintenance;
mod manifests;
mod recovery;
mod rollout;
mod series;
mod stalled_pull;
mod takeover;
mod webhook;
