//! Computes the condition `MembersConnected`. It exists only while a link between two members is down.
//!
//! The operator does not poll an idle Etcd. A sidecar notes its inactive peers on the member Lease, and that change starts
//! the reconcile that queries the members.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_upgrade::etcd::links::LINK_REMEDY;
use jiff::Timestamp;

use super::inputs::StatusInputs;

const KIND: Kind = Kind::MembersConnected;

pub(super) fn note(inputs: &StatusInputs, status: &mut EtcdStatus, now: Timestamp) {
    let finding = describe_broken_links(inputs).map(|links| {
        let message = format!("{links}; {LINK_REMEDY}");
        Finding::new(KIND, Truth::False, "LinkDown", message)
    });

    merge(status, &[KIND], finding.into_iter().collect(), now);
}

fn describe_broken_links(inputs: &StatusInputs) -> Option<String> {
    let mut cluster = inputs.live.clone()?;
    for (member, lease) in &inputs.leases {
        cluster.mark_inactive(member, &lease.inactive_peers);
    }
    cluster.describe_broken_links()
}

/// Returns whether the status reports a link that is down.
pub fn has_broken_link(status: &EtcdStatus) -> bool {
    find(status, KIND).is_some()
}
