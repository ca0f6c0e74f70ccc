//! The Job that pulls and runs the images of a pod template before any member gets them.

use druid_api::names;
use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, PodTemplateSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::meta;
use super::spec::Identity;

/// The component label of the Job and its pod.
pub const IMAGE_CHECK: &str = "etcd-image-check";
/// Ends an abandoned Job after this many seconds. That deletes its pod, so the operator reads the result much earlier.
const DEADLINE: i64 = 300;
/// While the finished pod exists, kubelet does not garbage collect its images.
const TTL_SECONDS: i32 = 300;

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
    let mut pull_secrets = member.image_pull_secrets;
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
    let pod = PodSpec {
        containers,
        image_pull_secrets: pull_secrets,
        node_name: member.node_name,
        node_selector: member.node_selector,
        security_context: member.security_context,
        service_account_name: member.service_account_name,
        tolerations: member.tolerations,
        ..PodSpec::default()
    };
    check_job(identity, name, IMAGE_CHECK, pod)
}

/// Renders a short Job. `pod` must not have the members' priority, because kubelet would evict other pods for it.
pub(super) fn check_job(identity: &Identity, name: String, component: &str, pod: PodSpec) -> Job {
    // With the Etcd's labels, its Services and disruption budget would select the pod as a member.
    let labels = Some([(names::COMPONENT.to_owned(), component.to_owned())].into());
    Job {
        metadata: ObjectMeta {
            labels: labels.clone(),
            ..meta::of_etcd(identity, name, component)
        },
        spec: Some(JobSpec {
            active_deadline_seconds: Some(DEADLINE),
            backoff_limit: Some(0),
            ttl_seconds_after_finished: Some(TTL_SECONDS),
            template: PodTemplateSpec {
                metadata: Some(ObjectMeta {
                    labels,
                    ..ObjectMeta::default()
                }),
                spec: Some(PodSpec {
                    automount_service_account_token: Some(false),
                    restart_policy: Some("Never".to_owned()),
                    ..pod
                }),
            },
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

pub(super) fn container(of: &Container) -> Container {
    let args: &[&str] = if of.name == "etcd" {
        &["start-etcd", "--write-version=/dev/termination-log"]
    } else {
        &["--version"]
    };
    // A resource quota rejects pods without requests and limits.
    let resources = |cpu: &str, memory: &str| {
        Some(
            [("cpu", cpu), ("memory", memory)]
                .map(|(name, it)| (name.to_owned(), Quantity(it.to_owned())))
                .into(),
        )
    };
    Container {
        args: Some(args.iter().map(|&it| it.to_owned()).collect()),
        image: of.image.clone(),
        image_pull_policy: of.image_pull_policy.clone(),
        name: of.name.clone(),
        resources: Some(ResourceRequirements {
            requests: resources("10m", "32Mi"),
            limits: resources("1", "128Mi"),
            ..ResourceRequirements::default()
        }),
        security_context: of.security_context.clone(),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}
