//! Blocks evictions for the Etcd controller and for tasks. [`druid_operator_core::etcds::evictions`] explains the protocol.

use druid_api::Etcd;
use druid_common::clock::now;
use druid_operator_core::etcds::evictions::{EvictionBlocker, blocking_patch, evicted_pod};
use druid_operator_core::render::is_owned_by;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use thiserror::Error;

use super::apis::Apis;
use super::error::{PodEvicted, ReconcileError};
use super::observe::objects::ClusterObjects;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Why a member cannot be disrupted now.
#[derive(Debug, Error)]
pub(super) enum BlockError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Evicted(#[from] PodEvicted),
}

impl From<BlockError> for ReconcileError {
    fn from(error: BlockError) -> Self {
        match error {
            BlockError::Api(error) => Self::Api(error),
            BlockError::Evicted(error) => Self::Evicted(error),
        }
    }
}

/// Reads the Etcd's budget. Returns `None` if the budget is missing or belongs to another application.
pub(super) async fn read_budget(
    apis: &Apis,
    etcd: &Etcd,
) -> Result<Option<PodDisruptionBudget>, ApiError> {
    let uid = etcd.uid().unwrap_or_default();
    let budget = apis
        .disruption_budget(&ObjectKey::of(&etcd.metadata))
        .await?;
    Ok(budget.filter(|budget| is_owned_by(&budget.metadata, &uid)))
}

/// Blocks evictions, and confirms that the voting members in `observed` are staying.
pub(super) async fn block_evictions(
    apis: &Apis,
    etcd: &Etcd,
    observed: &ClusterObjects,
    blocker: &EvictionBlocker,
) -> Result<(), BlockError> {
    let Some(min_available) = observed.blocking_min_available() else {
        return Ok(());
    };
    let Some(mut budget) = read_budget(apis, etcd).await? else {
        return Ok(());
    };

    if let Some(patch) = blocking_patch(&budget, blocker, min_available) {
        match apis.merge(&budget, &patch, false).await {
            Ok(raised) => budget = raised,
            // Some admission policies deny a budget that allows no eviction. They must not block a rollback or a repair.
            Err(error) if error.is_rejection() => {
                warn_unprotected(apis, etcd, blocker, &error).await;
            }
            Err(error) => return Err(error.into()),
        }
    }

    let current = apis.pods(&ObjectKey::of(&etcd.metadata)).await?;
    match evicted_pod(&observed.pods, &budget, &current, now()) {
        Some(pod) => Err(PodEvicted(pod.to_owned()).into()),
        None => Ok(()),
    }
}

async fn warn_unprotected(apis: &Apis, etcd: &Etcd, blocker: &EvictionBlocker, error: &ApiError) {
    let note = format!(
        "A node drain during {blocker} can cost the quorum; allow the operator to raise minAvailable of \
         PodDisruptionBudget {} to all pods: {error}",
        etcd.name_any()
    );
    apis.report(
        etcd,
        "Update",
        EventType::Warning,
        "EvictionsNotBlocked",
        &note,
    )
    .await;
}
