//! Checks that a running pod has mounted the new version's configuration. kubelet refreshes a mounted ConfigMap once a
//! minute, or when the pod changes.

use druid_api::names;
use druid_upgrade::etcd::cluster::Answered;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use serde_json::{Value, json};

use super::fallback::{Fallback, Patchability};
use super::patch::config_checksum;
use crate::render::file_checksum;

/// How long kubelet may take to refresh the file after the pod has changed.
const REFRESH_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

/// Compares the mounted configuration with the template's checksum. The returned patch, if any, makes kubelet refresh
/// the mount.
pub fn judge(
    pod: &Pod,
    mounted: &Answered<String>,
    template: &PodTemplateSpec,
    now: Timestamp,
) -> (Patchability, Option<Value>) {
    let never = |why: &str| {
        (
            Patchability::Never(Fallback::ConfigNotMounted(why.to_owned())),
            None,
        )
    };
    let wanted = config_checksum(template).map_or("", String::as_str);
    match mounted {
        Answered::Unknown(why) => return never(why),
        Answered::Known(file) if file_checksum(file) == wanted => {
            return (Patchability::Ready, None);
        }
        Answered::Known(_) => {}
    }
    let pending = Patchability::Pending("kubelet is mounting the new configuration".to_owned());
    let requested_at = pod
        .metadata
        .annotations
        .as_ref()
        .and_then(|it| it.get(names::CONFIG_REFRESH));
    let requested_at =
        requested_at.and_then(|it| it.strip_prefix(wanted)?.trim().parse::<Timestamp>().ok());
    // A much older request is from before a pause or a revert, which restored the old configuration.
    match requested_at.filter(|at| now.duration_since(*at).abs() <= REFRESH_TIMEOUT * 2) {
        Some(at) if now.duration_since(at).abs() > REFRESH_TIMEOUT => {
            never("kubelet has not mounted it in time")
        }
        Some(_) => (pending, None),
        None => {
            let annotations = json!({ names::CONFIG_REFRESH: format!("{wanted} {now}") });
            (
                pending,
                Some(json!({ "metadata": { "annotations": annotations } })),
            )
        }
    }
}
