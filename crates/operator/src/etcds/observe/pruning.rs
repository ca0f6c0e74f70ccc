//! Finds the fields of the manifest that the CRD has pruned.

use druid_api::Etcd;
use druid_api::own_fields::{OwnField, missing_from_manifest};
use druid_operator_core::etcds::pruning::Pruning;
use serde_json::Value;

use crate::etcds::apis::Apis;
use crate::request::ApiError;

/// Returns `pruning` with the fields that were pruned before the operator could apply them.
pub(crate) async fn with_lost_fields(
    apis: &Apis,
    etcd: &Etcd,
    mut pruning: Pruning,
    has_started: bool,
) -> Result<Pruning, ApiError> {
    let is_known_to_prune =
        pruning.is_active || etcd.status.as_ref().is_some_and(Pruning::has_reported_loss);
    if has_started && !is_known_to_prune {
        return Ok(pruning);
    }

    for (field, patch) in missing_from_manifest(etcd) {
        if is_known_to_prune || is_pruned(apis, etcd, field, &patch).await? {
            pruning.lost.push(field);
        }
    }
    Ok(pruning)
}

/// Sets the field in a dry run, because Gardener's role cannot read CRDs.
async fn is_pruned(
    apis: &Apis,
    etcd: &Etcd,
    field: OwnField,
    patch: &Value,
) -> Result<bool, ApiError> {
    match apis.merge(etcd, patch, true).await {
        Ok(admitted) => Ok(!field.is_set(&admitted)),
        // The API server rejects only a field that its schema has.
        Err(error) if error.is_rejection() => Ok(false),
        Err(error) => Err(error),
    }
}
