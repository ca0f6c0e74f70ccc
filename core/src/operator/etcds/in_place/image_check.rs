//! Whether a node can run the images of a release, by what the Job of [`crate::operator::render::image_check_job`]
//! has come to there.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::fallback::{Fallback, Patchability};
use super::patch::{has_images, statuses};
use crate::etcd::version::Version;

/// A Job without a pod after this time is refused one, by a quota or by admission.
const ADMITTED: SignedDuration = SignedDuration::from_secs(15);

/// Judges the Job and its pod. `version`: what etcd has to say of itself.
pub fn judge(job: &Job, pod: Option<&Pod>, version: Version, now: Timestamp) -> Patchability {
    let failed = |why| Patchability::Never(Fallback::ImageCheckFailed(why));
    let name = job.metadata.name.as_deref().unwrap_or_default();
    let spec = job.spec.clone().unwrap_or_default();
    if let Some(pod) = pod {
        if !has_images(pod, &spec.template) {
            return Patchability::Never(Fallback::ImagesRewritten);
        }
        let containers = spec.template.spec.iter().flat_map(|it| &it.containers);
        let ran = containers.map(|it| {
            statuses(pod)
                .find(|of| of.name == it.name)
                .map_or(Ok(false), |it| has_run(it, version))
        });
        match ran.collect::<Result<Vec<_>, _>>() {
            Err(why) => return failed(why),
            Ok(ran) if !ran.contains(&false) => return Patchability::Ready,
            Ok(_) => {}
        }
        if let Some(status) = pod
            .status
            .as_ref()
            .filter(|it| it.phase.as_deref() == Some("Failed"))
        {
            return failed(
                status
                    .message
                    .clone()
                    .unwrap_or_else(|| format!("the pod of Job {name} has failed")),
            );
        }
    }
    let created = job
        .metadata
        .creation_timestamp
        .as_ref()
        .map_or(now, |it| it.0);
    let (age, limit) = (
        now.duration_since(created),
        spec.active_deadline_seconds.unwrap_or_default(),
    );
    if age.as_secs() >= limit && pod.is_some_and(is_being_created) {
        // kubelet ends no pod in the middle of a pull. A member's new pod would hang in the same one, and could not
        // be put back until that is over.
        let node = pod.and_then(|it| it.spec.as_ref()?.node_name.as_deref());
        Patchability::Pending(format!(
            "Job {name} has been pulling the new images for more than {limit} s; see why node {} does not get them",
            node.unwrap_or_default()
        ))
    } else if age.as_secs() >= limit {
        failed(format!(
            "Job {name} has not pulled and run them within {limit} s"
        ))
    } else if pod.is_none() && age > ADMITTED {
        failed(format!("Job {name} gets no pod; its Events say why"))
    } else {
        Patchability::Pending(format!("Job {name} pulls and runs the new images"))
    }
}

fn is_being_created(pod: &Pod) -> bool {
    let mut waiting = statuses(pod).filter_map(|it| it.state.as_ref()?.waiting.as_ref());
    waiting.any(|it| it.reason.as_deref() == Some("ContainerCreating"))
}

/// An error if it never will.
fn has_run(container: &ContainerStatus, version: Version) -> Result<bool, String> {
    let state = container.state.clone().unwrap_or_default();
    let Some(ended) = state.terminated else {
        let waiting = state.waiting.unwrap_or_default();
        return match waiting.reason.as_deref() {
            None | Some("ContainerCreating" | "PodInitializing") => Ok(false),
            Some(reason) => Err(format!("{reason}: {}", waiting.message.unwrap_or_default())),
        };
    };
    let message = ended
        .message
        .as_deref()
        .and_then(|it| it.lines().next())
        .unwrap_or_default();
    if ended.exit_code != 0 {
        Err(format!(
            "{} ended with {}: {message}",
            container.name, ended.exit_code
        ))
    } else if container.name == "etcd" && message != format!("etcd Version: {version}") {
        Err(format!(
            "etcd {version} was expected, and it says {message:?}"
        ))
    } else {
        Ok(true)
    }
}
