//! The task that runs a sidecar's scheduled defragmentation.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, OnDemandMaintenance};
use druid_sidecar_core::maintenance::DefragmentRequest;

use crate::ops_task::automatic_task;
use crate::render::Spec;

/// Added to the members' timeouts, because the task may have to wait for a full snapshot.
const WAIT_SECONDS: u64 = 1800;

fn name_prefix(etcd: &str) -> String {
    format!("{etcd}-scheduled-defrag-")
}

pub fn is_scheduled_task(etcd: &str, task: &str) -> bool {
    task.starts_with(&name_prefix(etcd))
}

/// Builds the task. A repeated request for the same scheduled time yields the same name.
pub fn scheduled_task(spec: &Spec, request: DefragmentRequest) -> EtcdOpsTask {
    let timeout = request
        .timeout_seconds
        .saturating_mul(spec.replicas.into())
        .saturating_add(WAIT_SECONDS);
    let config = EtcdOpsTaskConfig {
        on_demand_maintenance: Some(OnDemandMaintenance {
            etcd_defragmentation: Some(true),
            timeout_seconds: Int32(i32::try_from(timeout).unwrap_or(i32::MAX).into()),
            ..OnDemandMaintenance::default()
        }),
        ..EtcdOpsTaskConfig::default()
    };
    let name = format!("{}{}", name_prefix(&spec.identity.name), request.slot);
    automatic_task(&spec.identity, name, config)
}
