//! Makes evictions and the operator's own disruptions exclude each other, through the `PodDisruptionBudget`.
//!
//! **Invariant:** the operator disrupts a member only while the budget refuses evictions, and only if no pod has been
//! evicted since the observation that allowed the disruption.
//!
//! The operator cannot use the Eviction API instead. Gardener's role lacks that permission, and an in-place restart, a
//! defragmentation or a member removal deletes no pod.
//!
//! # Blocking
//!
//! The operator raises `minAvailable` to all pods. That takes effect at once, because the API server refuses evictions
//! of ready pods until the disruption controller has observed the new generation.
//!
//! An unready pod can still vote, or be the held member of an upgrade, so the operator also removes the policy
//! `AlwaysAllow`. Kubernetes then evicts an unready pod only while the budget is met, which the raised budget never is.
//! That check reads the budget's status, so it lags behind by one sync of the disruption controller. No budget protects a
//! `Pending` pod, whose member does not run.
//!
//! An eviction may have been granted just before. The API server first adds the pod to `status.disruptedPods`, with a
//! write that conflicts with any other change of the budget, and then deletes the pod. The disruption controller removes
//! the entry once it sees the deletion. Such an eviction therefore shows in the raised budget, or else in pods that are
//! listed afterwards. [`evicted_pod`] checks both.
//!
//! # Unblocking
//!
//! Only the Etcd controller lowers the budget, once nothing is an [`EvictionBlocker`]. A task can start at that moment.
//! The task first stores its grant, and then writes its name into the budget. The controller first reads the budget,
//! then confirms the stored grants, and then patches the version that it has read. It thus sees either the grant or a
//! conflict.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use druid_api::annotation;
use druid_api::names::EVICTIONS_BLOCKED_BY;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, Volume};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};

use super::failing_sidecars::may_vote;
use crate::arbiter::Claim;
use crate::render::{Spec, unhealthy_pod_eviction_policy};

/// Kubernetes assumes that a granted eviction has failed if its pod is not deleted within this time.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Why no member may be evicted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvictionBlocker {
    /// This activity holds the arbiter's grant.
    Activity(Claim),
    /// The upgrade is paused or holds its last member, but an evicted member would return on the new version.
    Hold,
    /// This pod can be Ready although its member is restarting in place, or is leaving the cluster.
    StoppingPod(String),
    /// The pod template mounts this Secret, with which a member cannot start.
    UnusableSecret(String),
}

impl EvictionBlocker {
    /// Returns the blocker for the holder of a grant, unless its activity tolerates evictions.
    pub fn for_activity(claim: &Claim) -> Option<Self> {
        let blocks = claim.activity.blocks_evictions();
        blocks.then(|| Self::Activity(claim.clone()))
    }
}

impl fmt::Display for EvictionBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Activity(claim) => claim.fmt(f),
            Self::Hold => f.write_str("the pause or hold of the upgrade"),
            Self::StoppingPod(pod) => write!(f, "the shutdown of the member in pod {pod}"),
            Self::UnusableSecret(name) => {
                write!(f, "Secret {name}, with which no member can start")
            }
        }
    }
}

/// Returns whether the pods of this template mount the Secret.
pub fn mounts_secret(template: &PodTemplateSpec, secret: &str) -> bool {
    let volumes = template.spec.iter().flat_map(|pod| &pod.volumes).flatten();
    volumes
        .flat_map(secrets_of_volume)
        .any(|name| name == secret)
}

fn secrets_of_volume(volume: &Volume) -> impl Iterator<Item = &String> {
    let plain = volume.secret.iter().flat_map(|source| &source.secret_name);
    let projections = volume.projected.iter().flat_map(|it| &it.sources).flatten();
    let projected = projections.filter_map(|source| Some(&source.secret.as_ref()?.name));
    plain.chain(projected)
}

/// Returns the `minAvailable` that refuses all evictions, or `None` for a single member, which has no quorum to protect.
/// At the end of a scale-in, there are more pods than replicas.
pub fn blocking_min_available(replicas: u16, pods: usize) -> Option<i32> {
    let pods = i32::try_from(pods).unwrap_or(i32::MAX);
    (replicas > 1).then(|| pods.max(replicas.into()))
}

/// Returns the merge patch that blocks evictions, or `None` if the budget already does so for this blocker.
pub fn blocking_patch(
    budget: &PodDisruptionBudget,
    blocker: &EvictionBlocker,
    min_available: i32,
) -> Option<Value> {
    let blocker = blocker.to_string();
    let current = budget
        .spec
        .as_ref()
        .and_then(|spec| spec.min_available.as_ref());
    let is_raised = current == Some(&IntOrString::Int(min_available));
    if is_raised && annotation(&budget.metadata, EVICTIONS_BLOCKED_BY) == Some(&blocker) {
        return None;
    }

    Some(json!({
        "metadata": { "annotations": { EVICTIONS_BLOCKED_BY: blocker } },
        "spec": { "minAvailable": min_available, "unhealthyPodEvictionPolicy": null },
    }))
}

/// Returns whether the operator has raised the budget.
pub fn is_blocking(budget: &PodDisruptionBudget) -> bool {
    annotation(&budget.metadata, EVICTIONS_BLOCKED_BY).is_some()
}

/// Returns the merge patch that restores the usual budget, provided that the budget is unchanged.
pub fn unblocking_patch(budget: &PodDisruptionBudget, spec: &Spec, min_available: i32) -> Value {
    json!({
        "metadata": {
            "resourceVersion": budget.metadata.resource_version,
            "annotations": { EVICTIONS_BLOCKED_BY: null },
        },
        "spec": {
            "minAvailable": min_available,
            "unhealthyPodEvictionPolicy": unhealthy_pod_eviction_policy(spec),
        },
    })
}

/// Returns a pod whose member voted when it was `observed`, and that has since been evicted or deleted. `current` must have
/// been listed after the budget was raised.
pub fn evicted_pod<'a>(
    observed: &'a BTreeMap<String, Pod>,
    budget: &PodDisruptionBudget,
    current: &[Pod],
    now: Timestamp,
) -> Option<&'a str> {
    observed
        .iter()
        .filter(|(_, pod)| may_vote(pod))
        .find(|(name, pod)| is_deleted(pod, current) || is_eviction_granted(name, budget, now))
        .map(|(name, _)| name.as_str())
}

fn is_deleted(pod: &Pod, current: &[Pod]) -> bool {
    let same = current
        .iter()
        .find(|other| other.metadata.uid == pod.metadata.uid);
    same.is_none_or(|same| same.metadata.deletion_timestamp.is_some())
}

/// An entry expires here too, so that a repair does not depend on the disruption controller.
fn is_eviction_granted(pod: &str, budget: &PodDisruptionBudget, now: Timestamp) -> bool {
    let status = budget.status.as_ref();
    let granted = status.and_then(|status| status.disrupted_pods.as_ref()?.get(pod));
    granted.is_some_and(|time| now.duration_since(time.0) < DELETION_TIMEOUT)
}
