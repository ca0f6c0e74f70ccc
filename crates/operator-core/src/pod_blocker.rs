//! Why Kubernetes does not run the pod of a member or a Job.
//!
//! A denied pod appears in no status. Its controller only records the Event `FailedCreate`. Sources: `RealPodControl`
//! for Jobs, and `StatefulPodControl`.

use druid_api::conditions::Truth;
use druid_upgrade::problem::Diagnostic;
use druid_util::lines::Line;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, Pod};
use thiserror::Error;

use crate::pod_conditions::condition_if;

/// A new pod is briefly unschedulable while its volume is provisioned.
const SCHEDULING_GRACE: SignedDuration = SignedDuration::from_secs(15);

/// The scheduler's reasons for a volume whose node is not available, before and since Kubernetes 1.33.
const NODE_UNAVAILABLE: [&str; 2] = [
    "volume node affinity conflict",
    "didn't match PersistentVolume's node affinity",
];
/// The scheduler's reason for a PVC that no provisioner or volume has taken.
const UNBOUND_PVC: &str = "unbound immediate PersistentVolumeClaims";

const FAILED_CREATE: &str = "FailedCreate";
const SUCCESSFUL_CREATE: &str = "SuccessfulCreate";

/// Each variant holds Kubernetes' reason.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PodBlocker {
    #[error("the pod cannot be created: {0}")]
    Denied(String),
    #[error("the pod cannot be scheduled: {0}")]
    Unschedulable(String),
}

impl PodBlocker {
    pub fn from_pod(pod: &Pod, now: Timestamp) -> Option<Self> {
        let unscheduled = condition_if(pod, "PodScheduled", Truth::False)?;

        let age = now.duration_since(pod.metadata.creation_timestamp.as_ref()?.0);
        if age < SCHEDULING_GRACE {
            return None;
        }
        let reason = unscheduled
            .message
            .as_ref()
            .or(unscheduled.reason.as_ref())?;
        // The scheduler ends its message with a period, and the remedy follows after a colon.
        Some(Self::Unschedulable(
            Line::new(reason.trim_end_matches('.')).into(),
        ))
    }

    /// Explains a missing pod, if the last attempt to create it has failed. `events` are those of its controller.
    pub fn from_events<'a>(events: impl IntoIterator<Item = &'a Event>) -> Option<Self> {
        let attempts = events.into_iter().filter(|event| {
            has_reason(event, FAILED_CREATE) || has_reason(event, SUCCESSFUL_CREATE)
        });
        // Times have whole seconds. A success wins a tie, because a failure that persists is recorded again.
        let last = attempts
            .max_by_key(|event| (last_seen(event), has_reason(event, SUCCESSFUL_CREATE)))?;
        if has_reason(last, SUCCESSFUL_CREATE) {
            return None;
        }

        // The start of the message has the random name of a Job's pod, which would change the status on every retry.
        let message = last.message.as_deref()?;
        let reason = message
            .split_once(" is forbidden: ")
            .map_or(message, |(_, reason)| reason);
        Some(Self::Denied(Line::new(reason).into()))
    }

    /// Returns whether a pod with more resources might be admitted, as under a `LimitRange`. A quota would deny it too.
    pub fn may_admit_larger_pod(&self) -> bool {
        matches!(self, Self::Denied(reason) if !reason.contains("exceeded quota"))
    }

    /// Returns whether the pod's volume ties it to a node that is gone or does not respond.
    pub fn is_node_unavailable(&self) -> bool {
        matches!(self, Self::Unschedulable(reason) if NODE_UNAVAILABLE.iter().any(|text| reason.contains(text)))
    }

    /// Like [`Self::from_events`], for one pod of a StatefulSet.
    pub fn from_stateful_set_events(events: &[Event], pod: &str) -> Option<Self> {
        // The Events about the pod's PVC do not match. If the PVC is denied, the pod's Event repeats the reason.
        let subject = format!("create pod {pod} ");
        Self::from_events(events.iter().filter(|event| {
            let message = event.message.as_deref().unwrap_or_default();
            message.to_lowercase().contains(&subject)
        }))
    }
}

impl Diagnostic for PodBlocker {
    fn code(&self) -> &'static str {
        match self {
            Self::Denied(_) => "PodDenied",
            Self::Unschedulable(_) => "PodUnschedulable",
        }
    }

    fn remedy(&self) -> String {
        let remedy = match self {
            Self::Denied(_) => "change the spec, or the quota or policy that denies the pod",
            Self::Unschedulable(reason) if reason.contains(UNBOUND_PVC) => {
                "check that the StorageClass of its PVC exists and can provision a volume; to change the class of a new \
                 Etcd, delete the Etcd, delete the unbound PVCs, which hold no data, and create the Etcd again"
            }
            Self::Unschedulable(_) => {
                "provide a suitable node, or change the resources or scheduling constraints"
            }
        };
        remedy.to_owned()
    }
}

fn has_reason(event: &Event, reason: &str) -> bool {
    event.reason.as_deref() == Some(reason)
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    let created = event.metadata.creation_timestamp.as_ref();
    Some(event.last_timestamp.as_ref().or(created)?.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn event(second: i64, reason: &str, message: &str) -> Event {
        let event = json!({ "reason": reason, "message": message, "lastTimestamp": at(second) });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn a_denial_counts_until_the_same_pod_is_created() {
        let denial = r#"create Pod e-0 in StatefulSet e failed error: pods "e-0" is forbidden: exceeded quota: q"#;
        let mut events = vec![
            event(5, FAILED_CREATE, denial),
            event(
                5,
                SUCCESSFUL_CREATE,
                "create Claim e-e-0 Pod e-0 in StatefulSet e success",
            ),
            event(
                6,
                SUCCESSFUL_CREATE,
                "create Pod e-1 in StatefulSet e successful",
            ),
        ];
        let denied = PodBlocker::Denied("exceeded quota: q".to_owned());
        assert_eq!(
            PodBlocker::from_stateful_set_events(&events, "e-0"),
            Some(denied)
        );

        events.insert(
            0,
            event(
                5,
                SUCCESSFUL_CREATE,
                "Create Pod e-0 in StatefulSet e successful",
            ),
        );
        assert_eq!(PodBlocker::from_stateful_set_events(&events, "e-0"), None);
    }

    #[test]
    fn an_unschedulable_pod_is_reported_after_a_grace_period() {
        let condition =
            json!({ "type": "PodScheduled", "status": "False", "message": "Insufficient cpu" });
        let pod = json!({ "metadata": { "creationTimestamp": at(0) }, "status": { "conditions": [condition] } });
        let pod = serde_json::from_value(pod).unwrap();

        assert_eq!(PodBlocker::from_pod(&pod, at(14)), None);
        let blocker = PodBlocker::Unschedulable("Insufficient cpu".to_owned());
        assert_eq!(PodBlocker::from_pod(&pod, at(15)), Some(blocker));
    }
}
