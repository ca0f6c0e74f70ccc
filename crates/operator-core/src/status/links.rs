//! Computes the condition `MembersConnected`. It exists only while a link between two members is down.
//!
//! The operator does not poll an idle Etcd. A sidecar notes its inactive peers on the member Lease, and that change starts
//! the reconcile that queries the members.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::links::LINK_REMEDY;
use jiff::Timestamp;

use super::inputs::StatusInputs;

const KIND: Kind = Kind::MembersConnected;

pub(super) fn note(inputs: &StatusInputs, status: &mut EtcdStatus, now: Timestamp) {
    let live = inputs.live.as_ref();
    let finding = live
        .and_then(ClusterState::describe_broken_links)
        .map(|links| {
            let message = format!("{links}; {LINK_REMEDY}");
            Finding::new(KIND, Truth::False, "LinkDown", message)
        });

    merge(status, &[KIND], finding.into_iter().collect(), now);
}

/// Returns whether the status reports a link that is down.
pub fn has_broken_link(status: &EtcdStatus) -> bool {
    find(status, KIND).is_some()
}
