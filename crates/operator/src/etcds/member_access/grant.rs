//! Stores the grant of a task, and waits for the disruption budget that follows from it.

use std::time::Duration;

use druid_common::clock::now;
use druid_operator_core::arbiter::{Arbiter, Grant};
use druid_operator_core::etcds::in_place::budget;
use druid_operator_core::ops_task::TaskFailure;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ApiResource;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::etcds::state::{StateError, StateStore};
use crate::request::ApiError;

const BUDGET_TIMEOUT: Duration = Duration::from_secs(10);
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Cluster {
    /// Returns whether the task may start. It may not if the Etcd controller has obtained a grant since the decision.
    pub(crate) async fn store_grant(&self, grant: &Grant) -> Result<bool, ApiError> {
        match Box::pin(self.try_store_grant(grant)).await {
            Ok(is_stored) => Ok(is_stored),
            Err(StateError::Outdated) => Ok(false),
            Err(StateError::Api(error)) if matches!(error.status(), Some(404 | 409)) => Ok(false),
            Err(StateError::Api(error)) if !error.is_rejection() => Err(error),
            // The Etcd controller cannot store a grant either, and an unusable ConfigMap must not block a recovery.
            Err(error) => {
                tracing::warn!(%error, namespace = self.key.namespace, name = self.key.name, "cannot store the task's grant");
                Ok(true)
            }
        }
    }

    /// Waits until the Etcd controller has tightened the budget. The wait is bounded, because a failing
    /// reconcile must not prolong a NOSPACE alarm.
    pub(crate) async fn await_tight_budget(&self) -> Result<(), TaskFailure> {
        let (spec, _) = self.objects(&self.etcd().await?).await?;
        let wanted = budget::min_available(&spec).map(i64::from);
        let (kind, started) = (
            ApiResource::erase::<PodDisruptionBudget>(&()),
            Instant::now(),
        );
        let (namespace, name) = (&self.key.namespace, &self.key.name);
        while started.elapsed() < BUDGET_TIMEOUT {
            let found = self.apis.child(namespace, &kind, name).await;
            if found.is_ok_and(|it| {
                it.is_none_or(|it| it.data["spec"]["minAvailable"].as_i64() >= wanted)
            }) {
                return Ok(());
            }
            sleep(BUDGET_POLL_INTERVAL).await;
        }
        tracing::warn!(
            namespace,
            name,
            "the PodDisruptionBudget still allows an eviction during the defragmentation"
        );
        Ok(())
    }

    async fn try_store_grant(&self, grant: &Grant) -> Result<bool, StateError> {
        let Some(mut etcd) = self.apis.etcd(&self.key).await?.and_then(|it| it.0.ok()) else {
            return Ok(false);
        };
        let mut state = StateStore::load(&self.apis, &mut etcd).await?;
        let Ok(grant) = Arbiter::new(&state.current.grants, [], now()).arbitrate(grant.claim())
        else {
            return Ok(false);
        };
        state.store_grant(&self.apis, &etcd, &grant).await?;
        Ok(true)
    }
}
