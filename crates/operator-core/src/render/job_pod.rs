//! The pod settings of all Jobs.
//!
//! Admission policies and node pools are set up for the members, so a Job's pod has their labels, annotations,
//! service account and node placement. It lacks their priority, because Kubernetes would evict other pods for it, and
//! their rules about other pods, because it is not a member.

use std::collections::BTreeMap;

use druid_api::names;
use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, PodReadinessGate, PodSpec, PodTemplateSpec, Volume,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube_core::{Selector, SelectorExt as _};

use super::eviction::mark_evictable;
use super::meta::Labels;

/// Nothing sets this pod condition, so the pod is never Ready, and a user's Service that selects `spec.labels` sends it
/// no traffic.
const READINESS_GATE: &str = "druid.gardener.cloud/serves-clients";

/// Kubernetes' controllers identify their pods by these labels.
const CONTROLLER_LABELS: [&str; 5] = [
    names::REVISION,
    "controller-uid",
    "job-name",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
];

/// These annotations describe a member's configuration, ports and volumes.
const MEMBER_ANNOTATIONS: [&str; 5] = [
    names::CONFIG_CHECKSUM,
    names::ETCD_SCHEME,
    names::SIDECAR_SCHEME,
    names::SAFE_TO_EVICT,
    names::EVICTABLE_VOLUMES,
];

/// The API server rejects such an annotation unless the pod has the container that follows the prefix.
const APP_ARMOR_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Replaces the value of a label by which the members avoid each other.
const NOT_A_MEMBER: &str = "druid-job";

/// Completes a Job's pod with the settings of `members`. `own_labels` take precedence. Their component keeps the pod
/// out of the Etcd's Services and its disruption budget.
pub(super) fn job_pod(
    members: &PodTemplateSpec,
    own_labels: Labels,
    own: PodSpec,
) -> PodTemplateSpec {
    let metadata = members.metadata.clone().unwrap_or_default();
    let member = members.spec.clone().unwrap_or_default();

    let mut labels = metadata.labels.unwrap_or_default();
    labels.retain(|key, _| !CONTROLLER_LABELS.contains(&key.as_str()));
    labels.extend(own_labels);
    for selector in separating_selectors(&member) {
        escape_selector(&mut labels, selector);
    }

    let node_affinity = member.affinity.and_then(|affinity| affinity.node_affinity);
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels),
            annotations: Some(annotations(metadata.annotations.unwrap_or_default(), &own)),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            affinity: node_affinity.map(|nodes| Affinity {
                node_affinity: Some(nodes),
                ..Affinity::default()
            }),
            image_pull_secrets: member.image_pull_secrets,
            node_selector: member.node_selector,
            readiness_gates: Some(vec![PodReadinessGate {
                condition_type: READINESS_GATE.to_owned(),
            }]),
            runtime_class_name: member.runtime_class_name,
            security_context: own.security_context.or(member.security_context),
            service_account_name: member.service_account_name,
            tolerations: member.tolerations,
            ..own
        }),
    }
}

/// Returns the labels with which Gardener's network policies let a pod reach a backup store.
pub(super) fn store_egress_labels() -> Labels {
    let mut labels = Labels::new();
    for network in ["dns", "private-networks", "public-networks"] {
        let label = format!("networking.gardener.cloud/to-{network}");
        labels.insert(label, "allowed".to_owned());
    }
    labels
}

/// A reference to the resources of a member's container cannot be resolved in another pod.
pub(super) fn is_portable(variable: &EnvVar) -> bool {
    let source = variable.value_from.as_ref();
    source.is_none_or(|source| source.resource_field_ref.is_none())
}

/// Returns whether a volume is of a kind that provides tokens and CA bundles, and that any pod can mount.
pub(super) fn can_hold_credentials(volume: &Volume) -> bool {
    volume.projected.is_some() || volume.secret.is_some() || volume.config_map.is_some()
}

fn annotations(mut inherited: BTreeMap<String, String>, pod: &PodSpec) -> BTreeMap<String, String> {
    inherited.retain(|key, _| match key.strip_prefix(APP_ARMOR_PREFIX) {
        Some(name) => pod
            .containers
            .iter()
            .any(|container| container.name == name),
        None => !MEMBER_ANNOTATIONS.contains(&key.as_str()),
    });

    let volumes = pod.volumes.iter().flatten();
    let scratch: Vec<_> = volumes
        .filter(|volume| volume.empty_dir.is_some())
        .map(|volume| volume.name.as_str())
        .collect();
    if !scratch.is_empty() {
        mark_evictable(&mut inherited, &scratch);
    }
    inherited
}

/// Returns the selectors of the hard rules that keep members apart. A Job's pod that matches one could keep a restarted
/// member off the only node that has its volume.
fn separating_selectors(member: &PodSpec) -> impl Iterator<Item = &LabelSelector> {
    let anti_affinity = member
        .affinity
        .iter()
        .filter_map(|affinity| affinity.pod_anti_affinity.as_ref())
        .filter_map(|rules| {
            rules
                .required_during_scheduling_ignored_during_execution
                .as_ref()
        })
        .flatten()
        .filter_map(|term| term.label_selector.as_ref());
    let spread = member
        .topology_spread_constraints
        .iter()
        .flatten()
        .filter(|constraint| constraint.when_unsatisfiable == "DoNotSchedule")
        .filter_map(|constraint| constraint.label_selector.as_ref());
    anti_affinity.chain(spread)
}

/// Changes one label so that the selector no longer matches. Another value is preferred to a removal, because policies
/// usually require only that a label exists. A selector that also matches pods without labels cannot be escaped.
fn escape_selector(labels: &mut Labels, selector: &LabelSelector) {
    // The API server rejects the members' pods if their selector is invalid.
    let Ok(selector) = Selector::try_from(selector.clone()) else {
        return;
    };
    if !selector.matches(labels) {
        return;
    }

    let with_other_value = labels.keys().map(|key| {
        let mut changed = labels.clone();
        changed.insert(key.clone(), NOT_A_MEMBER.to_owned());
        changed
    });
    let with_removal = labels.keys().map(|key| {
        let mut changed = labels.clone();
        changed.remove(key);
        changed
    });
    let escaped = with_other_value
        .chain(with_removal)
        .find(|changed| !selector.matches(changed));
    if let Some(escaped) = escaped {
        *labels = escaped;
    }
}
