//! Judges the Job of [`crate::render::image_check_job`], which pulls and runs images before they enter the
//! pod template. Evidence against an image refuses it. Only a check that could not be made lets the operator continue
//! without evidence.

use druid_upgrade::etcd::cluster::ImageCheck;
use druid_upgrade::etcd::version::Version;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, LocalObjectReference, Pod, PodSpec, PodTemplateSpec,
};

use super::in_place::{Fallback, Patchability, has_images, statuses};
use super::processes::NO_IMAGE;
use crate::jobs::{self, ObservedJob};

/// A quota or admission has rejected the pod of a Job that has none after this time.
const POD_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);
/// The time for pulling and running the images, and between two runs of a failed check.
const CHECK_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
/// An image is assumed to stay on a node for this long.
const VALIDITY: SignedDuration = SignedDuration::from_mins(5);
/// Go's `flag` package and clap exit with this code for an unknown flag, so etcd-wrapper does too.
pub(super) const USAGE_ERROR: i32 = 2;
/// Why a container waits before and during its pull. kubelet uses the second reason in every pod with an init container.
const BEING_CREATED: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// Admission can add other containers to the Job as well as to its pod.
const OWN_CONTAINERS: [&str; 2] = ["etcd", "backup-restore"];

/// The result of one Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The images ran, and etcd reported the expected version.
    Passed,
    /// The check passed, but with images or credentials that admission gives only to a new pod.
    Rewritten(Fallback),
    /// The images ran, but cannot report their version.
    Unverified(String),
    /// The Job did not run, for a reason that is unrelated to the images.
    NotRun(String),
    /// The Job is running.
    Running(String),
    /// The pull takes longer than it should.
    Stalled(String),
    /// The Job's pod is gone, and the result with it.
    Lost,
    /// An image has the wrong version, or cannot be pulled or run.
    Unusable(String),
}

impl Verdict {
    /// Judges a Job and its pod. etcd must report `version`.
    pub fn of(observed: &ObservedJob, version: Version, now: Timestamp) -> Self {
        let job = &observed.job;
        let pod = observed.pod.as_ref();
        if let Some(verdict) = pod.and_then(|it| judge_pod(job, it, version)) {
            return verdict;
        }
        let name = job.metadata.name.as_deref().unwrap_or_default();
        let (age, limit) = (age(job, now), CHECK_TIMEOUT.as_secs());
        let not_run = |symptom: &str| match &observed.blocker {
            Some(blocker) => Self::NotRun(format!("Job {name}: {blocker}")),
            None => Self::NotRun(format!("Job {name} {symptom}")),
        };
        match pod {
            None if jobs::has_had_pod(job) => Self::Lost,
            None if age > POD_TIMEOUT => not_run("has no pod; see its Events"),
            // kubelet terminates no pod during a pull. A member would hang in the same pull, and could not be reverted.
            Some(pod) if age >= CHECK_TIMEOUT && is_pulling(pod) => {
                let node = pod.spec.as_ref().and_then(|it| it.node_name.as_deref());
                Self::Stalled(format!(
                    "Job {name} has been pulling the new images for more than {limit} s; check image pulls on node {}",
                    node.unwrap_or_default()
                ))
            }
            Some(_) if age >= CHECK_TIMEOUT => {
                not_run(&format!("has not finished within {limit} s"))
            }
            Some(_) | None => Self::Running(format!("Job {name} pulls and runs the new images")),
        }
    }

    /// Returns whether the Job has to be deleted, so that the check runs again.
    pub fn needs_retry(&self, job: &Job, now: Timestamp) -> bool {
        matches!(self, Self::Lost | Self::Unusable(_)) && age(job, now) >= CHECK_TIMEOUT
    }

