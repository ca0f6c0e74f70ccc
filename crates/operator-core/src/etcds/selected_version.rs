//! Stores the etcd version of the pod template in an annotation of the StatefulSet.
//!
//! The image is no evidence of the version, because admission can rewrite it in any way. Unlike the state ConfigMap, the
//! annotation changes in the same write as the template. It is outside the template, so it restarts no pod.

use druid_api::annotation;
use druid_api::names::ETCD_VERSION;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::apps::v1::StatefulSet;

use super::current_revision::is_on_delete;

/// Adds the version to a rendered StatefulSet.
pub fn store_selected_version(set: &mut StatefulSet, version: Version) {
    let annotations = set.metadata.annotations.get_or_insert_default();
    annotations.insert(ETCD_VERSION.to_owned(), version.to_string());
}

/// Returns the stored version, or `None` if another operator has written the template last.
///
/// An earlier druid removes the annotation when it applies the StatefulSet. etcd-druid may keep the annotation, but sets
/// its own update strategy.
pub(super) fn selected_version(set: &StatefulSet) -> Option<Version> {
    if !is_on_delete(set) {
        return None;
    }
    annotation(&set.metadata, ETCD_VERSION)?.parse().ok()
}
