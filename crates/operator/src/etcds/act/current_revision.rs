//! Switches the update strategy for [`druid_operator_core::etcds::current_revision`].

use std::time::Duration;

use druid_common::clock::now;
use druid_operator_core::etcds::current_revision::{can_advance, is_on_delete};
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::render::deviations::UPDATE_STRATEGY;
use druid_operator_core::status::operation::Outcome;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::json;

use crate::etcds::apis::Apis;
use crate::etcds::observe::objects::{ClusterObjects, revision};
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long reconciles wait for the StatefulSet controller.
const TIMEOUT: SignedDuration = SignedDuration::from_secs(5);

/// Selects `RollingUpdate` if the Etcd has settled and the current revision is behind. Returns the deadline for
/// [`finish`] if it did.
pub(crate) async fn start(
    apis: &Apis,
    view: &EtcdView<'_>,
    outcome: &Outcome,
) -> Result<Option<Timestamp>, ApiError> {
    let Some(set) = view.stateful_set().filter(|it| can_advance(it)) else {
        return Ok(None);
    };
    let is_settled = !view.spec().suspended
        && matches!(outcome, Outcome::Succeeded | Outcome::Approved(_))
        && view
            .pods()
            .all(|it| revision(it) == view.observed.objects.update_revision());
    if !is_settled {
        return Ok(None);
    }
    // A mutating webhook, such as Gardener's, can change the template in the same write, which outdates all pods.
    match select(apis, set, "RollingUpdate", true).await {
        Ok(admitted) if template_of(&admitted) == template_of(set) => {}
        Err(error) if !error.is_rejection() => return Err(error),
        Ok(_) | Err(_) => return Ok(None),
    }
    select(apis, set, "RollingUpdate", false).await?;
    Ok(Some(now() + TIMEOUT))
}

/// Returns to `OnDelete`, and returns whether the reconcile has to wait. The status would otherwise report each of
/// the two writes as an unfinished update.
pub(crate) async fn finish(
    apis: &Apis,
    objects: &ClusterObjects,
    deadline: Timestamp,
) -> Result<bool, ApiError> {
    let Some(set) = &objects.set else {
        return Ok(false);
    };
    if objects.update_revision().is_none() && now() < deadline {
        return Ok(true);
    }
    if !is_on_delete(set) && now() < deadline + TIMEOUT {
        select(apis, set, UPDATE_STRATEGY, false).await?;
        return Ok(true);
    }
    Ok(false)
}

async fn select(
    apis: &Apis,
    set: &StatefulSet,
    strategy: &str,
    dry_run: bool,
) -> Result<StatefulSet, ApiError> {
    let patch = json!({
        "metadata": { "resourceVersion": set.metadata.resource_version },
        "spec": { "updateStrategy": { "type": strategy, "rollingUpdate": null } },
    });
    apis.merge(set, &patch, dry_run).await
}
