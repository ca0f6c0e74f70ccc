//! The start timeout and the disruption budget while a member restarts.

use std::collections::{BTreeMap, BTreeSet};

use druid_operator_core::etcds::in_place::Patched;
use druid_operator_core::etcds::{BASE, NEXT};
use http::Method;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::case;
use crate::etcds::simulation::{Action, Simulation, seconds};

async fn step(it: &mut Simulation) {
    let until = it.now + SignedDuration::from_millis(50);
    it.advance(until).await.unwrap();
}

#[test]
fn a_member_on_a_second_node_causes_one_warning_for_each_local_store() {
    case(true, async |it| {
        let warnings = |it: &Simulation| {
            let events = it.cluster().server.events.clone();
            events
                .iter()
                .filter(|it| it.contains("several nodes"))
                .count()
        };
        assert_eq!(warnings(it), 0);
        it.cluster().server.edit("pods", "a-1", it.now, |pod| {
            pod["spec"]["nodeName"] = json!("other");
        });
        it.cluster().server.denied.push((Method::POST, "events"));
        for etcd in [0, 1, 0] {
            it.perform(Action::Edit(etcd));
            it.wait(20).await;
        }
        assert_eq!(warnings(it), 0);

        it.cluster().server.denied.clear();
        for etcd in [0, 1, 0] {
            it.perform(Action::Edit(etcd));
            it.wait(20).await;
        }
        assert_eq!(warnings(it), 2, "a denied Event is retried");

        it.restart();
        for etcd in [1, 0, 1] {
            it.perform(Action::Edit(etcd));
            it.wait(20).await;
        }
        assert_eq!(warnings(it), 2, "a restart repeats no Event");
    });
}

#[test]
fn a_version_past_its_end_of_life_causes_one_warning_for_each_etcd() {
    case(true, async |it| {
        it.restart();
        it.perform(Action::Edit(0));
        it.wait(20).await;

        let events = it.cluster().server.events.concat();
        assert_eq!(events.matches("end of life").count(), 2, "{events}");
    });
}

#[test]
fn a_slow_member_is_reverted_unless_its_start_timeout_is_raised() {
    for (timeout, expected) in [(None, BASE), (Some("10m"), NEXT)] {
        case(true, async |it| {
            it.edit(0, |it| {
                it["spec"]["upgrade"] = json!({ "enabled": true, "memberStartTimeout": timeout });
            });
            let deadline = it.now + seconds(60);
            let slow = loop {
                assert!(it.now < deadline, "no member was upgraded");
                step(it).await;
                let cluster = it.cluster();
                if let Some((pod, _)) = cluster.members.iter().find(|(_, it)| it.version == NEXT) {
                    break pod.clone();
                }
            };
            it.cluster().fail(&slow, it.now + seconds(200));
            it.wait(300).await;
            assert_eq!(it.versions("a"), [expected; 3]);
        });
    }
}

#[test]
fn a_spec_change_during_an_upgrade_reaches_all_members_with_at_most_two_restarts() {
    case(true, async |it| {
        let mut starts = Starts::new();
        it.edit(0, |etcd| {
            etcd["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": true });
        });
        record_starts_until(it, "Paused HeldLast", &mut starts).await;

        let resources = json!({ "requests": { "memory": "64Mi" } });
        it.edit(0, |etcd| {
            etcd["spec"]["etcd"]["resources"] = resources.clone();
            etcd["spec"]["upgrade"]["holdLast"] = json!(false);
        });
        record_starts_until(it, "Succeeded null", &mut starts).await;

        assert_eq!(it.versions("a"), [NEXT; 3]);
        for (name, starts) in starts {
            let container = &it.get("pods", name)["spec"]["containers"][0];
            assert_eq!(container["resources"], resources, "{name}");

            let restarts = starts.len() - 1;
            assert!((1..=2).contains(&restarts), "{name}: {starts:?}");
        }

        // A changed pod template starts a new attempt, which takes its own snapshot.
        assert_eq!(it.cluster().server.all("etcdopstasks").count(), 2);
    });
}

/// The pod UID and the etcd image of each start of each member.
type Starts = BTreeMap<&'static str, Vec<(Value, Value)>>;

async fn record_starts_until(it: &mut Simulation, upgrade_state: &str, starts: &mut Starts) {
    let deadline = it.now + seconds(120);
    while it.upgrade_state("a") != upgrade_state {
        assert!(it.now < deadline, "{}", it.operation("a"));

        for name in ["a-0", "a-1", "a-2"] {
            let pod = it.get("pods", name);
            let start = (
                pod["metadata"]["uid"].clone(),
                pod["spec"]["containers"][0]["image"].clone(),
            );
            let earlier = starts.entry(name).or_default();
            if !pod.is_null() && earlier.last() != Some(&start) {
                earlier.push(start);
            }
        }
        step(it).await;
    }
}

#[test]
fn the_disruption_budget_is_tightened_during_each_in_place_restart_and_survives_a_crash() {
    for crashes in [false, true] {
        case(true, async |it| {
            let min_available = |it: &Simulation| {
                it.get("poddisruptionbudgets", "a")["spec"]["minAvailable"].clone()
            };
            it.perform(Action::Upgrade(0, true));
            let (end, mut restarted) = (it.now + seconds(60), BTreeSet::new());
            while restarted.len() < 3 {
                assert!(it.now < end, "{restarted:?}");
                step(it).await;
                for name in ["a-0", "a-1", "a-2"] {
                    let pod: Pod = serde_json::from_value(it.get("pods", name)).unwrap();
                    if Patched::of(&pod).is_pending(&pod) {
                        assert_eq!(min_available(it), 3, "{name}");
                        if restarted.insert(name) && crashes {
                            it.restart();
                        }
                    }
                }
            }
            it.wait(20).await;
            assert_eq!(min_available(it), 2);
            assert_eq!(it.versions("a"), [NEXT; 3]);
        });
    }
}
