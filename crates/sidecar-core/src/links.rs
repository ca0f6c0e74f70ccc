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
//! - The pod does not wait if no peer serves, because the clients then depend on this pod.
//!
//! A peer that does not respond is down, or this pod has its previous address. No metric tells these cases apart, because
//! the other members can have the previous address too. The readiness of the peer's pod does, and it is also what the budget
//! counts. If the API server cannot report it, no eviction is possible either.
//!
//! [`SETTLE_TIME`]: druid_upgrade::etcd::links::SETTLE_TIME

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::etcd::links::{LinkEnd, LinkState};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::lease::LeaseState;

/// The annotation of a member Lease that lists the voters that etcd reports as inactive, or that the sidecar cannot reach.
/// Its change makes the operator query the members.
const INACTIVE_PEERS: &str = "druid.gardener.cloud/inactive-peers";

/// What a new pod knows about another voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub name: MemberName,
    /// False if the pod is missing or unreadable.
    pub is_pod_ready: bool,
    /// `None` if the member does not respond.
    pub links: Option<LinkEnd>,
}

/// Returns the peers whose link to `own` the first readiness waits for.
pub fn awaited_peers<'a>(own: &LinkEnd, peers: &'a [Peer]) -> Vec<&'a MemberName> {
    let serves = |peer: &Peer| peer.is_pod_ready && peer.links.is_some();
    if !peers.iter().any(serves) {
        return Vec::new();
    }

    let is_awaited = |peer: &&Peer| match &peer.links {
        Some(links) => own.link_to(links) != LinkState::Up,
        None => peer.is_pod_ready,
    };
    let awaited = peers.iter().filter(is_awaited);
    awaited.map(|peer| &peer.name).collect()
}

/// Returns whether a pod has the condition `Ready`.
pub fn is_pod_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let mut ready = conditions.filter(|condition| condition["type"] == "Ready");
    ready.any(|condition| condition["status"] == "True")
}

/// Returns the patch to add to each heartbeat.
pub fn heartbeat_patch(inactive: &BTreeSet<MemberId>) -> Value {
    let ids: Vec<_> = inactive.iter().map(ToString::to_string).collect();
    let value = (!ids.is_empty()).then(|| ids.join(","));
    json!({ "metadata": { "annotations": { INACTIVE_PEERS: value } } })
}

/// Reads what [`heartbeat_patch`] has written, and skips invalid entries.
pub fn inactive_peers(annotations: &BTreeMap<String, String>) -> BTreeSet<MemberId> {
    let ids = annotations.get(INACTIVE_PEERS).map_or("", String::as_str);
    ids.split(',').filter_map(MemberId::from_hex).collect()
}

/// Returns the member that holds a Lease, and its [`inactive_peers`].
pub fn probe_report(lease: &Value) -> Option<(MemberId, BTreeSet<MemberId>)> {
    let annotations = BTreeMap::deserialize(&lease["metadata"]["annotations"]).ok()?;
    let member = LeaseState::of(lease).member()?;
    Some((member, inactive_peers(&annotations)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn end(id: u64, active: &[u64]) -> LinkEnd {
        LinkEnd {
            id: MemberId(id),
            active_peers: Some(active.iter().copied().map(MemberId).collect()),
        }
    }

    /// Returns the peers that member 1 waits for, although it reports all as active. The peers start with `m2`.
    fn awaited(peers: &[(bool, Option<LinkEnd>)]) -> Vec<String> {
        let peer = |(number, (is_pod_ready, links)): (u8, &(bool, Option<LinkEnd>))| Peer {
            name: MemberName(format!("m{number}")),
            is_pod_ready: *is_pod_ready,
            links: links.clone(),
        };
        let peers: Vec<_> = (2..).zip(peers).map(peer).collect();

        let names = awaited_peers(&end(1, &[2, 3]), &peers);
        names.into_iter().map(ToString::to_string).collect()
    }

    fn serving_leader() -> (bool, Option<LinkEnd>) {
        (true, Some(end(2, &[1])))
    }

    #[test]
    fn first_readiness_waits_until_both_ends_report_each_link() {
        let unreadable = LinkEnd {
            active_peers: None,
            ..end(3, &[])
        };
        for links in [end(3, &[2]), unreadable] {
            assert_eq!(awaited(&[serving_leader(), (true, Some(links))]), ["m3"]);
        }
        assert!(awaited(&[serving_leader(), (true, Some(end(3, &[1])))]).is_empty());
    }

    #[test]
    fn voter_that_does_not_respond_is_awaited_only_if_its_pod_is_ready() {
        assert_eq!(awaited(&[serving_leader(), (true, None)]), ["m3"]);
        assert!(awaited(&[serving_leader(), (false, None)]).is_empty());
    }

    #[test]
    fn first_readiness_does_not_wait_if_no_peer_serves() {
        // The pod on a node that has just failed is still ready.
        assert!(awaited(&[(false, Some(end(2, &[]))), (true, None)]).is_empty());
    }

    #[test]
    fn heartbeat_lists_the_inactive_voters_or_removes_the_annotation() {
        let annotations = |peers| heartbeat_patch(peers)["metadata"]["annotations"].take();
        let (none, two) = (BTreeSet::new(), [MemberId(2), MemberId(0xab)].into());
        assert_eq!(annotations(&none), json!({ INACTIVE_PEERS: null }));

        let written = serde_json::from_value(annotations(&two)).unwrap();
        assert_eq!(inactive_peers(&written), two);

        let mut lease = heartbeat_patch(&two);
        lease["spec"] = json!({ "holderIdentity": "c:7:Member" });
        assert_eq!(probe_report(&lease), Some((MemberId(12), two)));
    }
}
