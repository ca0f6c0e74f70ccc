//! Computes the condition `ScaleOperationComplete`. The condition is absent until the replica count first changes.
//! Hibernating and resuming do not count as scaling.

use super::{Lookup, StatusInputs};
use crate::api::conditions::{Finding, Kind, Truth, find};

/// Returns the new condition, or `None` to leave it unchanged. The API server rejects conflicting replica changes while
/// the reason is `ScalingOut` or `ScalingIn`. A blocked scale-in has another reason, so that the user can revert it.
pub(super) fn complete(inputs: &StatusInputs, all_ready: bool) -> Option<Finding> {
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
    let before = find(&inputs.previous, kind).filter(|it| it.status == Truth::False.word());
    let was = |reason: &str| before.is_some_and(|it| it.reason == reason);
    let have_left = was("ScalingIn") || was("BootstrapMembersRemoval") || inputs.replicas == 0;
    if adds || before.is_some() && !have_left && !all_ready {
        let message = format!("Scaling out to {} members", inputs.replicas);
        Some(Finding::new(kind, Truth::False, "ScalingOut", message))
    } else if before.is_some() {
        let message = "The cluster has the desired number of members";
        Some(Finding::new(kind, Truth::True, "NoScaleOperation", message))
    } else {
        None
    }
}
