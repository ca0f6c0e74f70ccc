//! Selects the usual disruption budget, and finds what blocks evictions.

use druid_operator_core::etcds::budget::{min_available, possible_voters};
use druid_operator_core::etcds::evictions::EvictionBlocker;
use druid_operator_core::etcds::in_place::is_restarting;
use druid_operator_core::etcds::ready;
use druid_operator_core::render::{Objects, Spec};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;

use crate::etcds::observe::objects::is_leaving;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::SecretsResult;

/// Returns why no member may be evicted now.
pub(crate) fn eviction_blocker(
    view: &EtcdView<'_>,
    leases: &[Lease],
    secrets: &SecretsResult,
) -> Option<EvictionBlocker> {
    let holder = view.state.grants.holder();
    if let Some(activity) = holder.and_then(EvictionBlocker::for_activity) {
        return Some(activity);
    }

    if let Some(name) = &secrets.preventing_restarts {
        return Some(EvictionBlocker::UnusableSecret(name.clone()));
    }

    // An activity that is overdue, suspended or interrupted releases its grant, but its last step can still have effects.
    if would_eviction_break_hold(view) {
        return Some(EvictionBlocker::Hold);
    }
    let restarting = view.pods().filter(|pod| is_restarting(pod));
    let leaving = leases
        .iter()
        .filter(|lease| is_leaving(lease))
        .filter_map(|lease| view.pod_of(&MemberName(lease.name_any())));
    let stopping = restarting.chain(leaving).find(|pod| ready(pod))?;
    Some(EvictionBlocker::StoppingPod(stopping.name_any()))
}

fn would_eviction_break_hold(view: &EtcdView<'_>) -> bool {
    let settings = view.spec().upgrade;
    let mut pods = view.templates_of_pods();
    (settings.hold_last || settings.paused) && pods.any(|pod| pod.version < view.template.version)
}

/// Returns the `minAvailable` for the applied `spec` while nothing blocks evictions. Without `leases_while_scaling`,
/// all members count as voters.
pub(crate) fn usual_min_available(
    view: &EtcdView<'_>,
    spec: &Spec,
    leases_while_scaling: Option<&[Lease]>,
) -> i32 {
    let voters = leases_while_scaling.map_or(spec.replicas, |leases| {
        let listed = view.observed.survey.listed.iter();
        let names: Vec<_> = listed.map(|member| member.name.0.as_str()).collect();
        possible_voters(spec, &view.observed.objects.pods, leases, &names)
    });
    min_available(view.role(), spec.replicas, voters).into()
}

pub(crate) fn with_min_available(mut objects: Objects, pods: i32) -> Objects {
    if let Some(services) = objects.runtime.as_mut().and_then(|it| it.services.as_mut())
        && let Some(spec) = &mut services.disruption_budget.spec
    {
        // A single member may be evicted while it is not ready, unless it shares its cluster and thus has a quorum to protect.
        if spec.min_available == Some(IntOrString::Int(0)) && pods > 0 {
            spec.unhealthy_pod_eviction_policy = None;
        }
        spec.min_available = Some(IntOrString::Int(pods));
    }
    objects
}

#[cfg(test)]
mod tests {
    use druid_operator_core::images::ImageVector;
    use druid_operator_core::render::{HostPaths, Release, RenderInputs, Settings, objects};
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn unready_single_member_is_protected_while_its_budget_requires_it() {
        let etcd = json!({
            "metadata": { "name": "m", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} },
        });
        let spec = Spec::parse(&from_value(etcd).unwrap()).unwrap();
        let images = ImageVector::default().images(Release::Base).unwrap();
        let inputs = RenderInputs {
            release: Release::Base,
            images: &images,
            live_images: &images,
            settings: &Settings::default(),
            host_paths: &HostPaths::default(),
        };

        for (required_pods, policy) in [(0, Some("AlwaysAllow")), (1, None)] {
            let objects = with_min_available(objects(&spec, &inputs), required_pods);
            let budget = objects
                .runtime
                .unwrap()
                .services
                .unwrap()
                .disruption_budget
                .spec
                .unwrap();
            assert_eq!(budget.unhealthy_pod_eviction_policy.as_deref(), policy);
        }
    }
}
