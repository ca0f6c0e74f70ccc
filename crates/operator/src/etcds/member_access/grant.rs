//! Stores the grant of a task.

use druid_common::clock::now;
use druid_core::operator::arbiter::{Arbiter, Grant};

use super::Cluster;
use crate::etcds::state::{StateError, StateStore};
use crate::request::ApiError;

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
