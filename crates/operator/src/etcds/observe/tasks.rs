//! Reads the claims of an Etcd's tasks, for the arbiter.

use druid_operator_core::arbiter::Claim;
use druid_operator_core::ops_task::claims;

use crate::etcds::apis::Apis;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

pub(crate) async fn task_claims(apis: &Apis, key: &ObjectKey) -> Result<Vec<Claim>, ApiError> {
    Ok(claims(&key.name, &apis.tasks(&key.namespace).await?))
}
