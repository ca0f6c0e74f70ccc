//! How the members stop when their `StatefulSet` is scaled to zero.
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

pub fn is_scaled_to_zero(stateful_set: &Value) -> bool {
    stateful_set["spec"]["replicas"] == 0
}

/// Returns the patch of the member Lease that records the last revision.
pub fn last_revision_patch(revision: Revision) -> Value {
    json!({ "metadata": { "annotations": { LAST_REVISION: revision.to_string() } } })
}

pub fn last_revision(annotations: &BTreeMap<String, String>) -> Option<Revision> {
    Revision::new(annotations.get(LAST_REVISION)?.parse().ok()?)
}
