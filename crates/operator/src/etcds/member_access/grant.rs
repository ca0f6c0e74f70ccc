//! Stores the grant of a task, and blocks evictions for the task.

use std::time::Duration;

use druid_common::clock::now;
use druid_operator_core::arbiter::{Arbiter, Grant};
use druid_operator_core::etcds::evictions::EvictionBlocker;
use druid_operator_core::ops_task::TaskFailure;
use tokio::time::sleep;

use super::{Cluster, failed};
use crate::etcds::evictions::{BlockError, block_evictions};
use crate::etcds::state::{StateError, StateStore};
use crate::request::ApiError;

const EVICTION_POLL_INTERVAL: Duration = Duration::from_millis(500);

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

    /// Blocks evictions if the task's activity requires that, and waits until all earlier evictions show in the pods.
    /// The task's own health checks then account for them.
    pub(crate) async fn block_evictions(&self, grant: &Grant) -> Result<(), TaskFailure> {
        let Some(blocker) = EvictionBlocker::for_activity(grant.claim()) else {
            return Ok(());
        };

        let etcd = self.etcd().await?;
        loop {
            let (_, objects) = self.objects(&etcd).await?;
            match block_evictions(&self.apis, &etcd, &objects, &blocker).await {
                Ok(()) => return Ok(()),
                Err(BlockError::Evicted(_)) => sleep(EVICTION_POLL_INTERVAL).await,
                Err(BlockError::Api(error)) => return Err(failed(&error)),
            }
        }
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
