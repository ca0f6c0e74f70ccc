//! The `PodDisruptionBudget`, which keeps a quorum available during evictions. Its selector excludes the pods of
//! compaction and copy Jobs, which also have the Etcd's labels.

use druid_api::names;
use druid_upgrade::etcd::quorum::quorum;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::spec::Spec;
use super::{meta, stateful_set};

/// Returns how many of these voting members must stay available. The only member of a cluster may be evicted.
pub fn required_pods(voters: u16) -> u16 {
    if voters <= 1 { 0 } else { quorum(voters) }
}

/// Returns the budget's policy for unready pods, or `None` for Kubernetes' default.
///
/// The default exempts an unready pod only from a budget that requires a healthy pod. The budget of a single member
/// requires none, so a member that crash-loops would block the drain of its node.
pub fn unhealthy_pod_eviction_policy(spec: &Spec) -> Option<&'static str> {
    let is_always_allowed = spec.unhealthy_eviction || spec.replicas == 1;
    is_always_allowed.then_some("AlwaysAllow")
}

pub fn disruption_budget(spec: &Spec) -> PodDisruptionBudget {
    let identity = &spec.identity;
    let available = required_pods(spec.replicas);
    let mut members = meta::owner_labels(&identity.name);
    members.insert(
        names::COMPONENT.to_owned(),
        stateful_set::COMPONENT.to_owned(),
    );
    PodDisruptionBudget {
        metadata: meta::of_etcd(identity, identity.name.clone(), "etcd-pdb"),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(available.into())),
            selector: Some(LabelSelector {
                match_labels: Some(members),
                ..LabelSelector::default()
            }),
            unhealthy_pod_eviction_policy: unhealthy_pod_eviction_policy(spec).map(str::to_owned),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}
