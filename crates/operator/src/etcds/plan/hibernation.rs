//! Decides whether a hibernation waits for a full snapshot.

use druid_operator_core::config::EtcdController;
use druid_operator_core::etcds::{EffectiveSpec, ready};
use druid_upgrade::etcd::cluster::SnapshotWork;

use crate::etcds::observe::objects::ClusterObjects;

/// Why hibernation has to wait.
pub(crate) struct AwaitedSnapshot {
    pub(crate) message: String,
    pub(crate) has_failed: bool,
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

/// Returns `None` once the task has taken the snapshot.
pub(crate) fn awaited_snapshot(work: &SnapshotWork, task: &str) -> Option<AwaitedSnapshot> {
    match work {
        SnapshotWork::Taken => None,
        SnapshotWork::Failed(why) | SnapshotWork::Rejected(why) => Some(AwaitedSnapshot {
            message: format!(
                "the snapshot before hibernation failed ({why}); delete EtcdOpsTask {task} to retry"
            ),
            has_failed: true,
        }),
        SnapshotWork::Absent
        | SnapshotWork::Queued(_)
        | SnapshotWork::Taking
        | SnapshotWork::Verifying
        | SnapshotWork::Verified { .. }
        | SnapshotWork::Damaged(_) => Some(AwaitedSnapshot {
            message: "the snapshot before hibernation is in progress".to_owned(),
            has_failed: false,
        }),
    }
}
