//! Tests that stop, crash or reconfigure the operator, or that change the node. The test suite runs them sequentially
//! on a separate node.

mod api_server;
mod certificates;
mod corruption;
mod crashes;
mod dead_node;
mod image;
mod lost_namespace;
mod maintenance;
mod manifests;
mod minor_versions;
mod networks;
mod recovery;
mod rollout;
mod stalled_pull;
mod takeover;
mod webhook;
