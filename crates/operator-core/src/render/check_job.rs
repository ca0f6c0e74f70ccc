//! What the short Jobs of the image check and the volume check have in common.

use druid_api::names;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Container, PodSpec, PodTemplateSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::job_pod::job_pod;
use super::meta;
use super::spec::{Identity, Pods};

/// Ends an abandoned Job after this many seconds. That deletes its pod, so the operator reads the result much earlier.
const DEADLINE: i64 = 300;
/// While the finished pod exists, kubelet does not garbage collect its images.
const TTL_SECONDS: i32 = 300;

pub(super) fn check_pod(
    component: &str,
    members: &PodTemplateSpec,
    own: PodSpec,
) -> PodTemplateSpec {
    // Policies often require the standard labels. Their values differ from the Etcd's, because a check can run during a
    // takeover, while the disruption budget of etcd-druid still selects all pods of the Etcd.
    let mut labels = meta::labels(component, component, component);
    labels.insert(names::MANAGED_BY.to_owned(), "druid".to_owned());

    let own = PodSpec {
        automount_service_account_token: Some(false),
        restart_policy: Some("Never".to_owned()),
        ..own
    };
    job_pod(members, labels, own)
}

pub(super) fn check_job(
    identity: &Identity,
    name: String,
    component: &str,
    pod: PodTemplateSpec,
) -> Job {
    Job {
        metadata: ObjectMeta {
            labels: Some([(names::COMPONENT.to_owned(), component.to_owned())].into()),
            ..meta::of_etcd(identity, name, component)
        },
        spec: Some(JobSpec {
            active_deadline_seconds: Some(DEADLINE),
            backoff_limit: Some(0),
            ttl_seconds_after_finished: Some(TTL_SECONDS),
            template: pod,
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

/// Returns the Job that stands in for a check whose pod is denied. The operator may not read a `LimitRange`, but the
/// members' resources satisfy it. They are only the second choice, because they may not fit on a member's node twice.
pub fn with_member_resources(check: &Job, pods: &Pods) -> Job {
    let mut job = check.clone();
    job.metadata.name.get_or_insert_default().push_str("-b");

    let pod = job
        .spec
        .as_mut()
        .and_then(|spec| spec.template.spec.as_mut());
    for container in pod.into_iter().flat_map(|pod| &mut pod.containers) {
        let resources = if container.name == "etcd" {
            &pods.etcd_resources
        } else {
            &pods.backup_resources
        };
        container.resources = Some(resources.clone());
    }
    job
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
