//! Converts a pod's status into the upgrade engine's [`Process`], and finds pods that can be replaced without a check of
//! the quorum.
//!
//! **A pod counts as stranded only if a container has never run, and as not started only if etcd has never run, or an
//! in-place restart is under way.** Replacing such a pod stops no member that the quorum can rely on.
//!
//! `Failing` only means that some container fails. [`protect_voters`](super::protect_voters) corrects it for a pod whose etcd
//! may still vote.
//!
//! # Why the invariant holds
//!
//! - Any trace of a run counts: the current state, the last state, or the restart count.
//! - [`Process::Running`] is the default. It claims nothing about health, which only the member's responses show.
//! - A terminating pod is always `Running`, because its etcd may serve until it exits, and its exit is no failure.
//!
//! # Races
//!
//! *The pod's images are patched in place.* Its status then describes the previous containers for a while. [`Patched`] tells
//! them apart: the member counts as not started until they are replaced, and their exits do not count.
//!
//! *kubelet restarts a crashing container.* The pod alternates between `Failing` and `Running`. The number of exits comes
//! from the restart count, so it survives that, and also a restart of the operator.

use druid_api::conditions::Truth;
pub use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;
use druid_util::sha256::Sha256;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodSpec};

use super::in_place::{Patched, statuses};
use super::pinned_images::is_same_name;
use crate::pods::condition_if;

/// The name of the etcd container.
pub(super) const ETCD: &str = "etcd";

/// The reasons for a waiting container that do not resolve by themselves.
const FATAL_REASONS: [&str; 6] = [
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

/// The subset of those reasons that concern the image.
pub(super) const NO_IMAGE: [&str; 3] = ["ErrImagePull", "ImagePullBackOff", "InvalidImageName"];

const CRASH_LOOP: &str = "CrashLoopBackOff";
const COMPLETED: &str = "Completed";

/// Returns a number that changes whenever the pod is recreated or patched.
pub fn incarnation(pod: &Pod) -> u64 {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let digest = Sha256::digest(uid.as_bytes());
    let first_bytes = digest.iter().take(8);
    let of_uid = first_bytes.fold(0, |number, byte| number << 8 | u64::from(*byte));

    of_uid ^ u64::from(Patched::of(pod).count)
}

/// Returns how often kubelet has restarted the etcd container.
pub fn etcd_restarts(pod: &Pod) -> Option<i32> {
    Some(etcd_status(pod)?.restart_count)
}

/// Returns the pod's IP address, once it has one.
pub fn endpoint(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.pod_ip.as_deref()
}

/// Classifies a pod. `max_exits` is the number of exits that counts as a failed start. A fatal error, such as a failed
/// image pull, counts as that many exits.
pub fn process(pod: Option<&Pod>, member_template: MemberTemplate, max_exits: u32) -> Process {
    let Some(pod) = pod else {
        return Process::Absent;
    };
    let incarnation = incarnation(pod);

    if !is_terminating(pod) {
        if let Some(failure) = container_failure(pod, max_exits) {
            return Process::Failing {
                incarnation,
                member_template,
                exits: failure.exits,
                last_words: failure.description,
            };
        }
        if let Some(why) = start_blocker(pod) {
            return Process::NotStarted {
                incarnation,
                member_template,
                why,
            };
        }
    }

    Process::Running {
        incarnation,
        member_template,
    }
}

/// A container that has exited, or cannot be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerFailure {
    pub container: String,
    pub exits: u32,
    /// As kubectl shows them, including those before an in-place restart.
    pub restarts: i32,
    /// Starts with the name of the container.
    pub description: String,
}

/// Returns the failure that explains most. An error that does not resolve by itself counts as `max_exits`.
pub fn container_failure(pod: &Pod, max_exits: u32) -> Option<ContainerFailure> {
    // etcd comes first, because its error is the most useful one.
    let mut containers: Vec<_> = all_statuses(pod).collect();
    containers.sort_by_key(|container| container.name != ETCD);

    let patched = Patched::of(pod);
    containers
        .into_iter()
        .find_map(|container| failure(container, &patched, max_exits))
}

fn failure(
    container: &ContainerStatus,
    patched: &Patched,
    max_exits: u32,
) -> Option<ContainerFailure> {
    let failed = |exits, cause: &str| ContainerFailure {
        container: container.name.clone(),
        exits,
        restarts: container.restart_count,
        description: format!("{}: {cause}", container.name),
    };

    if let Some(waiting) = waiting(container)
        && FATAL_REASONS.contains(&waiting.reason)
    {
        let cause = format!("{}: {}", waiting.reason, waiting.message);
        return Some(failed(max_exits, &cause));
    }

    // An exit of the container from before the patch is no evidence about the new image.
    if patched.is_old(container) {
        return None;
    }
    let restarts = patched.restarts(container);

    if let Some(waiting) = waiting(container) {
        if waiting.reason != CRASH_LOOP {
            return None;
        }
        // The container has exited at least once, although kubelet may not have restarted it yet.
        let cause = crash_loop_cause(container, waiting);
        return Some(failed(restarts.max(1), &cause));
    }

    // A completed init container is not a failure. The restart count does not include this exit yet.
    let exit = container.state.as_ref()?.terminated.as_ref()?;
    let has_failed = exit.reason.as_deref() != Some(COMPLETED);
    has_failed.then(|| failed(restarts + 1, &describe_exit(exit)))
}

