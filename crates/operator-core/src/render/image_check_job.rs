//! The Job that pulls and runs the images of a pod template before any member gets them.

use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use serde_json::json;

use super::check_job::{check_job, check_pod, container};
use super::spec::Identity;

/// The component label of the Job and its pod.
pub const IMAGE_CHECK: &str = "etcd-image-check";

/// Renders the Job for the node of `member`, or for any node if there is no member. Members on one node share a Job
/// within an attempt.
pub fn image_check_job(
    identity: &Identity,
    attempt: u32,
    member: Option<&Pod>,
    template: &PodTemplateSpec,
) -> Job {
    let desired = template.spec.clone().unwrap_or_default();
    let member = member
        .and_then(|it| it.spec.as_ref())
        .unwrap_or(&desired)
        .clone();
    // Admission may have added pull secrets to the member, and the template may have gained some since.
    let mut pull_secrets = member.image_pull_secrets.clone();
    for secret in desired.image_pull_secrets.into_iter().flatten() {
        let all = pull_secrets.get_or_insert_default();
        if !all.contains(&secret) {
            all.push(secret);
        }
    }
    let mut containers: Vec<_> = template
        .spec
        .iter()
        .flat_map(|it| &it.containers)
        .map(container)
        .collect();
    containers.dedup_by(|one, other| one.image == other.image);
    let images: Vec<_> = containers.iter().map(|it| &it.image).collect();
    let inputs = json!([
        identity.uid,
        attempt,
        member.node_name,
        images,
        pull_secrets
    ]);
    let digest = Sha256::digest(inputs.to_string());
    // The name is used as a label value, which is limited to 63 characters.
    let name = format!("{:.45}-images-{}", identity.name, hex(&digest[..5]));

    let own = PodSpec {
        containers,
        node_name: member.node_name.clone(),
        ..PodSpec::default()
    };
    // The member's own placement suits its node, whereas the template's may be meant for other nodes.
    let settings = PodTemplateSpec {
        metadata: template.metadata.clone(),
        spec: Some(PodSpec {
            image_pull_secrets: pull_secrets,
            ..member
        }),
    };
    check_job(
        identity,
        name,
        IMAGE_CHECK,
        check_pod(IMAGE_CHECK, &settings, own),
    )
}
