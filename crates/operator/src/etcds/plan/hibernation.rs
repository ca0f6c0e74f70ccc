//! Takes a full snapshot before a cluster hibernates.

use druid_operator_core::etcds::{
    EffectiveSpec, ready, snapshot_task, snapshot_timeout, snapshot_work, task_name,
};
use druid_upgrade::etcd::cluster::SnapshotWork;
use druid_upgrade::etcd::size::{ASSUMED_BYTES, read_allowance};

use crate::etcds::Context;
use crate::etcds::observe::objects::ClusterObjects;
use crate::request::ApiError;

/// Why hibernation has to wait.
pub(crate) struct AwaitedSnapshot {
    pub(crate) message: String,
    pub(crate) has_failed: bool,
}

/// Starts the snapshot if the configuration requires one, unless `may_start` is false. The snapshot is
/// skipped if no member is ready to take it.
pub(crate) async fn await_snapshot(
    context: &Context,
    desired: &EffectiveSpec,
    objects: &ClusterObjects,
    may_start: bool,
) -> Result<Option<AwaitedSnapshot>, ApiError> {
    let (apis, identity) = (&context.apis, &desired.spec.identity);
    let needs_snapshot = context.config.snapshot_before_hibernation && desired.spec.has_store;
    let is_hibernating = desired.applies && desired.spec.running() == 0 && objects.replicas() > 0;
    if !needs_snapshot || !is_hibernating || !objects.pods.values().any(ready) {
        return Ok(None);
    }
    let generation = desired.etcd.metadata.generation.unwrap_or_default();
    let name = format!("sleep-{generation}");
    let task = task_name(&identity.name, &name);
    let found = apis.task(&identity.namespace, &task).await?;
    let work = snapshot_work(found.as_ref(), &identity.uid).0;
    let has_failed = matches!(work, SnapshotWork::Failed(_) | SnapshotWork::Rejected(_));
    let why = match work {
        SnapshotWork::Taken => return Ok(None),
        SnapshotWork::Absent if may_start => {
            let timeout = snapshot_timeout(&desired.spec) + read_allowance(ASSUMED_BYTES);
            apis.create_task(&snapshot_task(identity, &name, timeout))
                .await?;
            "is in progress".to_owned()
        }
        SnapshotWork::Failed(why) | SnapshotWork::Rejected(why) => {
            format!("failed ({why}); delete EtcdOpsTask {task} to retry")
        }
        SnapshotWork::Absent
        | SnapshotWork::Queued(_)
        | SnapshotWork::Taking
        | SnapshotWork::Verifying
        | SnapshotWork::Verified { .. }
        | SnapshotWork::Damaged(_) => "is in progress".to_owned(),
    };
    Ok(Some(AwaitedSnapshot {
        message: format!("the snapshot before hibernation {why}"),
        has_failed,
    }))
}
