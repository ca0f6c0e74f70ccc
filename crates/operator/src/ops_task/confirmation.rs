//! Checks and stores the [`Confirmation`] of a destructive task.

use druid_api::Etcd;
use druid_common::clock::now;
use druid_operator_core::ops_task::{
    Confirmation, ConfirmationRecords, Decision, Task, TaskFailure, reject_repeated,
};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::core::DeserializeGuard;
use serde_json::json;

use super::api::Apis;
use crate::request::{ApiError, with_timeout};

/// Returns the rejection of a recreated task, before that task can interrupt other work.
pub(super) async fn check_admission(
    apis: &Apis,
    task: &Task,
) -> Result<Option<Decision>, ApiError> {
    let Some(confirmation) = Confirmation::of(task) else {
        return Ok(None);
    };
    match read_records(apis, &confirmation).await {
        Ok(records) => Ok(reject_repeated(task, &records, now())),
        // The later steps read the same objects, and report a missing permission in the status.
        Err(error) if error.is_rejection() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Records the task. Fails if an earlier task has used the confirmation.
pub(super) async fn consume(apis: &Apis, confirmation: &Confirmation) -> Result<(), TaskFailure> {
    let name = &confirmation.config_map;
    let failed = |error: ApiError| TaskFailure::Object {
        what: format!("recording the task in ConfigMap {name}"),
        why: error.to_string(),
    };
    let records = read_records(apis, confirmation).await.map_err(failed)?;
    let Some(entry) = confirmation.consume(&records)? else {
        return Ok(());
    };

    let api = Api::<ConfigMap>::namespaced(apis.client.clone(), &confirmation.namespace);
    let written = if records.config_map.is_some() {
        with_timeout(
            "patch the ConfigMap",
            api.patch(name, &PatchParams::default(), &Patch::Merge(&entry)),
        )
        .await
    } else {
        with_timeout(
            "create the ConfigMap",
            api.create(&PostParams::default(), &entry),
        )
        .await
    };
    match written {
        Err(error) if error.is_rejection() && !confirmation.is_required => {
            annotate_etcd(apis, confirmation).await.map_err(failed)
        }
        written => written.map(drop).map_err(failed),
    }
}

/// Records a finished task. It has no entry yet if it was rejected before its first attempt, or if an older operator has
/// run it.
pub(super) async fn consume_finished(apis: &Apis, task: &Task) -> Result<(), TaskFailure> {
    if task.deleting {
        return Ok(());
    }
    let Some(mut confirmation) = Confirmation::of(task) else {
        return Ok(());
    };

    // A finished task must be able to lose its finalizer.
    confirmation.is_required = false;
    match consume(apis, &confirmation).await {
        Ok(()) | Err(TaskFailure::Repeated(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}

async fn read_records(
    apis: &Apis,
    confirmation: &Confirmation,
) -> Result<ConfirmationRecords, ApiError> {
    let config_maps = Api::<ConfigMap>::namespaced(apis.client.clone(), &confirmation.namespace);
    let config_map = with_timeout(
        "get the ConfigMap",
        config_maps.get_opt(&confirmation.config_map),
    )
    .await?;

    let etcds = etcds(apis, confirmation);
    let etcd = match with_timeout("get the Etcd", etcds.get(&confirmation.etcd)).await {
        Ok(etcd) => Some(etcd),
        // No attempt starts on a missing or forbidden Etcd, and the rejected task must still be recorded.
        Err(error) if error.is_rejection() => None,
        Err(error) => return Err(error),
    };
    Ok(ConfirmationRecords {
        config_map,
        etcd_annotations: etcd.map_or_default(|etcd| etcd.annotations().clone()),
    })
}

/// A denial does not fail the task, which may end an outage.
async fn annotate_etcd(apis: &Apis, confirmation: &Confirmation) -> Result<(), ApiError> {
    let Confirmation {
        namespace, etcd, ..
    } = confirmation;
    let (key, holder) = confirmation.annotation();
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: holder } } }));

    let api = etcds(apis, confirmation);
    match with_timeout(
        "annotate the Etcd",
        api.patch(etcd, &PatchParams::default(), &patch),
    )
    .await
    {
        Err(error) if error.is_rejection() => {
            tracing::warn!(%error, namespace, etcd, "cannot record the task; it can run again if it is recreated");
            Ok(())
        }
        written => written.map(drop),
    }
}

fn etcds(apis: &Apis, confirmation: &Confirmation) -> Api<DeserializeGuard<Etcd>> {
    Api::namespaced(apis.client.clone(), &confirmation.namespace)
}
