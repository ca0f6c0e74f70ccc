//! Decides whether a hibernation waits for a full snapshot. The task's timeout bounds that wait.

use druid_operator_core::config::EtcdController;
use druid_operator_core::etcds::{EffectiveSpec, ready};
use druid_upgrade::etcd::cluster::SnapshotWork;

use crate::etcds::observe::objects::ClusterObjects;

/// The state of the snapshot before a hibernation.
pub(crate) enum LastSnapshot {
    /// The snapshot was taken, or is not required.
    Settled,
    InProgress,
    /// The Etcd hibernates anyway, because its PVCs keep the data.
    Failed {
        why: String,
    },
}

/// Returns the name of the snapshot, if the configuration requires one. The snapshot is skipped if no member is ready
/// to take it.
pub(crate) fn required_snapshot(
    config: &EtcdController,
    desired: &EffectiveSpec,
    objects: &ClusterObjects,
) -> Option<String> {
    let needs_snapshot = config.snapshot_before_hibernation && desired.spec.has_store;
    let is_hibernating = desired.applies && desired.spec.running() == 0 && objects.replicas() > 0;
    if !needs_snapshot || !is_hibernating || !objects.pods.values().any(ready) {
        return None;
    }

    let generation = desired.etcd.metadata.generation.unwrap_or_default();
    Some(format!("sleep-{generation}"))
}

impl From<SnapshotWork> for LastSnapshot {
    fn from(work: SnapshotWork) -> Self {
        match work {
            SnapshotWork::Taken => Self::Settled,
            SnapshotWork::Failed(why) | SnapshotWork::Rejected(why) => Self::Failed { why },
            SnapshotWork::Absent
            | SnapshotWork::Queued(_)
            | SnapshotWork::Taking
            | SnapshotWork::Verifying
            | SnapshotWork::Verified { .. }
            | SnapshotWork::Damaged(_) => Self::InProgress,
        }
    }
}
