//! Finds out why the pods of members are missing or have no node.

use std::collections::BTreeMap;

use druid_common::clock::now;
use druid_operator_core::pod_blocker::PodBlocker;
use druid_operator_core::render::Spec;
use jiff::SignedDuration;

use super::objects::ClusterObjects;
use crate::etcds::apis::Apis;
use crate::etcds::cache::Denials;
use crate::events::events_about;

/// How long a pod is missing before the Events are listed, and the time between two lists. Every restart has a moment
/// without a pod, and the API server has no cache for Events.
const LIST_INTERVAL: SignedDuration = SignedDuration::from_secs(5);

/// Returns the blockers by pod name. Makes no request if all pods exist.
pub(crate) async fn pod_blockers(
    apis: &Apis,
    spec: &Spec,
    objects: &ClusterObjects,
    cached: &mut Option<Box<Denials>>,
) -> BTreeMap<String, PodBlocker> {
    let mut blockers = BTreeMap::new();
    let mut missing = Vec::new();
    for name in (0..objects.replicas()).map(|ordinal| spec.pod(ordinal)) {
        match objects.pods.get(&name) {
            Some(pod) => {
                blockers.extend(PodBlocker::from_pod(pod, now()).map(|blocker| (name, blocker)));
            }
            None => missing.push(name),
        }
    }
    if missing.is_empty() {
        *cached = None;
        return blockers;
    }

    let denials = cached.get_or_insert_with(|| {
        Box::new(Denials {
            since: now(),
            by_pod: BTreeMap::new(),
        })
    });
    if let Some(set) = &objects.set
        && now().duration_since(denials.since) >= LIST_INTERVAL
    {
        let events = events_about(&apis.client, &set.metadata).await;
        denials.since = now();
        denials.by_pod = missing
            .iter()
            .filter_map(|pod| {
                Some((
                    pod.clone(),
                    PodBlocker::from_stateful_set_events(&events, pod)?,
                ))
            })
            .collect();
    }
    denials.by_pod.retain(|pod, _| missing.contains(pod));

    blockers.extend(denials.by_pod.clone());
    blockers
}