    /// Returns this verdict, given the previous one. Only a run of the images overrides evidence against them.
    #[must_use]
    pub fn after(self, previous: Option<&Self>) -> Self {
        let has_run = matches!(
            self,
            Self::Passed | Self::Rewritten(_) | Self::Unverified(_) | Self::Unusable(_)
        );
        match previous {
            Some(unusable @ Self::Unusable(_)) if !has_run => unusable.clone(),
            Some(_) | None => self,
        }
    }

    /// Returns whether a verdict of this age is too old to act on. Evidence against an image does not expire.
    pub fn is_expired(&self, age: SignedDuration) -> bool {
        age >= VALIDITY && !matches!(self, Self::Unusable(_))
    }

    /// Returns whether the images may enter the pod template.
    pub fn accepts(&self) -> bool {
        combine([Some(self)]) == ImageCheck::NoObjection
    }

    /// Returns whether a pod on this node can be restarted in place, which needs proof that the images run there.
    pub fn patchability(&self) -> Patchability {
        match self {
            Self::Passed => Patchability::Ready,
            Self::Rewritten(why) => Patchability::Never(why.clone()),
            Self::Unverified(why) | Self::NotRun(why) => {
                Patchability::Never(Fallback::ImageCheckFailed(why.clone()))
            }
            Self::Running(why) | Self::Stalled(why) | Self::Unusable(why) => {
                Patchability::Pending(why.clone())
            }
            Self::Lost => Patchability::Pending(STARTING.to_owned()),
        }
    }
}

const STARTING: &str = "the image check is starting";

/// Combines the verdicts of several nodes. `None` stands for a node that has not been checked.
pub fn combine<'a>(verdicts: impl IntoIterator<Item = Option<&'a Verdict>>) -> ImageCheck {
    let mut result = ImageCheck::NoObjection;
    for verdict in verdicts {
        match verdict.unwrap_or(&Verdict::Lost) {
            Verdict::Unusable(why) => return ImageCheck::Failed(why.clone()),
            Verdict::Running(what) | Verdict::Stalled(what) => {
                result = ImageCheck::Pending(what.clone());
            }
            Verdict::Lost => result = ImageCheck::Pending(STARTING.to_owned()),
            Verdict::Passed
            | Verdict::Rewritten(_)
            | Verdict::Unverified(_)
            | Verdict::NotRun(_) => {}
        }
    }
    result
}

pub(super) fn age(job: &Job, now: Timestamp) -> SignedDuration {
    let created = job.metadata.creation_timestamp.as_ref();
    now.duration_since(created.map_or(now, |it| it.0))
}

/// kubelet reports no pull. It is the only cause left if a container is not created, and no init container holds it back.
fn is_pulling(pod: &Pod) -> bool {
    let status = pod.status.iter();
    let mut init_containers = status.flat_map(|it| it.init_container_statuses.iter().flatten());
    statuses(pod).any(is_being_created)
        && init_containers.all(|init| is_being_created(init) || has_initialized(pod, init))
}

fn is_being_created(container: &ContainerStatus) -> bool {
    let waiting = container.state.as_ref().and_then(|it| it.waiting.as_ref());
    let reason = waiting.and_then(|it| it.reason.as_deref());
    reason.is_some_and(|reason| BEING_CREATED.contains(&reason))
}

/// Returns whether an init container lets kubelet continue: it has completed, or is a native sidecar that has started.
fn has_initialized(pod: &Pod, init: &ContainerStatus) -> bool {
    let mut specs = pod
        .spec
        .iter()
        .flat_map(|it| it.init_containers.iter().flatten());
    let is_sidecar =
        specs.any(|it| it.name == init.name && it.restart_policy.as_deref() == Some("Always"));
    if is_sidecar {
        return init.started == Some(true);
    }
    let ended = init.state.as_ref().and_then(|it| it.terminated.as_ref());
    ended.is_some_and(|ended| ended.exit_code == 0)
}

/// The Job lists the member's pull secrets, so the member lacks any other that the Job's pod has.
fn has_added_pull_secret(pod: &Pod, template: &PodTemplateSpec) -> bool {
    let listed = pull_secrets(template.spec.as_ref());
    pull_secrets(pod.spec.as_ref())
        .iter()
        .any(|secret| !listed.contains(secret))
}

