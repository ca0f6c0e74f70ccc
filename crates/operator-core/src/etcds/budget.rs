//! The disruption budget while the cluster's voting members are not the Etcd's replicas.

use std::collections::BTreeMap;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use super::scale_out::Placement;
use super::sharing::Role;
use crate::render::{Spec, required_pods};

/// Returns `minAvailable` for an Etcd of which at most `voters` members vote.
///
/// A shared cluster allows no eviction. A budget counts only its own pods, so it would miss an eviction or a failure on
/// the other side, and a removal can lower the number of voters at any time.
pub fn min_available(role: Role, replicas: u16, voters: u16) -> u16 {
    if role.is_shared() {
        replicas
    } else {
        required_pods(voters.min(replicas))
    }
}

/// Counts the members that may vote while the Etcd scales. A member promotes itself, so it counts as soon as its pod
/// runs. A member that has run counts without a pod too.
pub fn possible_voters(
    spec: &Spec,
    pods: &BTreeMap<String, Pod>,
    leases: &[Lease],
    listed: &[&str],
) -> u16 {
    let placement = Placement { spec, pods, leases };
    let may_vote = |ordinal| {
        let name = spec.member(ordinal);
        let phase = pods
            .get(&spec.pod(ordinal))
            .and_then(|it| it.status.as_ref()?.phase.as_deref());
        phase == Some("Running") || placement.has_run(ordinal) || listed.contains(&name.as_str())
    };
    (0..spec.replicas).map(|it| u16::from(may_vote(it))).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pending_new_pods_do_not_count_but_members_without_a_pod_do() {
        let etcd = json!({
            "metadata": { "name": "m", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 5, "labels": {}, "etcd": {}, "backup": {} },
        });
        let spec = Spec::parse(&from_value(etcd).unwrap()).unwrap();
        let held =
            json!({ "metadata": { "name": "m-0" }, "spec": { "holderIdentity": "1:Member" } });
        let leases: Vec<Lease> =
            from_value(json!([held, { "metadata": { "name": "m-4" }, "spec": {} }])).unwrap();
        for (phase, expected) in [("Pending", (3, 2)), ("Running", (4, 3))] {
            let pods = from_value(json!({ "m-3": { "status": { "phase": phase } } })).unwrap();
            let voters = possible_voters(&spec, &pods, &leases, &["m-1", "m-2"]);
            assert_eq!((voters, min_available(Role::Alone, 5, voters)), expected);
        }
    }
}
