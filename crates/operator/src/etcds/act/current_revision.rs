//! Switches the update strategy for [`druid_operator_core::etcds::current_revision`].

use druid_common::clock::now;
use druid_operator_core::etcds::current_revision::{can_advance, is_on_delete};
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::render::deviations::UPDATE_STRATEGY;
use druid_operator_core::status::operation::Outcome;
use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::json;

use crate::etcds::observe::objects::revision;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::report::outcome::outcome;
use crate::request::ApiError;

/// How long reconciles wait for the StatefulSet controller.
const TIMEOUT: SignedDuration = SignedDuration::from_secs(5);

/// Selects `RollingUpdate` if the Etcd has settled and the current revision is behind. Returns whether it did.
pub(crate) async fn start(view: &mut EtcdView<'_>, progress: &Progress) -> Result<bool, ApiError> {
    let Some(set) = view.stateful_set().filter(|it| can_advance(it)) else {
        return Ok(false);
    };
    let is_settled = !view.spec().suspended
        && matches!(
            outcome(view, progress),
            Outcome::Succeeded | Outcome::Approved(_)
        )
        && view
            .pods()
            .all(|it| revision(it) == view.observed.objects.update_revision());
    if !is_settled {
        return Ok(false);
    }
    // A mutating webhook, such as Gardener's, can change the template in the same write, which outdates all pods.
    match select(view, set, "RollingUpdate", true).await {
        Ok(admitted) if template_of(&admitted) == template_of(set) => {}
        Err(error) if !error.is_rejection() => return Err(error),
        Ok(_) | Err(_) => return Ok(false),
    }
    select(view, set, "RollingUpdate", false).await?;
    view.cache.strategy_deadline = Some(now() + TIMEOUT);
    Ok(true)
}

/// Returns to `OnDelete`, and returns whether the reconcile has to wait. The status would otherwise report each of
/// the two writes as an unfinished update.
pub(crate) async fn finish(view: &mut EtcdView<'_>) -> Result<bool, ApiError> {
    if let Some((deadline, set)) = view.cache.strategy_deadline.zip(view.stateful_set()) {
        if view.observed.objects.update_revision().is_none() && now() < deadline {
            return Ok(true);
        }
        if !is_on_delete(set) && now() < deadline + TIMEOUT {
            select(view, set, UPDATE_STRATEGY, false).await?;
            return Ok(true);
        }
    }
    view.cache.strategy_deadline = None;
    Ok(false)
}

async fn select(
    view: &EtcdView<'_>,
    set: &StatefulSet,
    strategy: &str,
    dry_run: bool,
) -> Result<StatefulSet, ApiError> {
    let patch = json!({
        "metadata": { "resourceVersion": set.metadata.resource_version },
        "spec": { "updateStrategy": { "type": strategy, "rollingUpdate": null } },
    });
    view.apis.merge(set, &patch, dry_run).await
}
