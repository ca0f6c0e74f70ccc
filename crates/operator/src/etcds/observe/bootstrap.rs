//! Reads the inputs of [`druid_operator_core::etcds::bootstrap`].

use druid_operator_core::etcds::bootstrap::Evidence;
use druid_operator_core::etcds::registered_members;
use druid_operator_core::render::{Spec, check_ownership};

use crate::etcds::apis::Apis;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

pub(crate) async fn evidence(
    apis: &Apis,
    key: &ObjectKey,
    spec: &Spec,
) -> Result<Evidence, ApiError> {
    let set = apis.stateful_set(key).await?;
    let has_stateful_set =
        set.is_some_and(|it| check_ownership(&it.metadata, &spec.identity).is_ok());

    // A single member never mounts the second PVC, which a scale-in may have left.
    let would_use_second_pvc = !has_stateful_set && spec.replicas > 1;
    let has_second_pvc = match spec.pvc(1).filter(|_| would_use_second_pvc) {
        Some(name) => apis.pvc(&key.namespace, &name).await?.is_some(),
        None => false,
    };
    Ok(Evidence {
        has_stateful_set,
        has_run: has_run(apis, key, spec).await?,
        has_second_pvc,
    })
}

/// Returns whether a member of this Etcd has ever started.
pub(crate) async fn has_run(apis: &Apis, key: &ObjectKey, spec: &Spec) -> Result<bool, ApiError> {
    let mut leases = apis.leases(key).await?;
    // The Leases of a deleted Etcd with the same name may still await garbage collection.
    leases.retain(|it| check_ownership(&it.metadata, &spec.identity).is_ok());
    Ok(registered_members(spec, &leases) > 0)
}
