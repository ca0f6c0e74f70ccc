//! Reads the unbound PVCs of an Etcd's pods, and their warning Events.

use std::collections::BTreeMap;

use druid_operator_core::etcds::{is_bound, pvc_warning, unscheduled_pvcs};
use druid_operator_core::status::{Lookup, PvcWarning};

use super::objects::ClusterObjects;
use crate::etcds::apis::Apis;
use crate::request::ApiError;

/// Returns the warnings of each unbound PVC. Makes no request if all pods are scheduled.
pub(crate) async fn pvcs(
    apis: &Apis,
    namespace: &str,
    objects: &ClusterObjects,
) -> Lookup<BTreeMap<String, Vec<PvcWarning>>> {
    match unbound(apis, namespace, objects).await {
        Ok(pvcs) => Lookup::Found(pvcs),
        Err(error) => Lookup::Unknown(error.to_string()),
    }
}

async fn unbound(
    apis: &Apis,
    namespace: &str,
    objects: &ClusterObjects,
) -> Result<BTreeMap<String, Vec<PvcWarning>>, ApiError> {
    let mut unbound = BTreeMap::new();
    for name in unscheduled_pvcs(objects.pods.values()) {
        let pvc = apis.pvc(namespace, &name).await?;
        if pvc.is_some_and(|it| !is_bound(&it)) {
            let events = apis.events_of_pvc(namespace, &name).await?;
            unbound.insert(name, events.iter().filter_map(pvc_warning).collect());
        }
    }
    Ok(unbound)
}
