//! The relay: the operator calls a member that it cannot reach through annotations of the member's Lease.

use std::collections::BTreeMap;

use jiff::Timestamp;

/// Every annotation of the relay starts with this. The annotation of exactly this name is the capability marker.
pub const PREFIX: &str = "druid.gardener.cloud/relay";

/// Whether the sidecar that renewed a Lease last answers relayed calls. Each heartbeat copies `spec.renewTime` into
/// the marker, so a marker that an earlier sidecar left behind does not match.
pub fn is_supported(annotations: &BTreeMap<String, String>, renewed: Option<Timestamp>) -> bool {
    let marker = annotations.get(PREFIX).and_then(|it| it.parse().ok());
    marker.is_some() && marker == renewed
}
