//! The `EtcdOpsTask` that takes the snapshot of an upgrade.

use std::time::Duration;

use druid_api::{
    EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskSpec, Int32, OnDemandSnapshot, TaskSnapshot, names,
};
use druid_upgrade::Limits;
use druid_upgrade::etcd::cluster::SnapshotWork;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::render::{Identity, Spec};
use crate::status::operation::error_cause;

/// The task's TTL after it has finished, in seconds. The upgrade record keeps everything that is needed later.
pub const SNAPSHOT_TASK_TTL_SECONDS: i64 = 3600;

/// The default of `spec.backup.etcdSnapshotTimeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(15);

/// Returns how long the operator waits for the snapshot of a small database: at least as long as the sidecar.
pub fn snapshot_timeout(spec: &Spec) -> Duration {
    let configured = spec.pods.iter().find_map(|it| it.sidecar.snapshot_timeout);
    configured.map_or(DEFAULT_TIMEOUT, |it| it.0.max(DEFAULT_TIMEOUT))
}

/// Extends the engine's timeout, which covers the snapshot and its verification, by a raised [`snapshot_timeout`].
pub fn with_snapshot_timeout(mut limits: Limits, spec: &Spec) -> Limits {
    let raised_by = snapshot_timeout(spec).saturating_sub(DEFAULT_TIMEOUT);
    limits.snapshot += SignedDuration::try_from(2 * raised_by).unwrap_or_default();
    limits
}

/// Returns the task's name. It is unique because Etcd names are unique within a namespace, and snapshot names within
/// the lifetime of an Etcd.
pub fn task_name(etcd: &str, snapshot: &str) -> String {
    format!("{etcd}-{snapshot}")
}

/// Builds the task, which the Etcd owns. Setting the finalizer here saves a write.
pub fn snapshot_task(identity: &Identity, snapshot: &str, timeout: Duration) -> EtcdOpsTask {
    EtcdOpsTask {
        metadata: ObjectMeta {
            name: Some(task_name(&identity.name, snapshot)),
            namespace: Some(identity.namespace.clone()),
            finalizers: Some(vec![names::OPS_TASK_FINALIZER.to_owned()]),
            owner_references: Some(vec![OwnerReference {
                api_version: names::API_VERSION.to_owned(),
                block_owner_deletion: Some(true),
                controller: Some(true),
                kind: "Etcd".to_owned(),
                name: identity.name.clone(),
                uid: identity.uid.clone(),
            }]),
            ..ObjectMeta::default()
        },
        spec: EtcdOpsTaskSpec {
            config: EtcdOpsTaskConfig {
                on_demand_snapshot: Some(OnDemandSnapshot {
                    kind: "full".to_owned(),
                    is_final: None,
                    timeout_seconds_delta: Int32(60),
                    timeout_seconds_full: Int32(
                        i32::try_from(timeout.as_secs()).unwrap_or(i32::MAX).into(),
                    ),
                }),
                ..EtcdOpsTaskConfig::default()
            },
            ttl_seconds_after_finished: Int32(SNAPSHOT_TASK_TTL_SECONDS),
            etcd_name: Some(identity.name.clone()),
        },
        status: None,
    }
}

