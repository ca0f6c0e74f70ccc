//! Computes the condition `ScaleOperationComplete`. The condition is absent until the replica count first changes.
//! Hibernating and resuming do not count as scaling.

use druid_api::conditions::{Finding, Kind, Truth, find};
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::{Lookup, StatefulSet, StatusInputs};
use crate::assessment::Timing;

const SCALING_OUT: &str = "ScalingOut";
const STALLED: &str = "ScaleOutStalled";

/// How long a pod may be missing or without a node before the scale-out counts as stalled.
const SCHEDULING_GRACE: SignedDuration = SignedDuration::from_secs(10);
/// The limit for all other causes, such as a volume that does not attach or a learner that does not catch up.
const JOINING_GRACE: SignedDuration = SignedDuration::from_mins(5);

/// Returns whether a reason of `ScaleOperationComplete` belongs to a scale-out.
pub fn is_scale_out_reason(reason: &str) -> bool {
    [SCALING_OUT, STALLED].contains(&reason)
}

/// Returns whether members are being added to a running cluster.
pub(super) fn is_scaling_out(inputs: &StatusInputs) -> bool {
    let before = find(&inputs.previous, Kind::ScaleOperationComplete);
    before.is_some_and(|it| is_scale_out_reason(&it.reason))
        || matches!(&inputs.stateful_set, Lookup::Found(set) if (1..inputs.replicas).contains(&set.wanted))
}

/// Returns the new condition, or `None` to leave it unchanged. The API server rejects conflicting replica changes while
/// the reason is `ScalingOut` or `ScalingIn`. A stalled scale-out and a blocked scale-in have other reasons, so that
/// the user can revert them, also with etcd-druid's CRDs.
pub(super) fn complete(
    inputs: &StatusInputs,
    all_ready: bool,
    timing: &mut Timing,
) -> Option<Finding> {
    let kind = Kind::ScaleOperationComplete;
    if let Some(leave) = &inputs.scale_in {
        return Some(Finding::new(
            kind,
            Truth::False,
            leave.reason(),
            leave.to_string(),
        ));
    }
    let Lookup::Found(set) = &inputs.stateful_set else {
        return None;
    };
    let adds = set.wanted > 0 && inputs.replicas > set.wanted;
    let before = find(&inputs.previous, kind).filter(|it| it.is_false());
    let was = |reason: &str| before.is_some_and(|it| it.reason == reason);
    let have_left = was("ScalingIn") || was("BootstrapMembersRemoval") || inputs.replicas == 0;
    if adds || before.is_some() && !have_left && !all_ready {
        let since = before.and_then(|it| it.last_transition_time.at());
        let cause = stall_cause(inputs, since.unwrap_or(timing.now), timing);
        // While new pods are withheld, `replicas` counts only the existing members.
        let message = if inputs.bootstrap_pending {
            "Scaling out".to_owned()
        } else {
            format!("Scaling out to {} members", inputs.replicas)
        };
        Some(match cause.filter(|_| is_revertible(inputs, set)) {
            None => Finding::new(kind, Truth::False, SCALING_OUT, message),
            Some(cause) => {
                let message = format!("{message} has stalled: {cause}, or set spec.replicas back");
                Finding::new(kind, Truth::False, STALLED, message)
            }
        })
    } else if before.is_some() {
        let message = "The cluster has the desired number of members";
        Some(Finding::new(kind, Truth::True, "NoScaleOperation", message))
    } else {
        None
    }
}

/// Returns why a scale-out that started at `since` has stalled, and what to check.
fn stall_cause(inputs: &StatusInputs, since: Timestamp, timing: &mut Timing) -> Option<String> {
    let unscheduled = inputs
        .expected()
        .find_map(|(_, name)| match inputs.pods.get(&name) {
            None => Some(format!(
                "pod {name} does not exist; check the StatefulSet's events"
            )),
            Some(pod) if pod.is_scheduled => None,
            Some(_) => Some(format!("pod {name} is not scheduled; check its events")),
        });
    let (grace, cause) = match unscheduled {
        Some(cause) => (SCHEDULING_GRACE, cause),
        None => (
            JOINING_GRACE,
            "a member is not ready; check the condition AllMembersReady".to_owned(),
        ),
    };
    timing.passed(later(since, grace)).then_some(cause)
}

/// A revert is a scale-in from the last applied spec. Unless that spec covers every pod, the revert could delete the
/// pod of a new voter without removing the member first.
fn is_revertible(inputs: &StatusInputs, set: &StatefulSet) -> bool {
    let applied = inputs.previous.observed_spec.as_ref();
    applied.is_some_and(|spec| spec["replicas"].as_u64() >= Some(set.wanted.into()))
}
