//! What a sidecar decides and reports about the links between members; see [`druid_upgrade::etcd::links`].
//!
//! # The first readiness of a pod
//!
//! The disruption budget permits the next eviction as soon as the previous pod is ready. A new pod has a new address, which
//! its peers learn only when the DNS cache expires. Two followers that are replaced within that time cannot reach each
//! other, and the eviction of the leader then costs the quorum. A new pod therefore becomes ready only once its links are
//! up, with two limits:
//!
//! - The wait ends [`SETTLE_TIME`] after the start of the sidecar, so a broken link keeps no member out of the client
//!   Service, and a later restart of etcd does not wait again.
//! - The pod does not wait if no peer is in the client Service, because the clients then depend on this pod.
//!
//! [`SETTLE_TIME`]: druid_upgrade::etcd::links::SETTLE_TIME

use std::collections::BTreeSet;

use druid_upgrade::etcd::links::{LinkEnd, LinkState};
use druid_upgrade::etcd::member::MemberId;
use serde_json::{Value, json};

/// The annotation of a member Lease that lists the voters that etcd reports as inactive. Its change makes the operator
/// query the members.
const INACTIVE_PEERS: &str = "druid.gardener.cloud/inactive-peers";

/// Returns the voters whose link to `own` the first readiness waits for. `responding` are those that the pod can query.
///
/// A voter that does not respond is down, or the pod has its previous address. In the second case, another member reports
/// it as active.
pub fn awaited_peers(own: &LinkEnd, responding: &[LinkEnd], voters: &[MemberId]) -> Vec<MemberId> {
    let is_awaited = |voter: &MemberId| match responding.iter().find(|peer| peer.id == *voter) {
        Some(peer) => own.link_to(peer) != LinkState::Up,
        None => responding
            .iter()
            .any(|peer| peer.reports_active(*voter) == Some(true)),
    };

    let others = voters.iter().copied().filter(|voter| *voter != own.id);
    others.filter(is_awaited).collect()
}

/// Returns the patch to add to each heartbeat.
pub fn heartbeat_patch(own: &LinkEnd, voters: &[MemberId]) -> Value {
    let inactive: BTreeSet<_> = voters
        .iter()
        .filter(|voter| **voter != own.id && own.reports_active(**voter) == Some(false))
        .collect();
    let ids: Vec<_> = inactive.iter().map(ToString::to_string).collect();

    let value = (!ids.is_empty()).then(|| ids.join(","));
    json!({ "metadata": { "annotations": { INACTIVE_PEERS: value } } })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const VOTERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

    pub(crate) fn end(id: u64, active: &[u64]) -> LinkEnd {
        LinkEnd {
            id: MemberId(id),
            active_peers: Some(active.iter().copied().map(MemberId).collect()),
        }
    }

    fn awaited(own: &LinkEnd, responding: &[LinkEnd]) -> Vec<u64> {
        let peers = awaited_peers(own, responding, &VOTERS);
        peers.into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn first_readiness_waits_until_both_ends_report_each_link() {
        let own = end(1, &[2, 3]);
        assert_eq!(awaited(&own, &[end(2, &[1, 3]), end(3, &[2])]), [3]);
        assert!(awaited(&own, &[end(2, &[1, 3]), end(3, &[1, 2])]).is_empty());

        let unreadable = LinkEnd {
            active_peers: None,
            ..end(3, &[])
        };
        assert_eq!(awaited(&own, &[end(2, &[1, 3]), unreadable]), [3]);
    }

    #[test]
    fn voter_that_does_not_respond_is_awaited_only_if_a_peer_reaches_it() {
        let own = end(1, &[2]);
        assert_eq!(awaited(&own, &[end(2, &[1, 3])]), [3]);
        assert!(awaited(&own, &[end(2, &[1])]).is_empty());

        // etcd keeps the metric of a removed member.
        assert!(awaited(&own, &[end(2, &[1, 9])]).is_empty());
    }

    #[test]
    fn heartbeat_lists_the_inactive_voters_or_removes_the_annotation() {
        let value = |own| heartbeat_patch(&own, &VOTERS)["metadata"]["annotations"].take();
        assert_eq!(value(end(1, &[])), json!({ INACTIVE_PEERS: "2,3" }));
        assert_eq!(value(end(1, &[2, 3])), json!({ INACTIVE_PEERS: null }));
    }
}
