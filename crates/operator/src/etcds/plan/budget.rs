//! Selects the disruption budget for an in-place restart, maintenance, a move or scaling. The sync restores the usual
//! budget afterwards, also after a crash.

use druid_common::clock::now;
use druid_operator_core::etcds::budget::{min_available, possible_voters};
use druid_operator_core::etcds::in_place::budget;
use druid_operator_core::render::{Objects, Spec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::scale_out::scaling_reason;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// Returns `minAvailable` of the budget, if it must stay tightened.
fn tightened_budget(view: &EtcdView<'_>, spec: &Spec) -> Option<i32> {
    // A pod stays ready during the first seconds of a defragmentation.
    let is_needed = view.state.current.grants.is_held_for_maintenance()
        || view.pods().any(budget::is_restarting);
    budget::min_available(spec)
        .filter(|_| is_needed || !view.spec().suspended && is_patch_due(view))
}

fn is_patch_due(view: &EtcdView<'_>) -> bool {
    let Some(current) = view.current_record().ok().and_then(|it| it.current) else {
        return false;
    };
    let pod = view.pod_of(&current.member);
    view.patchable()
        .any(|it| Some(it) == pod && budget::is_patch_due(it, &current, now()))
}

/// Returns the `minAvailable` for the applied `spec`. It keeps a tightened budget for as long as necessary.
pub(crate) async fn desired_min_available(
    view: &EtcdView<'_>,
    spec: &Spec,
) -> Result<i32, ApiError> {
    let voters = if scaling_reason(&view.desired.etcd).is_some() {
        let leases = view.leases().await?;
        let listed: Vec<_> = view
            .observed
            .survey
            .listed
            .iter()
            .map(|it| it.name.0.as_str())
            .collect();
        possible_voters(spec, &view.observed.objects.pods, &leases, &listed)
    } else {
        spec.replicas
    };
    let usual = i32::from(min_available(view.role(), spec.replicas, voters));
    Ok(usual.max(tightened_budget(view, spec).unwrap_or_default()))
}

pub(crate) fn with_min_available(mut objects: Objects, pods: i32) -> Objects {
    if let Some(services) = objects.runtime.as_mut().and_then(|it| it.services.as_mut())
        && let Some(spec) = &mut services.disruption_budget.spec
    {
        spec.min_available = Some(IntOrString::Int(pods));
    }
    objects
}
