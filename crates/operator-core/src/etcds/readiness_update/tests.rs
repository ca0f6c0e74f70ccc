//! Tests for `etcds::readiness_update`.

use druid_upgrade::etcd::member_template::TemplateHash;
use serde_json::json;

use super::*;
use crate::etcds::{BASE, NEXT, process};

const NOW: i64 = 1_800_000_000;

/// The states of a member that the update tells apart.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Healthy,
    NotReady,
    Terminating,
    Missing,
    Crashing,
    ExpiredLease,
    LeaseOfPreviousPod,
}

use State::{Crashing, ExpiredLease, Healthy, LeaseOfPreviousPod, Missing, NotReady, Terminating};

fn ago(seconds: i64) -> String {
    let time = Timestamp::from_second(NOW - seconds).unwrap();
    time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}

fn template(hash: &str) -> MemberTemplate {
    MemberTemplate {
        version: BASE,
        template: TemplateHash(hash.to_owned()),
    }
}

fn objects(ordinal: usize, state: State, leads: bool) -> (Option<Pod>, Lease) {
    let container = match state {
        Crashing => json!({ "waiting": { "reason": "CrashLoopBackOff" } }),
        Healthy | NotReady | Terminating | Missing | ExpiredLease | LeaseOfPreviousPod => {
            json!({ "running": {} })
        }
    };
    let is_ready = ![NotReady, Crashing].contains(&state);
    let pod = json!({
        "metadata": {
            "name": ordinal.to_string(),
            "creationTimestamp": ago(if state == LeaseOfPreviousPod { 2 } else { 600 }),
            "deletionTimestamp": (state == Terminating).then(|| ago(0)),
        },
        "status": {
            "conditions": [{ "type": "Ready", "status": if is_ready { "True" } else { "False" } }],
            "containerStatuses": [{
                "name": "etcd", "image": "", "imageID": "", "ready": is_ready, "restartCount": 0, "state": container,
            }],
        },
    });
    let lease = json!({ "metadata": {}, "spec": {
        "holderIdentity": if leads { "1:Leader" } else { "1:Member" },
        "renewTime": ago(if state == ExpiredLease { 300 } else { 5 }),
    } });
    let pod = (state != Missing).then(|| serde_json::from_value(pod).unwrap());
    (pod, serde_json::from_value(lease).unwrap())
}

/// The ordinal of the pod that is deleted. `members`: each with its state and whether it is outdated.
fn restarted(members: &[(State, bool)], leader: usize, target: &MemberTemplate) -> Option<usize> {
    let all = members.iter().enumerate();
    let all: Vec<_> = all
        .map(|(at, it)| objects(at, it.0, at == leader))
        .collect();
    let members = all
        .iter()
        .zip(members)
        .map(|((pod, lease), (_, outdated))| {
            let created_from = template(if *outdated { "old" } else { "new" });
            MemberObjects {
                name: String::new(),
                pod: pod.as_ref(),
                process: process(pod.as_ref(), created_from, 2),
                lease: Some(lease),
            }
        });
    let members: Vec<_> = members.collect();
    let now = Timestamp::constant(NOW, 0);
    let ages = LeaseAges {
        clocks: &LeaseClocks::default(),
        thresholds: Thresholds::default(),
    };
    match readiness_step(&members, target, ages, now)? {
        ReadinessStep::Restart(pod) => pod.metadata.name.as_ref()?.parse().ok(),
        ReadinessStep::Done | ReadinessStep::Wait(_) => None,
    }
}

#[test]
fn followers_are_restarted_before_the_leader() {
    for (leader, expected) in [(0, [2, 1, 0]), (2, [1, 0, 2])] {
        let mut members = [(Healthy, true); 3];
        for ordinal in expected {
            assert_eq!(restarted(&members, leader, &template("new")), Some(ordinal));
            members[ordinal].1 = false;
        }
        assert_eq!(restarted(&members, leader, &template("new")), None);
    }
}

#[test]
fn a_running_member_is_restarted_only_while_all_others_are_healthy() {
    let states = [
        Healthy,
        NotReady,
        Terminating,
        Missing,
        Crashing,
        ExpiredLease,
        LeaseOfPreviousPod,
    ];
    let all = states.map(|it| [(it, true), (it, false)]).concat();
    for index in 0..all.len().pow(3) {
        let members = [0, 1, 2].map(|digit| all[index / all.len().pow(digit) % all.len()]);
        let Some(next) = restarted(&members, 0, &template("new")) else {
            let others_healthy = members.iter().all(|it| it.0 == Healthy);
            let is_stuck = others_healthy && members.iter().any(|it| it.1);
            assert!(!is_stuck, "{members:?}");
            continue;
        };
        let others_healthy = (0..3).all(|it| it == next || members[it].0 == Healthy);
        let (state, outdated) = members[next];
        assert!(outdated && state != Terminating, "{members:?}");
        assert!(others_healthy || state == Crashing, "{members:?}");
    }
}

#[test]
fn nothing_is_restarted_without_a_leader_or_for_another_etcd_version() {
    let members = [(Healthy, true); 3];
    assert_eq!(restarted(&members, 9, &template("new")), None);
    assert_eq!(restarted(&members, 0, &MemberTemplate::plain(NEXT)), None);
}
