//! Detects members that report different cluster IDs.

use std::collections::BTreeSet;

use druid_api::conditions::{Finding, Kind, Truth};

use super::inputs::StatusInputs;
use crate::assessment::{Member, MemberState};
use crate::leases::Identity;

/// Computes the condition `ClusterIDMismatch`.
pub(super) fn mismatch(inputs: &StatusInputs, members: &[Member]) -> Finding {
    let found = |truth, reason, message: &str| {
        Finding::new(Kind::ClusterIdMismatch, truth, reason, message)
    };
    let mut clusters = BTreeSet::new();
    for member in members {
        let name = &member.name;
        let Some(lease) = inputs.leases.get(name) else {
            continue;
        };
        let identity = match lease.identity() {
            Ok(identity) => identity,
            Err(error) => {
                let message = format!("Unable to parse Lease {name} holder identity: {error}");
                let reason = "UnableToParseLeaseHolderIdentity";
                return found(Truth::Unknown, reason, &message);
            }
        };
        if is_running_as(inputs, member, identity) {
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

/// Returns whether a Lease describes a running member. After a restore or a recovery, the Leases of the other members
/// name the previous cluster until those members have joined.
fn is_running_as(inputs: &StatusInputs, member: &Member, identity: Identity<'_>) -> bool {
    // Without a survey, only the Leases decide.
    if inputs.live.is_none() {
        return member.reason.state() != MemberState::Unknown;
    }
    if member.responds {
        return member.id.as_deref() == Some(identity.id);
    }

    // A second cluster that the operator cannot reach still passes its readiness probe.
    let pod = inputs.pods.get(&member.pod);
    pod.is_some_and(|pod| pod.is_ready || pod.is_etcd_ready)
}
