//! Stores the etcd version and image of the pod template in annotations of the StatefulSet.
//!
//! The template's image is no evidence of either, because admission can rewrite it in any way. Unlike the state ConfigMap,
//! the annotations change in the same write as the template. They are outside the template, so they restart no pod.

use druid_api::annotation;
use druid_api::names::{ETCD_IMAGE, ETCD_VERSION};
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;

use super::current_revision::is_on_delete;
use super::processes::runs_etcd_image;
use super::releases::template_image;

/// Adds the version and its image to a rendered StatefulSet.
pub fn store_selected_version(set: &mut StatefulSet, version: Version, image: &str) {
    let annotations = set.metadata.annotations.get_or_insert_default();
    annotations.insert(ETCD_VERSION.to_owned(), version.to_string());
    annotations.insert(ETCD_IMAGE.to_owned(), image.to_owned());
}

/// Returns the stored version, or `None` if another operator has written the template last.
pub(super) fn selected_version(set: &StatefulSet) -> Option<Version> {
    own_annotation(set, ETCD_VERSION)?.parse().ok()
}

/// Returns the stored image, or the template's image if another operator has written the template last.
pub fn selected_image(set: &StatefulSet) -> Option<&str> {
    own_annotation(set, ETCD_IMAGE).or_else(|| template_image(set, "etcd"))
}

/// Returns the version that the stored image contains, if all pods run that image and their members agree. `running` has the
/// version of each member that answers.
pub(super) fn version_in_selected_image(
    set: &StatefulSet,
    pods: &[&Pod],
    running: &[Version],
) -> Option<Version> {
    let selected = own_annotation(set, ETCD_IMAGE)?;
    let runs_selected = |pod: &&Pod| runs_etcd_image(pod, selected);
    if running.len() != pods.len() || !pods.iter().all(runs_selected) {
        return None;
    }

    agreed_version(running)
}

/// Returns the version that all answering members report, or `None` if they differ or none answers.
pub(super) fn agreed_version(running: &[Version]) -> Option<Version> {
    let version = *running.first()?;
    running.iter().all(|it| *it == version).then_some(version)
}

/// An earlier druid removes the annotations when it applies the StatefulSet. etcd-druid may keep them, but sets its own
/// update strategy.
fn own_annotation<'a>(set: &'a StatefulSet, name: &str) -> Option<&'a str> {
    if !is_on_delete(set) {
        return None;
    }
    annotation(&set.metadata, name).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn previous_container_of_an_edited_pod_is_no_evidence() {
        let (declared, reported) = (Version::new(3, 5, 27), Version::new(3, 4, 34));
        let set = json!({ "spec": { "updateStrategy": { "type": "OnDelete" } } });
        let mut set: StatefulSet = from_value(set).unwrap();
        store_selected_version(&mut set, declared, "etcd:selected");

        for (generation, in_status, expected) in [
            (1, "etcd:another-tag", Some(reported)),
            (3, "mirror/etcd:selected", Some(reported)),
            (3, "etcd:manual", None),
        ] {
            let pod = json!({
                "metadata": { "generation": generation },
                "spec": { "containers": [{ "name": "etcd", "image": "etcd:selected" }] },
                "status": { "containerStatuses": [{ "name": "etcd", "image": in_status }] },
            });
            let pod: Pod = from_value(pod).unwrap();

            let found = version_in_selected_image(&set, &[&pod], &[reported]);
            assert_eq!(found, expected, "{in_status}");
        }
    }
}
