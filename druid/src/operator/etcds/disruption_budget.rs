//! Tightens the disruption budget for an in-place restart. No state is stored: the sync restores the usual budget
//! whenever no pod is restarting, also after a crash.

use druid_core::operator::etcds::in_place::budget;
use druid_core::operator::render::Objects;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ApiResource;
use serde_json::json;

use super::reconcile::Reconcile;
use crate::clock::now;
use crate::operator::request::ApiError;

impl Reconcile<'_> {
    /// Must precede the patch of the pod. It takes effect at once: the API server refuses evictions until the
    /// disruption controller has seen the new generation.
    pub(super) async fn tighten_budget(&self) -> Result<(), ApiError> {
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
    pub(super) fn tightened_budget(&self) -> Option<i32> {
        let is_needed = self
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

    /// Keeps the sync from undoing [`Self::tighten_budget`] too early.
    pub(super) fn with_tightened_budget(&self, mut objects: Objects) -> Objects {
        if let Some(min_available) = self.tightened_budget()
            && let Some(services) = objects.runtime.as_mut().and_then(|it| it.services.as_mut())
            && let Some(spec) = &mut services.disruption_budget.spec
        {
            spec.min_available = Some(IntOrString::Int(min_available));
        }
        objects
    }
}
