//! The cluster autoscaler keeps a node whose pods have `emptyDir` volumes, unless an annotation lists these volumes.

use std::collections::BTreeMap;

use druid_api::names::EVICTABLE_VOLUMES;

/// Adds scratch volumes to those that the user has listed. Unlike `safe-to-evict`, this annotation neither covers
/// the user's own volumes nor overrides `safe-to-evict: "false"`.
pub(super) fn mark_evictable(annotations: &mut BTreeMap<String, String>, volumes: &[&str]) {
    let listed = annotations.entry(EVICTABLE_VOLUMES.to_owned()).or_default();
    let others = listed
        .split(',')
        .filter(|it| !it.is_empty() && !volumes.contains(it));
    *listed = others
        .chain(volumes.iter().copied())
        .collect::<Vec<_>>()
        .join(",");
}
