//! The condition `ScaleOperationComplete`: whether there are as many members as are asked for. There is none
//! as long as nobody has changed their number. Members that sleep, or wake up, are no change of it.

use super::{Lookup, StatusInputs};
use crate::api::conditions::{Finding, Kind, Truth, find};

/// What is found, if there is anything to say. The API server holds up other changes of the number for the
/// reasons `ScalingOut` and `ScalingIn`, and not while members have to leave and cannot: that is taken back by
/// such a change.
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
        let message = format!("The cluster is to have {} members", inputs.replicas);
        Some(Finding::new(kind, Truth::False, "ScalingOut", message))
    } else if before.is_some() {
        let message = "All members that are asked for are there";
        Some(Finding::new(kind, Truth::True, "NoScaleOperation", message))
    } else {
        None
    }
}
