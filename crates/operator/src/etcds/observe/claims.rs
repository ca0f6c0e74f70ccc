//! Reads the unbound PVCs of an Etcd's pods, and their warning Events.

use std::collections::BTreeMap;

use druid_operator_core::etcds::{claim_warning, is_bound, unscheduled_claims};
use druid_operator_core::status::{ClaimWarning, Lookup};

use super::objects::ClusterObjects;
use crate::etcds::apis::Apis;
use crate::request::ApiError;

/// Returns the warnings of each unbound PVC. Makes no request if all pods are scheduled.
pub(crate) async fn claims(
    apis: &Apis,
    namespace: &str,
    objects: &ClusterObjects,
) -> Lookup<BTreeMap<String, Vec<ClaimWarning>>> {
    match unbound(apis, namespace, objects).await {
        Ok(claims) => Lookup::Found(claims),
        Err(error) => Lookup::Unknown(error.to_string()),
    }
}

async fn unbound(
    apis: &Apis,
    namespace: &str,
    objects: &ClusterObjects,
) -> Result<BTreeMap<String, Vec<ClaimWarning>>, ApiError> {
    let mut unbound = BTreeMap::new();
    for name in unscheduled_claims(objects.pods.values()) {
        let claim = apis.claim(namespace, &name).await?;
        if claim.is_some_and(|it| !is_bound(&it)) {
            let events = apis.events_of_claim(namespace, &name).await?;
            unbound.insert(name, events.iter().filter_map(claim_warning).collect());
        }
    }
    Ok(unbound)
}