/// Returns the progress of the snapshot, and its object in the backup store. A task of an earlier Etcd with the same
/// name is rejected.
pub fn snapshot_work(
    task: Option<&EtcdOpsTask>,
    uid: &str,
) -> (SnapshotWork, Option<TaskSnapshot>) {
    let Some(task) = task else {
        return (SnapshotWork::Absent, None);
    };
    let owners = task.metadata.owner_references.as_deref();
    let ours = owners.unwrap_or_default().iter().any(|it| it.uid == uid);
    if !ours {
        let name = task.metadata.name.as_deref().unwrap_or_default();
        let why =
            format!("EtcdOpsTask {name} already exists and is not owned by this Etcd; delete it");
        return (SnapshotWork::Rejected(why), None);
    }
    let status = task.status.as_ref();
    let snapshot = status.and_then(|it| it.result.as_ref()?.snapshot.clone());
    let why = || {
        let error = status.and_then(|it| it.last_errors.as_ref()?.last());
        error.map_or_else(
            || "the task reports no reason".to_owned(),
            |it| error_cause(&it.description).to_owned(),
        )
    };
    let work = match status.and_then(|it| it.state.as_deref()) {
        Some("Succeeded") if snapshot.is_some() => SnapshotWork::Taken,
        Some("Succeeded") => SnapshotWork::Failed("the task reports no snapshot".to_owned()),
        Some("Failed") => SnapshotWork::Failed(why()),
        Some("Rejected") => SnapshotWork::Rejected(why()),
        Some(_) | None if task.metadata.deletion_timestamp.is_some() => {
            SnapshotWork::Failed("the task was deleted before it finished".to_owned())
        }
        Some("Pending") => {
            let operation = status.and_then(|it| it.last_operation.as_ref());
            let what = operation.map_or("other tasks are running", |it| it.description.as_str());
            SnapshotWork::Queued(what.to_owned())
        }
        Some(_) | None => SnapshotWork::Taking,
    };
    (work, snapshot)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn identity() -> Identity {
        Identity {
            name: "main".to_owned(),
            namespace: "n".to_owned(),
            uid: "u".to_owned(),
        }
    }

    fn after(status: Value) -> SnapshotWork {
        let mut task = snapshot_task(&identity(), "upgrade-1-try-1", DEFAULT_TIMEOUT);
        task.status = serde_json::from_value(status).unwrap();
        snapshot_work(Some(&task), "u").0
    }

    #[test]
    fn task_is_named_after_etcd_and_attempt_and_owned_by_the_etcd() {
        let task = snapshot_task(&identity(), "upgrade-1-try-2", DEFAULT_TIMEOUT);
        let name = task.metadata.name.as_deref();
        assert_eq!(name, Some("main-upgrade-1-try-2"));
        assert_eq!(task.metadata.owner_references.unwrap()[0].uid, "u");
    }

    #[test]
    fn every_task_state_maps_to_a_work_state() {
        assert_eq!(snapshot_work(None, "u").0, SnapshotWork::Absent);
        assert_eq!(after(Value::Null), SnapshotWork::Taking);
        for state in ["InProgress", "Odd"] {
            assert_eq!(after(json!({ "state": state })), SnapshotWork::Taking);
        }
        let waits = json!({ "state": "Pending", "lastOperation": {
            "type": "Admit", "state": "InProgress", "description": "Waits behind EtcdOpsTask b",
            "runID": "r", "lastUpdateTime": "2026-01-01T00:00:00Z",
        } });
        let behind = "Waits behind EtcdOpsTask b".to_owned();
        assert_eq!(after(waits), SnapshotWork::Queued(behind));
        let done = json!({
            "state": "Succeeded", "result": { "snapshot": { "name": "Full-1", "revision": 7 } },
        });
        assert_eq!(after(done), SnapshotWork::Taken);
        let failed = |state| {
            after(json!({ "state": state, "lastErrors": [{
                "code": "C", "description": "no", "observedAt": "2026-01-01T00:00:00Z",
            }] }))
        };
        assert_eq!(failed("Failed"), SnapshotWork::Failed("no".to_owned()));
        assert_eq!(failed("Rejected"), SnapshotWork::Rejected("no".to_owned()));
        let nameless = after(json!({ "state": "Succeeded" }));
        assert!(matches!(nameless, SnapshotWork::Failed(_)), "{nameless:?}");
    }

    #[test]
    fn failure_is_the_cause_without_the_summary_of_the_task() {
        let description =
            "[Operation: Execution, Code: C] message: failed to create snapshot, cause: disk full";
        let work = after(json!({ "state": "Failed", "lastErrors": [{
            "code": "C", "description": description, "observedAt": "2026-01-01T00:00:00Z",
        }] }));
        assert_eq!(work, SnapshotWork::Failed("disk full".to_owned()));
    }

    #[test]
    fn task_of_another_etcd_is_ignored() {
        let mut task = snapshot_task(&identity(), "upgrade-1-try-1", DEFAULT_TIMEOUT);
        task.status = serde_json::from_value(json!({
            "state": "Succeeded", "result": { "snapshot": { "name": "Full-1", "revision": 7 } },
        }))
        .unwrap();
        let (work, snapshot) = snapshot_work(Some(&task), "other");
        assert!(matches!(work, SnapshotWork::Rejected(_)), "{work:?}");
        assert_eq!(snapshot, None);
    }
}
