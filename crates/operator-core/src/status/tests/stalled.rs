//! A scale-out that does not finish gets a reason that allows a revert.

use super::*;

/// A scale-out from one member to three that started at second 0. `e-2` has not joined.
fn scaling_out() -> StatusInputs {
    let mut inputs = inputs();
    inputs.leases.remove(&MemberName("e-2".to_owned()));
    set(&mut inputs).wanted = 1;
    inputs.previous = status(&inputs, at(0)).status;
    set(&mut inputs).wanted = 3;
    inputs.previous.observed_spec = Some(serde_json::json!({ "replicas": 3 }));
    inputs
}

fn reason(inputs: &StatusInputs, second: i64) -> String {
    let status = status(inputs, at(second)).status;
    condition(&status, Kind::ScaleOperationComplete)
        .1
        .to_owned()
}

#[test]
fn a_missing_or_unscheduled_pod_stalls_a_scale_out_until_it_is_scheduled() {
    let (mut missing, mut unscheduled) = (scaling_out(), scaling_out());
    missing.pods.remove("e-2");
    unscheduled.pods.get_mut("e-2").unwrap().is_scheduled = false;
    for mut stuck in [missing, unscheduled] {
        assert_eq!(reason(&stuck, 9), "ScalingOut");
        assert_eq!(next_change(&stuck, at(9)), Some(at(10)));
        assert_eq!(reason(&stuck, 10), "ScaleOutStalled");
        stuck.previous = status(&stuck, at(10)).status;
        assert_eq!(status(&stuck, at(11)).status, stuck.previous);
        stuck.pods = inputs().pods;
        assert_eq!(reason(&stuck, 12), "ScalingOut");
        stuck.leases = inputs().leases;
        assert_eq!(reason(&stuck, 13), "NoScaleOperation");
    }
}

#[test]
fn any_other_cause_stalls_a_scale_out_after_five_minutes() {
    assert_eq!(reason(&scaling_out(), 299), "ScalingOut");
    assert_eq!(reason(&scaling_out(), 300), "ScaleOutStalled");
}

#[test]
fn a_revert_stays_forbidden_while_the_applied_spec_lacks_the_new_pods() {
    let mut inputs = scaling_out();
    inputs.previous.observed_spec = Some(serde_json::json!({ "replicas": 1 }));
    assert_eq!(reason(&inputs, 300), "ScalingOut");
}

#[test]
fn a_revert_is_allowed_while_new_pods_are_withheld() {
    let mut inputs = scaling_out();
    inputs.previous.observed_spec = Some(serde_json::json!({ "replicas": 5 }));
    assert_eq!(reason(&inputs, 300), "ScaleOutStalled");
}
