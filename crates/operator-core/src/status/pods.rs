//! Computes the conditions and counters that depend on the StatefulSet, its pods and their PVCs.

use druid_api::conditions::{Finding, Kind, Truth};
use druid_api::{CrossVersionObjectReference, EtcdStatus, Int32};
use druid_util::lines::Line;

use super::inputs::{Lookup, PvcWarning, StatefulSet, StatusInputs};

const MAX_WARNINGS_PER_PVC: usize = 2;

/// Computes the condition `AllMembersUpdated`.
pub(super) fn all_updated(inputs: &StatusInputs) -> Finding {
    let found = |truth, reason, message: &str| {
        Finding::new(Kind::AllMembersUpdated, truth, reason, message)
    };
    match &inputs.stateful_set {
        Lookup::Unknown(why) => found(Truth::Unknown, "UnableToFetchStatefulSet", why),
        Lookup::Missing => {
            let message = not_found(inputs);
            found(Truth::Unknown, "StatefulSetNotFound", &message)
        }
        Lookup::Found(set)
            if observed(set)
                && !inputs.version_change_pending
                && (updated(inputs, set) == inputs.replicas || !inputs.addresses.is_empty()) =>
        {
            let message = "All members reflect latest desired spec";
            found(Truth::True, "AllMembersUpdated", message)
        }
        Lookup::Found(_) => {
            let message = "At least one member is not yet updated";
            found(Truth::False, "NotAllMembersUpdated", message)
        }
    }
}

/// Computes the condition `DataVolumesReady`.
pub(super) fn volumes_ready(inputs: &StatusInputs) -> Finding {
    let kind = Kind::DataVolumesReady;
    let unknown = |reason: &str, message: &str| Finding::new(kind, Truth::Unknown, reason, message);
    match &inputs.stateful_set {
        Lookup::Found(_) => {}
        Lookup::Missing => return unknown("StatefulSetNotFound", &not_found(inputs)),
        Lookup::Unknown(why) => return unknown("UnableToFetchStatefulSet", why),
    }
    let warned: Vec<_> = match &inputs.pvcs {
        Lookup::Unknown(why) => {
            return unknown("UnableToFetchWarningEventsForDataVolumes", why);
        }
        Lookup::Missing => Vec::new(),
        Lookup::Found(pvcs) => pvcs
            .iter()
            .filter(|(_, warnings)| !warnings.is_empty())
            .map(|(name, warnings)| warning(&inputs.namespace, name, warnings))
            .collect(),
    };
    let (namespace, name) = (&inputs.namespace, &inputs.name);
    if warned.is_empty() {
        let message =
            format!("No warning events found for PVCs used by StatefulSet {namespace}/{name}");
        Finding::new(kind, Truth::True, "NoWarningsFoundForDataVolumes", message)
    } else {
        let reason = "FoundWarningsForDataVolumes";
        // The message has several lines, as in etcd-druid.
        Finding {
            message: warned.join("; "),
            ..Finding::new(kind, Truth::False, reason, "")
        }
    }
}

/// Formats the warnings that started last. Repeat counts and times are omitted, because they would change the status
/// every few seconds.
fn warning(namespace: &str, pvc: &str, warnings: &[PvcWarning]) -> String {
    let mut sorted: Vec<_> = warnings
        .iter()
        .map(|it| (it.first, &it.source, &it.message))
        .collect();
    sorted.sort_unstable();
    let mut lines = vec![format!("Warning for PVC {namespace}/{pvc}: -> Events:")];
    for (_, source, message) in sorted.into_iter().rev() {
        let line = String::from(Line::new(format_args!("* {source} reported: {message}")));
        if lines.len() <= MAX_WARNINGS_PER_PVC && !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.join("\n")
}

fn not_found(inputs: &StatusInputs) -> String {
    format!("StatefulSet {} not found for etcd", inputs.name)
}

/// Returns whether the StatefulSet's status reflects its latest spec.
fn observed(set: &StatefulSet) -> bool {
    set.observed_generation >= set.generation
}

/// Counts the desired pods that need no update.
fn updated(inputs: &StatusInputs, set: &StatefulSet) -> u16 {
    inputs
        .expected()
        .map(|(_, pod)| current(inputs, set, &pod))
        .sum()
}

/// Returns 1 if the pod needs no update, and otherwise 0.
fn current(inputs: &StatusInputs, set: &StatefulSet, pod: &str) -> u16 {
    let revision = inputs.pods.get(pod).and_then(|pod| pod.revision.as_deref());
    revision
        .is_some_and(|revision| set.is_current(revision))
        .into()
}

/// Sets the StatefulSet reference and the replica counts in the status. `excused_pods` count as ready for `status.ready`.
pub(super) fn count(inputs: &StatusInputs, excused_pods: u16, status: &mut EtcdStatus) {
    let counted = |count: u16| (count > 0).then_some(Int32(count.into()));
    let set = match &inputs.stateful_set {
        Lookup::Found(set) => set,
        Lookup::Unknown(_) => return,
        Lookup::Missing => {
            status.etcd = None;
            status.current_replicas = None;
            status.replicas = None;
            status.ready_replicas = None;
            status.ready = Some(false);
            return;
        }
    };
    let all_current = inputs
        .pods
        .keys()
        .map(|pod| current(inputs, set, pod))
        .sum::<u16>();
    // The Etcd's replica count applies only once it has been written to the StatefulSet.
    let is_observed = inputs.previous.observed_generation == Some(inputs.generation);
    let expected = if is_observed {
        inputs.replicas
    } else {
        set.wanted
    };
    let of_expected = (0..expected)
        .map(|ordinal| current(inputs, set, &format!("{}-{ordinal}", inputs.name)))
        .sum::<u16>();
    status.etcd = Some(CrossVersionObjectReference {
        kind: "StatefulSet".to_owned(),
        name: inputs.name.clone(),
        api_version: Some("apps/v1".to_owned()),
    });
    status.current_replicas = counted(all_current);
    status.replicas = counted(set.existing);
    status.ready_replicas = counted(set.ready);

    let are_pods_ready = set.ready.saturating_add(excused_pods) >= expected;
    status.ready = Some(observed(set) && are_pods_ready && of_expected == expected);
}
