//! Converts a pod's status into the upgrade engine's [`Process`].

pub use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;
use druid_util::sha256::Sha256;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus, Pod, PodSpec};

use super::in_place::{Patched, statuses};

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

/// Returns a number that changes whenever the pod is recreated or patched.
pub fn incarnation(pod: &Pod) -> u64 {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let digest = Sha256::digest(uid.as_bytes());
    let first = digest.iter().take(8);
    first.fold(0, |number, byte| number << 8 | u64::from(*byte)) ^ u64::from(Patched::of(pod).count)
}

/// Returns how often kubelet has restarted the etcd container.
pub fn etcd_restarts(pod: &Pod) -> Option<i32> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    Some(containers.iter().find(|it| it.name == ETCD)?.restart_count)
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
    match container_failure(pod, max_exits) {
        Some(failure) if pod.metadata.deletion_timestamp.is_none() => Process::Failing {
            incarnation,
            member_template,
            exits: failure.exits,
            last_words: failure.description,
        },
        Some(_) | None => match start_blocker(pod) {
            Some(why) => Process::NotStarted {
                incarnation,
                member_template,
                why,
            },
            None => Process::Running {
                incarnation,
                member_template,
            },
        },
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
    let status = pod.status.as_ref()?;
    let all = [&status.container_statuses, &status.init_container_statuses];

    // Check etcd first, because its error is the most useful one.
    let mut containers: Vec<_> = all.into_iter().flatten().flatten().collect();
    containers.sort_by_key(|container| container.name != ETCD);

    let patched = Patched::of(pod);
    containers.into_iter().find_map(|container| {
        let (exits, description) = failed(container, &patched, max_exits)?;
        Some(ContainerFailure {
            container: container.name.clone(),
            exits,
            restarts: container.restart_count,
            description,
        })
    })
}

/// Returns why etcd has not started with its current image. Returns `None` if it has, or if the pod is terminating.
fn start_blocker(pod: &Pod) -> Option<String> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    if Patched::of(pod).is_pending(pod) {
        return Some("kubelet is restarting its containers with their new images".to_owned());
    }
    let status = pod.status.as_ref();
    let containers = status.and_then(|it| it.container_statuses.as_ref());
    let etcd = containers.into_iter().flatten().find(|it| it.name == ETCD);
    let state = etcd.and_then(|it| it.state.as_ref());
    let began = |it: &ContainerState| it.running.is_some() || it.terminated.is_some();
    let ran =
        etcd.is_some_and(|it| it.restart_count > 0 || it.last_state.as_ref().is_some_and(began));
    if ran || state.is_some_and(began) {
        return None;
    }
    let conditions = status.and_then(|it| it.conditions.as_ref());
    let unscheduled = conditions
        .into_iter()
        .flatten()
        .find(|it| it.type_ == "PodScheduled" && it.status == "False");
    Some(match unscheduled.and_then(|it| it.message.clone()) {
        Some(why) => format!("its pod cannot be scheduled: {why}"),
        None => "its node is preparing volumes and images".to_owned(),
    })
}

/// Returns whether a pod cannot pull the image of a container that has never run. Replacing such a pod is safe, because
/// its member has not started: etcd waits for the sidecar, and both wait for the init containers.
pub fn stranded(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let all = [
        status.and_then(|it| it.container_statuses.as_ref()),
        status.and_then(|it| it.init_container_statuses.as_ref()),
    ];
    let waits = |container: &ContainerStatus| {
        let waiting = container.state.as_ref().and_then(|it| it.waiting.as_ref());
        let reason = waiting.and_then(|it| it.reason.as_deref());
        reason.is_some_and(|it| NO_IMAGE.contains(&it)) && !was_restarted(container)
    };
    pod.metadata.deletion_timestamp.is_none() && all.into_iter().flatten().flatten().any(waits)
}

fn was_restarted(container: &ContainerStatus) -> bool {
    let before = container.last_state.as_ref();
    container.restart_count > 0 || before.is_some_and(|it| it.terminated.is_some())
}

/// Returns whether the etcd container may have had another image before. Pods have a generation from Kubernetes 1.33
/// on.
fn may_have_been_edited(pod: &Pod) -> bool {
    match pod.metadata.generation {
        Some(generation) if generation > 0 => generation > 1,
        Some(_) | None => statuses(pod).any(|it| it.name == ETCD && was_restarted(it)),
    }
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
    if set.is_some() && !may_have_been_edited(pod) {
        return None;
    }
    let reported = reported.filter(|_| !Patched::of(pod).is_pending(pod));
    let another = reported.is_some_and(|it| it != created);
    let etcd = |spec: Option<&PodSpec>| {
        let container = spec?.containers.iter().find(|it| it.name == ETCD)?;
        container.image.clone()
    };
    let template = set.and_then(|it| it.spec.as_ref()?.template.spec.as_ref());
    let status = pod.status.as_ref();
    let containers = status.and_then(|it| it.container_statuses.as_ref());
    let no_image = |it: &ContainerStatus| {
        let waiting = it.state.as_ref().and_then(|it| it.waiting.as_ref());
        let reason = waiting.and_then(|it| it.reason.as_deref());
        it.name == ETCD && reason.is_some_and(|it| NO_IMAGE.contains(&it))
    };
    let missing = || set.is_some() && containers.into_iter().flatten().any(no_image);
    let changed = (another || missing()) && etcd(pod.spec.as_ref()) != etcd(template);
    changed.then(|| MemberTemplate {
        version: reported.unwrap_or(created),
        template: TemplateHash::manually_changed(),
    })
}

fn failed(container: &ContainerStatus, patched: &Patched, max_exits: u32) -> Option<(u32, String)> {
    let state = container.state.as_ref()?;
    let restarts = patched.restarts(container);
    // An exit of the container from before the patch is no evidence about the new image.
    let counts = !patched.is_old(container);
    let name = &container.name;
    if let Some(waiting) = &state.waiting {
        let reason = waiting.reason.as_deref().unwrap_or_default();
        let message = waiting.message.as_deref().unwrap_or_default();
        if FATAL_REASONS.contains(&reason) {
            return Some((max_exits, format!("{name}: {reason}: {message}")));
        }
        if reason == CRASH_LOOP && counts {
            let last = container.last_state.as_ref().and_then(termination);
            let of_kubelet = if message.is_empty() { reason } else { message };
            let last = last.map_or_else(|| of_kubelet.to_owned(), |(_, words)| words);
            return Some((restarts.max(1), format!("{name}: {last}")));
        }
        return None;
    }
    let (failed, words) = termination(state)?;
    // A completed init container is not a failure.
    (failed && counts).then(|| (restarts + 1, format!("{name}: {words}")))
}

/// Returns whether a terminated container failed, and its termination message.
fn termination(state: &ContainerState) -> Option<(bool, String)> {
    let termination = state.terminated.as_ref()?;
    let reason = termination.reason.as_deref().unwrap_or("terminated");
    let words = match termination.message.as_deref().map(str::trim) {
        Some(message) if !message.is_empty() => message.to_owned(),
        Some(_) | None => format!("{reason}, exit code {}", termination.exit_code),
    };
    Some((reason != "Completed", words))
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
