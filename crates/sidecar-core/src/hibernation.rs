//! How the members stop when none of them stays: in a hibernation, and when the Etcd or its namespace is deleted.
//!
//! **After a hibernation, the backup has every acknowledged write, or a member Lease shows that it may not.**
//!
//! # Why the invariant holds
//!
//! - The followers stop at once. The leader transfers nothing, and runs until it has lost its quorum. It has then applied
//!   every acknowledged write, and no member can acknowledge another.
//! - The leader's sidecar has watched those writes. It uploads them after etcd has stopped, which needs no quorum.
//! - Each sidecar records the last revision of its member in the member Lease, before any upload. The operator compares
//!   these revisions with the snapshot Leases.
//!
//! The operator takes no step of its own, so its failure or an early resumption leaves nothing to undo.
//!
//! # Races
//!
//! *The followers stop late.* The leader waits for [`LEADER_WAIT`], and the others may elect a new leader afterwards. If
//! its sidecar cannot store the later writes, the revisions of those members show that.
//!
//! *The leader stops late.* It loses its quorum first. Its sidecar uploads the watched writes when the watch ends.
//!
//! *The Etcd is resumed before a pod stops.* That member stops as in a restart, and the next leader backs up the writes.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_etcd_format::Revision;
use serde_json::{Value, json};

/// The annotation of a member Lease that contains the member's revision when it stopped. A heartbeat removes it.
pub const LAST_REVISION: &str = "druid.gardener.cloud/hibernated-at-revision";

/// How long the leader waits for the loss of its quorum. A follower with an open watch needs 7 s to stop, and the final
/// delta snapshot needs the rest of the pod's 30 s.
pub const LEADER_WAIT: Duration = Duration::from_secs(15);

/// Returns the name of the `StatefulSet` that would own this pod.
pub fn stateful_set_of(pod: &str) -> Option<&str> {
    let (name, ordinal) = pod.rsplit_once('-')?;
    ordinal.parse::<u32>().is_ok().then_some(name)
}

/// The result of reading a Kubernetes object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    Found(Value),
    Missing,
    /// The service account is invalid, or lacks the permission.
    Denied,
    Unknown,
}

impl Lookup {
    pub fn found(self) -> Option<Value> {
        match self {
            Self::Found(object) => Some(object),
            Self::Missing | Self::Denied | Self::Unknown => None,
        }
    }

    fn is_being_deleted(&self) -> bool {
        matches!(self, Self::Found(object) if object["metadata"]["deletionTimestamp"].is_string())
    }

    fn is_ending(&self) -> bool {
        *self == Self::Missing || self.is_being_deleted()
    }
}

/// The objects that a member reads when it gets SIGTERM.
#[derive(Clone, Debug)]
pub struct StopEvidence {
    pub stateful_set: Lookup,
    pub own_pod: Lookup,
    pub other_pods: Vec<Lookup>,
    pub member_lease: Lookup,
}

impl StopEvidence {
    /// Returns whether all members are stopping. An unknown object counts as staying, because a leader should transfer
    /// leadership if any member does.
    pub fn stops_all_members(&self) -> bool {
        self.is_scaled_to_zero()
            || self.is_stateful_set_deleted()
            || self.are_all_pods_deleted()
            || self.is_role_deleted()
    }

    fn is_scaled_to_zero(&self) -> bool {
        matches!(&self.stateful_set, Lookup::Found(set) if set["spec"]["replicas"] == 0)
    }

    /// This shows before the garbage collector has reached the other pods. Orphaning removes the owner of each pod.
    fn is_stateful_set_deleted(&self) -> bool {
        let Lookup::Found(pod) = &self.own_pod else {
            return false;
        };
        let has_owner = pod["metadata"]["ownerReferences"][0].is_object();
        has_owner && self.own_pod.is_being_deleted() && self.stateful_set.is_ending()
    }

    /// The deletion of a namespace can remove the pods before the `StatefulSet`.
    fn are_all_pods_deleted(&self) -> bool {
        self.own_pod.is_being_deleted() && self.other_pods.iter().all(Lookup::is_ending)
    }

    /// The Role and the service account are deleted with the Etcd. A Role that only omits pods still allows the Lease.
    fn is_role_deleted(&self) -> bool {
        self.own_pod == Lookup::Denied && self.member_lease == Lookup::Denied
    }
}

/// Returns the patch of the member Lease that records the last revision.
pub fn last_revision_patch(revision: Revision) -> Value {
    json!({ "metadata": { "annotations": { LAST_REVISION: revision.to_string() } } })
}

pub fn last_revision(annotations: &BTreeMap<String, String>) -> Option<Revision> {
    Revision::new(annotations.get(LAST_REVISION)?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::Lookup::{Denied, Found, Missing, Unknown};
    use super::*;

    fn running() -> Lookup {
        Found(json!({ "metadata": { "ownerReferences": [{}] }, "spec": { "replicas": 3 } }))
    }

    fn deleted() -> Lookup {
        Found(json!({ "metadata": { "ownerReferences": [{}], "deletionTimestamp": "now" } }))
    }

    fn deleted_orphan() -> Lookup {
        Found(json!({ "metadata": { "deletionTimestamp": "now" } }))
    }

    #[test]
    fn leader_stops_last_only_if_no_member_stays() {
        let hibernated = Found(json!({ "spec": { "replicas": 0 } }));
        for (what, [stateful_set, own_pod, other_pod, member_lease], expected) in [
            ("hibernation", [hibernated, Unknown, Unknown, Unknown], true),
            (
                "deleted Etcd",
                [Missing, deleted(), running(), Missing],
                true,
            ),
            (
                "foreground deletion",
                [deleted(), deleted(), running(), running()],
                true,
            ),
            (
                "deleted namespace",
                [running(), deleted(), deleted(), running()],
                true,
            ),
            ("deleted Role", [Denied, Denied, Denied, Denied], true),
            (
                "eviction",
                [running(), deleted(), running(), running()],
                false,
            ),
            (
                "restart in place",
                [running(), running(), Missing, running()],
                false,
            ),
            (
                "eviction of an orphan",
                [Missing, deleted_orphan(), running(), running()],
                false,
            ),
            (
                "Role without pods",
                [Denied, Denied, Denied, running()],
                false,
            ),
            (
                "API server outage",
                [Unknown, Unknown, Unknown, Unknown],
                false,
            ),
        ] {
            let evidence = StopEvidence {
                stateful_set,
                own_pod,
                other_pods: vec![other_pod, Missing],
                member_lease,
            };
            assert_eq!(evidence.stops_all_members(), expected, "{what}");
        }
    }
}
