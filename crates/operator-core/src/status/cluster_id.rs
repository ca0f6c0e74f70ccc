//! Detects members that report different cluster IDs.

use std::collections::BTreeSet;

use druid_api::conditions::{Finding, Kind, Truth};

use super::identity::Identity;
use super::inputs::StatusInputs;
use super::members::{Member, State};

/// Computes the condition `ClusterIDMismatch`, ignoring members whose state is unknown.
pub(super) fn mismatch(inputs: &StatusInputs, members: &[Member]) -> Finding {
    let found = |truth, reason, message: &str| {
        Finding::new(Kind::ClusterIdMismatch, truth, reason, message)
    };
    let mut clusters = BTreeSet::new();
    for (name, lease) in inputs
        .expected()
        .filter_map(|(name, _)| inputs.leases.get_key_value(&name))
    {
        let identity = match Identity::of(lease) {
            Ok(identity) => identity,
            Err(error) => {
                let message = format!("Unable to parse Lease {name} holder identity: {error}");
                let reason = "UnableToParseLeaseHolderIdentity";
                return found(Truth::Unknown, reason, &message);
            }
        };
        let known = members
            .iter()
            .any(|it| it.name == *name && it.why.state() != State::Unknown);
        if known {
            clusters.extend(identity.cluster);
        }
    }
    match clusters.len() {
        0 => found(
            Truth::Unknown,
            "NoClusterIDDetected",
            "No cluster ID could be detected from known ETCD members",
        ),
        1 => found(
            Truth::False,
            "NoClusterIDMismatchDetected",
            "No cluster ID mismatch detected among ETCD members",
        ),
        _ => found(
            Truth::True,
            "MultipleClusterIDsDetected",
            "Multiple cluster IDs detected among ETCD members",
        ),
    }
}
