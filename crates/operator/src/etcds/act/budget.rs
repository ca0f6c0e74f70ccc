//! Keeps evictions blocked while there is a blocker, and restores the usual disruption budget afterwards.

use druid_operator_core::etcds::evictions::{EvictionBlocker, blocking_patch, unblocking_patch};
use druid_operator_core::render::Spec;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::budget::usual_min_available;
use crate::etcds::plan::scale_out::scaling_reason;
use crate::request::ApiError;

pub(crate) async fn keep_evictions_blocked(
    apis: &Apis,
    budget: &PodDisruptionBudget,
    blocker: &EvictionBlocker,
    min_available: i32,
) -> Result<(), ApiError> {
    let Some(patch) = blocking_patch(budget, blocker, min_available) else {
        return Ok(());
    };
    match apis.merge(budget, &patch, false).await {
        // A rejection is reported when a member is disrupted.
        Err(error) if error.is_rejection() => Ok(()),
        result => result.map(drop),
    }
}

pub(crate) async fn unblock_evictions(
    apis: &Apis,
    view: &EtcdView<'_>,
    budget: &PodDisruptionBudget,
) -> Result<(), ApiError> {
    // The replica count in the spec may not have been applied.
    let mut applied = view.spec().clone();
    applied.replicas = view.observed.objects.replicas();

    let usual = desired_min_available(apis, view, &applied).await?;
    apis.merge(budget, &unblocking_patch(budget, &applied, usual), false)
        .await?;
    Ok(())
}

/// Returns [`usual_min_available`]. Makes no request unless the Etcd is scaling.
pub(crate) async fn desired_min_available(
    apis: &Apis,
    view: &EtcdView<'_>,
    spec: &Spec,
) -> Result<i32, ApiError> {
    // The scale-in step may have marked or deleted Leases since the observation.
    let leases = match scaling_reason(view.etcd) {
        Some(_) => Some(apis.leases(view.key).await?),
        None => None,
    };
    Ok(usual_min_available(view, spec, leases.as_deref()))
}
