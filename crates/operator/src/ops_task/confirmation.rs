//! Stores the [`Confirmation`] of a destructive task.

use druid_operator_core::ops_task::{Confirmation, TaskFailure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, PostParams};

use super::api::Apis;
use crate::request::{ApiError, with_timeout};

pub(super) async fn consume(apis: &Apis, confirmation: &Confirmation) -> Result<(), TaskFailure> {
    let Confirmation {
        namespace,
        config_map: name,
        ..
    } = confirmation;
    let api = Api::<ConfigMap>::namespaced(apis.client.clone(), namespace);
    let failed = |error: ApiError| TaskFailure::Object {
        what: format!("recording the task in ConfigMap {name}"),
        why: error.to_string(),
    };
    let stored = with_timeout("get the ConfigMap", api.get_opt(name))
        .await
        .map_err(failed)?;
    let Some(entry) = confirmation.consume(stored.as_ref())? else {
        return Ok(());
    };
    let written = if stored.is_some() {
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
            tracing::warn!(%error, namespace, name, "cannot record the task; it can run again if it is recreated");
            Ok(())
        }
        written => written.map(drop).map_err(failed),
    }
}
