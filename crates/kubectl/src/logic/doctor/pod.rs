//! A short description of a pod's state.

use druid_api::conditions::Truth;
use druid_operator_core::pods::{condition_if, is_true};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PodState {
    Ready,
    Other(String),
}

impl PodState {
    pub(super) fn describe(&self) -> &str {
        match self {
            Self::Ready => "ready",
            Self::Other(words) => words,
        }
    }
}

pub(super) fn state(pod: &Pod) -> PodState {
    let nothing = PodStatus::default();
    let status = pod.status.as_ref().unwrap_or(&nothing);
    if pod.metadata.deletion_timestamp.is_some() {
        return PodState::Other("being deleted".to_owned());
    }
    if is_true(pod, "Ready") {
        return PodState::Ready;
    }
    let words = unscheduled(pod)
        .or_else(|| {
            let init = status.init_container_statuses.iter().flatten();
            let mut all = init.chain(status.container_statuses.iter().flatten());
            all.find_map(stuck)
        })
        .or_else(|| status.reason.clone())
        .unwrap_or_else(|| "not ready".to_owned());
    PodState::Other(words)
}

fn unscheduled(pod: &Pod) -> Option<String> {
    let condition = condition_if(pod, "PodScheduled", Truth::False)?;
    let message = condition.message.as_deref().unwrap_or_default();
    Some(format!("not scheduled: {message}"))
}

/// Describes why a container is not ready, such as a pending image pull or a crash loop.
fn stuck(container: &ContainerStatus) -> Option<String> {
    let state = container.state.as_ref()?;
    let name = &container.name;
    let reason = |it: Option<&String>| it.cloned().unwrap_or_default();
    let words = match (&state.waiting, &state.terminated) {
        (Some(waiting), _) => reason(waiting.reason.as_ref()),
        (None, Some(ended)) if ended.exit_code != 0 => {
            format!("exited with code {}", ended.exit_code)
        }
        (None, _) if !container.ready && state.running.is_some() => "not ready".to_owned(),
        (None, _) => return None,
    };
    // Initialization is not a failure.
    if words == "PodInitializing" {
        return None;
    }
    match container.restart_count {
        0 => Some(format!("{name}: {words}")),
        1 => Some(format!("{name}: {words}, 1 restart")),
        times => Some(format!("{name}: {words}, {times} restarts")),
    }
}
