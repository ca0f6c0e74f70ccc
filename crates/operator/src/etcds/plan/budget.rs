//! Adjusts the disruption budget for an in-place restart, maintenance, a move or scaling. The sync restores the usual
//! budget afterwards, also after a crash.

use druid_common::clock::now;
use druid_core::operator::arbiter::Activity;
use druid_core::operator::etcds::budget::{min_available, possible_voters};
use druid_core::operator::etcds::in_place::budget;
use druid_core::operator::render::Objects;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ApiResource;
use serde_json::json;

use super::scale_out::scaling_reason;
use crate::etcds::reconcile::Reconcile;
use crate::request::ApiError;

impl Reconcile<'_> {
    /// Must precede the patch of the pod. It takes effect at once: the API server refuses evictions until the
    /// disruption controller has seen the new generation.
    pub(crate) async fn tighten_budget(&self) -> Result<(), ApiError> {
        let Some(min_available) = budget::min_available(&self.desired.spec) else {
            return Ok(());
        };
        self.context.in_sync.forget(self.key);
        let kind = ApiResource::erase::<PodDisruptionBudget>(&());
        let patch = json!({ "spec": { "minAvailable": min_available } });
        let (namespace, name) = (&self.key.namespace, &self.key.name);
        let current = self.context.apis.child(namespace, &kind, name).await?;
        if current.is_some_and(|it| it.data["spec"]["minAvailable"] == min_available) {
            return Ok(());
        }
        self.context
            .apis
            .change(namespace, &kind, name, &patch)
            .await
    }

    /// Returns `minAvailable` of the budget, if it must stay tightened.
    fn tightened_budget(&self) -> Option<i32> {
        // A pod stays ready during the first seconds of a defragmentation.
        let is_needed = self
            .state
            .current
            .grants
            .holder()
            .is_some_and(|it| it.activity == Activity::Maintenance)
            || self
                .observed
                .objects
                .pods
                .values()
                .any(budget::is_restarting);
        budget::min_available(&self.desired.spec).filter(|_| is_needed || self.is_patch_due())
    }

    fn is_patch_due(&self) -> bool {
        let Some(current) = self.current_record().ok().and_then(|it| it.current) else {
            return false;
        };
        let pod = self.pod_of(&current.member);
        self.patchable()
            .any(|it| Some(it) == pod && budget::is_patch_due(it, &current, now()))
    }

    /// Returns the `minAvailable` that the sync applies. It does not undo [`Self::tighten_budget`] too early.
    pub(crate) async fn min_available(&self) -> Result<i32, ApiError> {
        let spec = &self.desired.spec;
        let voters = if scaling_reason(&self.desired.etcd).is_some() {
            let leases = self.context.apis.leases(self.key).await?;
            let listed: Vec<_> = self
                .observed
                .survey
                .listed
                .iter()
                .map(|it| it.name.0.as_str())
                .collect();
            possible_voters(spec, &self.observed.objects.pods, &leases, &listed)
        } else {
            spec.replicas
        };
        let usual = i32::from(min_available(self.role(), spec.replicas, voters));
        Ok(usual.max(self.tightened_budget().unwrap_or_default()))
    }
}

pub(crate) fn with_min_available(mut objects: Objects, pods: i32) -> Objects {
    if let Some(services) = objects.runtime.as_mut().and_then(|it| it.services.as_mut())
        && let Some(spec) = &mut services.disruption_budget.spec
    {
        spec.min_available = Some(IntOrString::Int(pods));
    }
    objects
}
