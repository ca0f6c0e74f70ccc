//! Finds the fields of the manifest that the CRD has pruned.

use druid_api::own_fields::missing_from_manifest;
use druid_operator_core::etcds::pruning::Pruning;
use druid_operator_core::render::SpecError;
use druid_upgrade::problem::Diagnostic as _;

use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::request::ApiError;

/// Refuses to start a new Etcd without those fields, because a clone would be empty and backups unencrypted.
pub(crate) async fn check_pruned_fields(
    view: &EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ApiError> {
    progress.pruning = view.state.pruning.clone();
    let is_known =
        progress.pruning.is_active || view.status().is_some_and(Pruning::has_reported_loss);
    let is_new = view.stateful_set().is_none() && view.revisions.is_empty();
    if !is_known && !is_new {
        return Ok(());
    }
    for (field, patch) in missing_from_manifest(&view.desired.etcd) {
        // Gardener's role cannot read CRDs. The API server rejects only a field that its schema has.
        let is_pruned = is_known
            || match view.apis.merge(&view.desired.etcd, &patch, true).await {
                Ok(admitted) => !field.is_set(&admitted),
                Err(error) if error.is_rejection() => false,
                Err(error) => return Err(error),
            };
        if is_pruned {
            progress.pruning.lost.push(field);
            let problem = SpecError::FieldPruned {
                field: field.path(),
            };
            progress.refuse(view.key, is_new.then(|| problem.with_remedy()));
        }
    }
    Ok(())
}