/// The container's own last message says more than kubelet's message about the backoff.
fn crash_loop_cause(container: &ContainerStatus, waiting: Waiting<'_>) -> String {
    match last_exit(container) {
        Some(exit) => describe_exit(exit),
        None if waiting.message.is_empty() => waiting.reason.to_owned(),
        None => waiting.message.to_owned(),
    }
}

fn describe_exit(exit: &ContainerStateTerminated) -> String {
    let message = exit.message.as_deref().unwrap_or_default().trim();
    if !message.is_empty() {
        return message.to_owned();
    }

    let reason = exit.reason.as_deref().unwrap_or("terminated");
    format!("{reason}, exit code {}", exit.exit_code)
}

/// Returns why etcd has not started with its current image, or `None` if it has.
fn start_blocker(pod: &Pod) -> Option<String> {
    if Patched::of(pod).is_pending(pod) {
        return Some("kubelet is restarting its containers with their new images".to_owned());
    }
    if etcd_status(pod).is_some_and(has_started) {
        return None;
    }

    Some(match scheduling_failure(pod) {
        Some(why) => format!("its pod cannot be scheduled: {why}"),
        None => "its node is preparing volumes and images".to_owned(),
    })
}

fn scheduling_failure(pod: &Pod) -> Option<&str> {
    let unscheduled = condition_if(pod, "PodScheduled", Truth::False)?;
    unscheduled.message.as_deref()
}

/// Returns whether a pod cannot pull the image of a container that has never run. Replacing such a pod is safe, because
/// its member has not started: etcd waits for the sidecar, and both wait for the init containers.
pub fn stranded(pod: &Pod) -> bool {
    let has_never_had_image =
        |container: &ContainerStatus| lacks_image(container) && !was_restarted(container);
    !is_terminating(pod) && all_statuses(pod).any(has_never_had_image)
}

/// Returns the template of a pod whose etcd image was changed manually: the pod runs another version than `created`, or
/// cannot pull its image. An image that admission set at creation is not a manual change, because a new pod would get
/// it too. `set` is `None` if the pod has an older revision. `reported` is the version that the member reports.
pub fn manually_changed_template(
    pod: &Pod,
    set: Option<&StatefulSet>,
    created: Version,
    reported: Option<Version>,
) -> Option<MemberTemplate> {
    // An older revision's image is unknown, so only the reported version can show a change.
    let has_current_revision = set.is_some();
    if has_current_revision && !may_have_been_edited(pod) {
        return None;
    }

    // During an in-place restart, the previous etcd still responds.
    let is_restarting = Patched::of(pod).is_pending(pod);
    let reported = if is_restarting { None } else { reported };

    // Another image name alone proves nothing, because a webhook can redirect all images to a mirror.
    let runs_other_version = reported.is_some_and(|reported| reported != created);
    let cannot_pull = has_current_revision && etcd_status(pod).is_some_and(lacks_image);
    if !runs_other_version && !cannot_pull {
        return None;
    }

    let template = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    let has_other_image = pod.spec.as_ref().and_then(etcd_image) != template.and_then(etcd_image);
    has_other_image.then(|| MemberTemplate {
        version: reported.unwrap_or(created),
        template: TemplateHash::manually_changed(),
    })
}

/// Returns whether the pod's etcd container was started from `image`. After an edit of the pod, the previous container
/// responds until kubelet stops it. The status alone is not enough, because it can show another tag of the same image.
pub(super) fn runs_etcd_image(pod: &Pod, image: &str) -> bool {
    let specified = pod.spec.as_ref().and_then(etcd_image);
    let is_specified = specified.is_some_and(|it| is_same_name(it, image));
    let is_in_status = etcd_status(pod).is_some_and(|it| is_same_name(&it.image, image));

    is_specified && (is_in_status || !may_have_been_edited(pod))
}

/// Returns whether the etcd container may have had another image before. Pods have a generation from Kubernetes 1.33
/// on. Before that, only the restart that an edit causes is visible.
fn may_have_been_edited(pod: &Pod) -> bool {
    match pod.metadata.generation {
        Some(1) => false,
        Some(2..) => true,
        Some(..=0) | None => etcd_status(pod).is_some_and(was_restarted),
    }
}

fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

fn etcd_image(spec: &PodSpec) -> Option<&str> {
    let mut containers = spec.containers.iter();
    let etcd = containers.find(|container| container.name == ETCD)?;
    etcd.image.as_deref()
}

fn etcd_status(pod: &Pod) -> Option<&ContainerStatus> {
    statuses(pod).find(|container| container.name == ETCD)
}

/// Returns the statuses of the containers, and then those of the init containers.
fn all_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.as_ref();
    let init_containers = status.and_then(|status| status.init_container_statuses.as_ref());
    statuses(pod).chain(init_containers.into_iter().flatten())
}

/// Why kubelet has not started a container.
#[derive(Clone, Copy)]
struct Waiting<'a> {
    reason: &'a str,
    message: &'a str,
}

fn waiting(container: &ContainerStatus) -> Option<Waiting<'_>> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    Some(Waiting {
        reason: waiting.reason.as_deref().unwrap_or_default(),
        message: waiting.message.as_deref().unwrap_or_default(),
    })
}

fn lacks_image(container: &ContainerStatus) -> bool {
    waiting(container).is_some_and(|waiting| NO_IMAGE.contains(&waiting.reason))
}

fn last_exit(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.last_state.as_ref()?.terminated.as_ref()
}

fn was_restarted(container: &ContainerStatus) -> bool {
    container.restart_count > 0 || last_exit(container).is_some()
}

