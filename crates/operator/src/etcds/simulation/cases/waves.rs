//! The evidence that opens a wave, as the whole operator writes and reads it. `a` is the canary.

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT};
use serde_json::json;

use super::{Action, Simulation, case};

const PAUSE_SECONDS: u16 = 200;

/// Disturbs the canary during its soak time, restarts the operator, and continues shortly before the pause ends.
fn disturbed(disturb: impl FnOnce(&mut Simulation), then: impl AsyncFnOnce(&mut Simulation)) {
    case(true, async |it| {
        it.perform(Action::Rollout(0, PAUSE_SECONDS));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        disturb(it);
        it.wait(60).await;
        it.restart();
        it.wait(PAUSE_SECONDS - 120).await;
        assert_eq!(it.versions("b"), [BASE]);
        then(it).await;
    });
}

fn holds_until(disturb: impl FnOnce(&mut Simulation), remedy: impl FnOnce(&mut Simulation)) {
    disturbed(disturb, async |it| {
        it.wait(PAUSE_SECONDS).await;
        assert_eq!(it.versions("b"), [BASE]);
        remedy(it);
        it.wait(PAUSE_SECONDS + 90).await;
        assert_eq!(it.versions("b"), [NEXT]);
    });
}

#[test]
fn pausing_or_editing_a_canary_does_not_end_the_pause() {
    for action in [Action::Pause(0, true), Action::Edit(0)] {
        disturbed(
            |it| it.perform(action),
            async |it| {
                it.wait(PAUSE_SECONDS).await;
                assert_eq!(it.versions("b"), [NEXT]);
            },
        );
    }
}

#[test]
fn a_rolled_back_canary_holds_the_next_wave_until_it_is_retried_or_excluded() {
    let roll_back = |it: &mut Simulation| it.perform(Action::Upgrade(0, false));
    holds_until(roll_back, |it| {
        it.edit(0, |etcd| etcd["spec"]["upgrade"] = json!({}));
    });
    holds_until(roll_back, |it| {
        it.edit(0, |etcd| {
            etcd["metadata"]["annotations"][names::EXCLUDE_FROM_ROLLOUT] = json!("");
        });
    });
}

#[test]
fn a_hibernated_canary_holds_the_next_wave_until_it_resumes() {
    holds_until(|it| it.replicas(0, 0), |it| it.replicas(0, 3));
}

#[test]
fn an_emptied_wave_holds_the_next_one_until_it_has_an_etcd_again() {
    let label = |value: &'static str| {
        move |it: &mut Simulation| {
            it.edit(0, |etcd| etcd["metadata"]["labels"]["first"] = json!(value));
        }
    };
    holds_until(label("false"), label("true"));
}
