//! Changes the disruption budget outside the sync of the Etcd's objects.

use druid_operator_core::etcds::in_place::budget;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ApiResource;
use serde_json::json;

use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::budget::desired_min_available;
use crate::request::ApiError;

/// Must precede the patch of the pod. It takes effect at once: the API server refuses evictions until the disruption
/// controller has seen the new generation.
pub(crate) async fn tighten_budget(view: &EtcdView<'_>) -> Result<(), ApiError> {
    match budget::min_available(view.spec()) {
        Some(pods) => set_min_available(view, pods).await,
        None => Ok(()),
    }
}

/// While reconciliation is suspended, the budget still follows a maintenance task or a restart that has begun.
pub(crate) async fn follow_disruptions(view: &EtcdView<'_>) -> Result<(), ApiError> {
    // The stored grant outlasts its task by one reconcile.
    if view.state.stored_grants().is_held_for_maintenance()
        || view.current_record().is_ok_and(|it| it.current.is_some())
    {
        let mut applied = view.spec().clone();
        applied.replicas = view.observed.objects.replicas();
        set_min_available(view, desired_min_available(view, &applied).await?).await?;
    }
    Ok(())
}

async fn set_min_available(view: &EtcdView<'_>, pods: i32) -> Result<(), ApiError> {
    view.context.in_sync.forget(view.key);
    let kind = ApiResource::erase::<PodDisruptionBudget>(&());
    let (namespace, name) = (&view.key.namespace, &view.key.name);
    let current = view.apis.child(namespace, &kind, name).await?;
    if current.map_or(view.spec().suspended, |it| {
        it.data["spec"]["minAvailable"] == pods
    }) {
        return Ok(());
    }
    let patch = json!({ "spec": { "minAvailable": pods } });
    view.apis.change(namespace, &kind, name, &patch).await
}