fn pull_secrets(spec: Option<&PodSpec>) -> &[LocalObjectReference] {
    spec.and_then(|it| it.image_pull_secrets.as_deref())
        .unwrap_or_default()
}

/// Returns `None` while the pod has no result. Containers that a webhook has added do not count.
fn judge_pod(job: &Job, pod: &Pod, version: Version) -> Option<Verdict> {
    let template = &job.spec.as_ref()?.template;
    let ours = &template.spec.as_ref()?.containers;
    let verdicts: Vec<_> = ours
        .iter()
        .filter(|container| OWN_CONTAINERS.contains(&container.name.as_str()))
        .map(|ours| {
            let mut admitted = pod.spec.as_ref()?.containers.iter();
            let container = admitted.find(|it| it.name == ours.name)?;
            let status = statuses(pod).find(|it| it.name == ours.name)?;
            judge_container(container, status, version)
        })
        .collect();
    let finished = || verdicts.iter().flatten();
    if let Some(unusable) = finished().find(|it| matches!(it, Verdict::Unusable(_))) {
        return Some(unusable.clone());
    }
    if verdicts.contains(&None) {
        let status = pod.status.as_ref()?;
        let why = status
            .message
            .as_deref()
            .unwrap_or("the Job's pod has failed");
        return (status.phase.as_deref() == Some("Failed"))
            .then(|| Verdict::NotRun(why.to_owned()));
    }
    Some(match finished().find(|it| **it != Verdict::Passed) {
        Some(inconclusive) => inconclusive.clone(),
        None if !has_images(pod, template) => Verdict::Rewritten(Fallback::ImagesRewritten),
        None if has_added_pull_secret(pod, template) => {
            Verdict::Rewritten(Fallback::PullSecretAdded)
        }
        None => Verdict::Passed,
    })
}

fn judge_container(
    container: &Container,
    status: &ContainerStatus,
    version: Version,
) -> Option<Verdict> {
    let image = container.image.as_deref().unwrap_or_default();
    let state = status.state.as_ref()?;
    let Some(ended) = &state.terminated else {
        let waiting = state.waiting.as_ref()?;
        let message = waiting.message.as_deref().unwrap_or_default();
        return match waiting.reason.as_deref()? {
            reason if BEING_CREATED.contains(&reason) => None,
            // kubelet alternates between these reasons, and each change of the message would be a status write.
            reason if NO_IMAGE.contains(&reason) => Some(Verdict::Unusable(format!(
                "{image} cannot be pulled (ErrImagePull; see the Events of the image check pod)"
            ))),
            reason => Some(Verdict::Unusable(format!(
                "{image} cannot be started ({reason}: {message})"
            ))),
        };
    };
    let output = ended.message.as_deref().unwrap_or_default();
    let reported = Version::text_in_output(output).filter(|_| container.name == "etcd");
    let (output, code) = (output.lines().next().unwrap_or_default(), ended.exit_code);
    Some(match (code, ended.reason.as_deref(), reported) {
        (_, _, Some(found)) if found != version.to_string() => {
            Verdict::Unusable(format!("{image} contains etcd {found}"))
        }
        (0, _, Some(_)) => Verdict::Passed,
        (0, _, None) if container.name != "etcd" => Verdict::Passed,
        (0 | USAGE_ERROR, _, _) => {
            Verdict::Unverified(format!("{image} cannot report its version"))
        }
        (_, Some("OOMKilled"), _) => {
            Verdict::NotRun(format!("{image} exceeded the Job's memory limit"))
        }
        (_, Some("ContainerStatusUnknown"), _) => Verdict::Lost,
        _ => Verdict::Unusable(format!("{image} exited with code {code}: {output}")),
    })
}

#[cfg(test)]
mod tests;