fn has_started(container: &ContainerStatus) -> bool {
    let mut states = container.state.iter().chain(&container.last_state);
    container.restart_count > 0
        || states.any(|state| state.running.is_some() || state.terminated.is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::ready;

    fn pod(status: &Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": { "name": "e-0", "uid": "u1" }, "status": status,
        }))
        .unwrap()
    }

    fn of(containers: &Value) -> Process {
        let pod = pod(&json!({ "containerStatuses": containers }));
        process(Some(&pod), MemberTemplate::plain(Version::new(3, 4, 34)), 2)
    }

    fn container(name: &str, restarts: i32, state: &Value) -> Value {
        json!({
            "name": name, "restartCount": restarts, "state": state, "image": "i", "imageID": "",
            "ready": false, "lastState": {
                "terminated": { "exitCode": 2, "reason": "Error", "message": "panic: no\n" }
            },
        })
    }

    fn failing(process: &Process) -> Option<(u32, &str)> {
        match process {
            Process::Failing {
                exits, last_words, ..
            } => Some((*exits, last_words)),
            Process::Absent | Process::NotStarted { .. } | Process::Running { .. } => None,
        }
    }

    #[test]
    fn only_a_failed_pull_before_the_first_start_strands_a_pod() {
        let waits = |reason: &str| json!({ "waiting": { "reason": reason } });
        let never = |state: &Value| {
            let mut container = container("backup-restore", 0, state);
            container["lastState"] = json!({});
            container
        };
        let is = |containers: &str, container: Value| {
            stranded(&pod(&json!({ containers: [container] })))
        };
        for reason in NO_IMAGE {
            assert!(is("containerStatuses", never(&waits(reason))), "{reason}");
            assert!(
                is("initContainerStatuses", never(&waits(reason))),
                "{reason}"
            );
        }
        assert!(!is("containerStatuses", never(&waits("ContainerCreating"))));
        assert!(!is("containerStatuses", never(&waits("CrashLoopBackOff"))));
        assert!(!is("containerStatuses", never(&json!({ "running": {} }))));
        let image = waits("ImagePullBackOff");
        assert!(!is("containerStatuses", container("etcd", 0, &image)));
        let mut restarted = never(&image);
        restarted["restartCount"] = json!(1);
        assert!(!is("containerStatuses", restarted));
        let mut leaves = pod(&json!({ "containerStatuses": [never(&image)] }));
        assert!(stranded(&leaves));
        leaves.metadata.deletion_timestamp =
            Some(serde_json::from_value(json!("2026-11-24T10:20:00Z")).unwrap());
        assert!(!stranded(&leaves));
        assert!(!stranded(&Pod::default()));
    }

    #[test]
    fn a_manual_image_change_is_detected_by_its_effect() {
        let (old, new) = (Version::new(3, 4, 34), Version::new(3, 5, 27));
        let spec = |image: &str| json!({ "containers": [{ "name": "etcd", "image": image }] });
        let set: StatefulSet = serde_json::from_value(json!({ "spec": {
            "selector": {}, "serviceName": "s", "template": { "spec": spec("ours:1") },
        } }))
        .unwrap();
        let of = |image: &str, reason: &str, reported| {
            let state = json!({ "waiting": { "reason": reason } });
            let mut pod = pod(&json!({ "containerStatuses": [container("etcd", 0, &state)] }));
            pod.spec = serde_json::from_value(spec(image)).unwrap();
            let of_old = manually_changed_template(&pod, None, old, reported).map(|it| it.version);
            assert_eq!(of_old, reported.filter(|it| *it != old));
            let changed = manually_changed_template(&pod, Some(&set), old, reported);
            pod.metadata.generation = Some(1);
            let as_admitted = manually_changed_template(&pod, Some(&set), old, reported);
            assert_eq!(as_admitted, None, "admission has set the image");
            changed.map(|it| it.version)
        };
        assert_eq!(of("theirs:2", "", Some(new)), Some(new));
        assert_eq!(of("theirs:2", "ErrImagePull", None), Some(old));
        // A webhook rewrites all images to use a mirror.
        assert_eq!(of("mirror/ours:1", "", Some(old)), None);
        assert_eq!(of("mirror/ours:1", "", None), None);
        // The image vector declares the wrong version.
        assert_eq!(of("ours:1", "", Some(new)), None);
    }

    #[test]
    fn running_container_is_not_failed_regardless_of_restarts() {
        let running = json!({ "running": {} });
        let process = of(&json!([container("etcd", 4, &running)]));
        assert_eq!(failing(&process), None);
        let creating = json!({ "waiting": { "reason": "ContainerCreating" } });
        assert_eq!(
            failing(&of(&json!([container("etcd", 0, &creating)]))),
            None
        );
    }

    #[test]
    fn a_pending_pod_reports_its_blocker() {
        let why = |status: &Value| {
            let pod = pod(status);
            match process(Some(&pod), MemberTemplate::plain(Version::new(3, 4, 34)), 2) {
                Process::NotStarted { why, .. } => Some(why),
                Process::Absent | Process::Running { .. } | Process::Failing { .. } => None,
            }
        };
        let never = |state: &Value| {
            let mut etcd = container("etcd", 0, state);
            etcd["lastState"] = json!({});
            json!({ "containerStatuses": [etcd] })
        };
        let node = "its node is preparing volumes and images".to_owned();
        let creating = json!({ "waiting": { "reason": "ContainerCreating" } });
        assert_eq!(why(&never(&creating)), Some(node.clone()));
        assert_eq!(why(&json!({})), Some(node));
        let full = json!({ "conditions": [{
            "type": "PodScheduled", "status": "False", "message": "0/1 nodes are available",
        }] });
        let message = "its pod cannot be scheduled: 0/1 nodes are available".to_owned();
        assert_eq!(why(&full), Some(message));
        assert_eq!(why(&never(&json!({ "running": {} }))), None);
        // The container has run before.
        let again = json!({ "containerStatuses": [container("etcd", 0, &creating)] });
        assert_eq!(why(&again), None);
    }

    #[test]
    fn a_crash_loop_reports_its_exits_and_message() {
        let loops = json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "back-off" } });
        let process = of(&json!([container("etcd", 1, &loops)]));
        assert_eq!(failing(&process), Some((1, "etcd: panic: no")));
        let termination = json!({ "terminated": { "exitCode": 1, "reason": "Error" } });
        let process = of(&json!([container("etcd", 1, &termination)]));
        assert_eq!(failing(&process), Some((2, "etcd: Error, exit code 1")));
        let done = json!({ "terminated": { "exitCode": 0, "reason": "Completed" } });
        assert_eq!(failing(&of(&json!([container("init", 0, &done)]))), None);
    }

    #[test]
    fn a_failed_pull_is_an_immediate_failure() {
        let pull = json!({ "waiting": { "reason": "ErrImagePull", "message": "not found" } });
        let running = json!({ "running": {} });
        let both = json!([
            container("backup-restore", 0, &running),
            container("etcd", 0, &pull)
        ]);
        let words = "etcd: ErrImagePull: not found";
        assert_eq!(failing(&of(&both)), Some((2, words)));
    }

    #[test]
    fn a_terminating_pod_is_neither_failing_nor_ready() {
        let loops = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
        let mut pod = pod(&json!({
            "containerStatuses": [container("etcd", 3, &loops)],
            "conditions": [{ "type": "Ready", "status": "True" }],
        }));
        assert!(ready(&pod));
        pod.metadata.deletion_timestamp =
            Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        let process = process(Some(&pod), MemberTemplate::plain(Version::new(3, 4, 34)), 2);
        assert_eq!((failing(&process), ready(&pod)), (None, false));
    }

    #[test]
    fn new_pod_is_a_new_incarnation() {
        let mut other = pod(&json!({}));
        let first = incarnation(&other);
        assert_eq!(first, incarnation(&pod(&json!({}))));
        other.metadata.uid = Some("u2".to_owned());
        assert_ne!(first, incarnation(&other));
    }
}
