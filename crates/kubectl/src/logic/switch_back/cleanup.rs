//! What druid leaves behind after a switch back. etcd-druid neither updates nor removes it.

use druid_api::conditions::Kind;
use druid_api::{Condition, Etcd, EtcdOpsTask};
use druid_operator_core::ops_task::{Stage, Task};
use druid_operator_core::render::deviations::UPDATE_STRATEGY;
use k8s_openapi::api::apps::v1::StatefulSet;
use serde::Serialize;
use serde_json::{Value, json};

/// The conditions that etcd-druid maintains too.
const SHARED_CONDITIONS: [Kind; 9] = [
    Kind::AllMembersReady,
    Kind::AllMembersUpdated,
    Kind::BackupReady,
    Kind::BootstrappedWithExistingCluster,
    Kind::ClusterIdMismatch,
    Kind::DataVolumesReady,
    Kind::LastSnapshotCompactionSucceeded,
    Kind::Ready,
    Kind::ScaleOperationComplete,
];

/// The result for one Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cleanup {
    pub namespace: String,
    pub name: String,
    pub error: Option<String>,
}

/// Returns whether etcd-druid has written the StatefulSet last. Until then, druid may need its state.
pub fn is_handed_back(set: &StatefulSet) -> bool {
    let Some(spec) = &set.spec else {
        return false;
    };
    let strategy = spec
        .update_strategy
        .as_ref()
        .and_then(|strategy| strategy.type_.as_deref());

    // druid also selects `RollingUpdate` for a moment, but it never delays the readiness probe.
    let is_probe_delayed = spec
        .template
        .spec
        .as_ref()
        .and_then(|pod| pod.containers.first()?.readiness_probe.as_ref())
        .is_some_and(|probe| probe.initial_delay_seconds > Some(0));
    strategy != Some(UPDATE_STRATEGY) && is_probe_delayed
}

/// Returns the merge patch that removes druid's part of the status. `status.bootstrap` stays true, and keeps a later
/// takeover from evaluating `spec.bootstrap` again.
pub fn status_patch(etcd: &Etcd) -> Value {
    let mut conditions = etcd
        .status
        .as_ref()
        .and_then(|status| status.conditions.clone())
        .unwrap_or_default();
    conditions.retain(|condition| !is_own_condition(condition));

    json!({
        // A merge patch replaces the whole list, which etcd-druid may have changed meanwhile.
        "metadata": { "resourceVersion": etcd.metadata.resource_version },
        "status": { "conditions": conditions, "observedSpec": null, "upgrade": null, "version": null },
    })
}

fn is_own_condition(condition: &Condition) -> bool {
    Kind::ALL
        .iter()
        .any(|kind| kind.word() == condition.kind && !SHARED_CONDITIONS.contains(kind))
}

/// Returns whether a task of this Etcd has finished, and is of a kind for which etcd-druid only logs errors.
pub fn is_leftover_task(task: &EtcdOpsTask, etcd: &str) -> bool {
    task.spec.etcd_name.as_deref() == Some(etcd)
        && task.spec.config.on_demand_snapshot.is_none()
        && matches!(Task::of(task).stage, Stage::Finished { .. })
}
