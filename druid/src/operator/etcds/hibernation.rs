//! The full snapshot before a cluster goes to sleep.

use druid_core::etcd::cluster::SnapshotWork;
use druid_core::operator::etcds::{EffectiveSpec, ready, snapshot_task, snapshot_work, task_name};

use super::Context;
use super::cluster_objects::ClusterObjects;
use crate::operator::request::ApiError;

/// Takes it, if the operator is configured so. Until it is there, says why all members stay. Where none is ready, nobody
/// could take one.
pub(super) async fn why_awake(
    context: &Context,
    desired: &EffectiveSpec,
    objects: &ClusterObjects,
) -> Result<Option<String>, ApiError> {
    let (apis, identity) = (&context.apis, &desired.spec.identity);
    let asks = context.config.snapshot_before_hibernation && desired.spec.has_store;
    let falls_asleep = desired.applies && desired.spec.running() == 0 && objects.wanted() > 0;
    if !asks || !falls_asleep || !objects.pods.values().any(ready) {
        return Ok(None);
    }
    let generation = desired.etcd.metadata.generation.unwrap_or_default();
    let name = format!("sleep-{generation}");
    let task = task_name(&identity.name, &name);
    let found = apis.task(&identity.namespace, &task).await?;
    let why = match snapshot_work(found.as_ref(), &identity.uid).0 {
        SnapshotWork::Taken => return Ok(None),
        SnapshotWork::Absent => {
            apis.create_task(&snapshot_task(identity, &name)).await?;
            "is being taken".to_owned()
        }
        SnapshotWork::Failed(why) | SnapshotWork::Rejected(why) => {
            format!("failed ({why}); delete EtcdOpsTask {task} to try again")
        }
        SnapshotWork::Queued(_)
        | SnapshotWork::Taking
        | SnapshotWork::Verifying
        | SnapshotWork::Verified { .. }
        | SnapshotWork::Damaged(_) => "is being taken".to_owned(),
    };
    Ok(Some(format!("the snapshot before it is hibernated {why}")))
}
