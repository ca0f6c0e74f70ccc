//! Reports an Etcd that cannot be parsed, so that its last status does not pass for the current one.

use druid_api::Etcd;
use druid_common::clock::now;
use druid_operator_core::status::unreadable::{REASON, message, report, reported_fields};
use kube::api::{Api, ApiResource, DynamicObject, ObjectMeta, Patch, PatchParams};
use serde_json::json;

use crate::etcds::apis::{Apis, warning};
use crate::merge_patch::changes;
use crate::object_key::ObjectKey;
use crate::request::{ApiError, with_timeout};

/// Fails with a conflict if the Etcd has changed since `metadata` was read.
pub(crate) async fn report_unreadable(
    apis: &Apis,
    metadata: ObjectMeta,
    error: &str,
) -> Result<(), ApiError> {
    let ObjectKey { namespace, name } = ObjectKey::of(&metadata);
    tracing::warn!(namespace, name, error, "cannot parse the Etcd");

    let kind = ApiResource::erase::<Etcd>(&());
    let api = Api::<DynamicObject>::namespaced_with(apis.client.clone(), &namespace, &kind);
    let stored = with_timeout("get the Etcd", api.get(&name)).await?;

    // Conditions that cannot be parsed are not replaced, because some of them record an unfinished operation.
    if let Some(before) = reported_fields(&stored.data["status"]) {
        let mut after = before.clone();
        report(
            &mut after,
            error,
            metadata.uid.as_deref().unwrap_or_default(),
            now(),
        );
        if after == before {
            return Ok(());
        }

        let patch = Patch::Merge(json!({
            "metadata": { "resourceVersion": metadata.resource_version },
            "status": changes(&json!(before), &json!(after)),
        }));
        with_timeout(
            "write the status",
            api.patch_status(&name, &PatchParams::default(), &patch),
        )
        .await?;
    }

    let regarding = Etcd {
        metadata,
        spec: <_>::default(),
        status: None,
    };
    apis.report(
        &regarding,
        "Reconcile",
        warning(true),
        REASON,
        &message(error),
    )
    .await;
    Ok(())
}
