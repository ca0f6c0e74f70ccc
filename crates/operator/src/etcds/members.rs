//! The clients and routes through which the operator calls members and their sidecars.

pub(super) mod clients;
pub(super) mod hash_routes;
pub(super) mod network;
pub(super) mod sidecar;
pub(super) mod write_gap;
