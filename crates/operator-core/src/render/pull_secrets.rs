//! The `imagePullSecrets` of pods.

use k8s_openapi::api::core::v1::LocalObjectReference;

/// Joins lists of Secrets. Server-side apply keys the list by name, so it rejects a duplicate.
pub(super) fn pull_secrets(lists: &[&[LocalObjectReference]]) -> Option<Vec<LocalObjectReference>> {
    let mut joined = Vec::new();
    for secret in lists.concat() {
        if !secret.name.is_empty() && !joined.contains(&secret) {
            joined.push(secret);
        }
    }
    (!joined.is_empty()).then_some(joined)
}
