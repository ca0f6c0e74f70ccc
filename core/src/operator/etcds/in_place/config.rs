//! Whether a running pod has the configuration of the new release. kubelet brings a mounted ConfigMap up to date once
//! a minute, or when the pod changes.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use serde_json::{Value, json};

use super::fallback::{Fallback, Patchability};
use super::patch::config_checksum;
use crate::api::names;
use crate::etcd::cluster::Answered;
use crate::operator::render::file_checksum;

/// From the change of the pod until the file is there.
const REFRESH: SignedDuration = SignedDuration::from_secs(15);

/// Judges the file that the pod's sidecar shows. The patch, if there is one, makes kubelet look at the pod.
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
    let pending = Patchability::Pending("kubelet mounts the new configuration".to_owned());
    let asked = pod
        .metadata
        .annotations
        .as_ref()
        .and_then(|it| it.get(names::CONFIG_REFRESH));
    let asked = asked.and_then(|it| it.strip_prefix(wanted)?.trim().parse::<Timestamp>().ok());
    // A much older request is from before a pause or a revert, which restored the old configuration.
    match asked.filter(|at| now.duration_since(*at).abs() <= REFRESH * 2) {
        Some(at) if now.duration_since(at).abs() > REFRESH => {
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
