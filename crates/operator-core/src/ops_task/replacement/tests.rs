//! Tests the rules that the model does not reach. The replaced member is `m-0`.

use std::collections::BTreeMap;

use druid_api::names;
use druid_upgrade::etcd::cluster::Hashes;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use serde_json::{Value, json};

use super::*;
use crate::arbiter::{Activity, Arbiter, Claim, Grants};
use crate::ops_task::Task;

pub(super) fn peer(number: u64, health: Health) -> Peer {
    Peer {
        id: MemberId(number),
        name: MemberName(format!("m-{number}")),
        learner: false,
        is_configured: true,
        health,
    }
}

pub(super) fn pod(uid: u8, phase: PodPhase) -> MemberPod {
    MemberPod {
        name: "m-0".to_owned(),
        uid: uid.to_string(),
        phase,
    }
}

pub(super) fn pvc(uid: u8, deleting: bool) -> MemberPvc {
    MemberPvc {
        name: "data-m-0".to_owned(),
        uid: uid.to_string(),
        deleting,
        is_newer_than_task: false,
    }
}

pub(super) fn observed(peers: Vec<Peer>) -> Observed {
    Observed {
        member: "m-0".into(),
        peers: Answered::Known(peers),
        corrupt: Vec::new(),
        pod: Some(pod(0, PodPhase::Scheduled)),
        pvc: Some(pvc(0, false)),
        version_limit: None,
    }
}

pub(super) fn comparison(members: &BTreeMap<MemberName, MemberId>, diverged: &[u64]) -> Comparison {
    let hashes = members
        .iter()
        .map(|(name, id)| (name.clone(), diverged.contains(&id.0).into()));
    Comparison::from_hashes(
        members,
        Hashes::Different {
            revision: 1,
            hashes: hashes.collect(),
        },
    )
}

/// One letter for each member: Leader, follower, down, joined from another Etcd, or `-` if it is not listed.
fn cluster(members: &str) -> Observed {
    let peers = (0..)
        .zip(members.chars())
        .filter_map(|(number, letter)| match letter {
            'L' => Some(peer(number, Health::Leader)),
            'f' => Some(peer(number, Health::Follower)),
            'd' => Some(peer(number, Health::Silent("timed out".to_owned()))),
            'j' => Some(Peer {
                is_configured: false,
                ..peer(number, Health::Follower)
            }),
            _ => None,
        });
    observed(peers.collect())
}

fn step(seen: &Observed, pinned: Option<&ReplacementResult>, diverged: &[u64]) -> Decision {
    step_after(seen, pinned, |members| {
        comparison(members, diverged).with_alarms_of(seen)
    })
}

/// Decides with the comparison that `compare` returns for the requested members.
fn step_after(
    seen: &Observed,
    pinned: Option<&ReplacementResult>,
    compare: impl Fn(&BTreeMap<MemberName, MemberId>) -> Comparison,
) -> Decision {
    let inputs = ReplacementInputs {
        observed: seen,
        pinned,
        comparison: None,
        pvc_removal: PvcRemoval::Automatic,
    };
    let Ok(Step::Compare(members)) = decide(&inputs) else {
        return decide(&inputs);
    };
    decide(&ReplacementInputs {
        comparison: Some(&compare(&members)),
        ..inputs
    })
}

fn pinned(pvc: &str) -> ReplacementResult {
    ReplacementResult {
        old_claim_uid: Some(pvc.to_owned()),
        ..ReplacementResult::default()
    }
}

#[test]
fn admission_requires_a_quorum_of_other_members_with_identical_data() {
    for (members, diverged, expected) in [
        ("dLf", &[][..], "Ok(Pin"),
        ("Lff", &[0], "Ok(Pin"),
        ("d-Lff", &[], "Ok(Pin"),
        ("ddLff", &[], "Ok(Pin"),
        ("-L-", &[], "Ok(Pin"),
        ("dLfff", &[2], "Ok(Pin"),
        ("dLfjjj", &[], "Ok(Pin"),
        ("fLd", &[], "Err(NoQuorum"),
        ("fL", &[], "Err(NoQuorum"),
        ("fddLf", &[], "Err(NoQuorum"),
        ("fdLff", &[], "Err(PeerDown"),
        ("fLfjjj", &[], "Err(Moving"),
        ("fLf", &[2], "Err(NoAgreement"),
        ("ddLff", &[3], "Err(NoAgreement"),
    ] {
        let found = format!("{:?}", step(&cluster(members), None, diverged));
        assert!(found.starts_with(expected), "{members}: {found}");
    }
}

#[test]
fn a_queued_duplicate_does_not_replace_the_replacement() {
    let mut seen = cluster("fLf");
    seen.pvc.as_mut().unwrap().is_newer_than_task = true;
    assert_eq!(
        step(&seen, None, &[]),
        Err(ReplacementBlocker::AlreadyReplaced("m-0".into()))
    );
}

#[test]
fn a_second_diverged_member_hands_over_and_keeps_the_alarm() {
    let hand_over = Step::MoveLeader {
        from: "m-1".into(),
        to: MemberId(2),
    };
    assert_eq!(
        step(&cluster("fLfff"), Some(&pinned("0")), &[0, 1]),
        Ok(hand_over)
    );
    let mut seen = cluster("ffLff");
    seen.corrupt = vec![MemberId(2)];
    let next = |diverged| step(&seen, Some(&pinned("gone")), diverged);
    assert!(matches!(next(&[1]), Ok(Step::Finished(_))));
    assert!(matches!(next(&[]), Ok(Step::Disarm { .. })));
    assert_eq!(next(&[0]), Err(ReplacementBlocker::NewMemberDiffers));
}

#[test]
fn the_task_yields_to_the_replacement_of_a_second_dead_member() {
    let next = step(&cluster("-dLff"), Some(&pinned("gone")), &[]);
    assert!(matches!(next, Ok(Step::Defer(it)) if it.join_blocked_by.as_deref() == Some("m-1")));
}

#[test]
fn a_replacement_overtakes_waiting_tasks_and_stops_the_engine() {
    let task = |name: &str, config: Value, state: &str| {
        let object = json!({
            "metadata": { "name": name, "finalizers": [names::OPS_TASK_FINALIZER] },
            "spec": { "etcdName": "m", "config": config }, "status": { "state": state },
        });
        Task::of(&serde_json::from_value(object).unwrap())
    };
    let snapshot = |state| {
        task(
            "a",
            json!({ "onDemandSnapshot": { "type": "full" } }),
            state,
        )
    };
    let replacement = |state| task("b", json!({ "replaceMember": { "member": "m-0" } }), state);
    let now = jiff::Timestamp::UNIX_EPOCH;
    let waits = |request: Claim, other: Task| {
        Arbiter::new(&Grants::default(), other.claim(false), now)
            .arbitrate(&request)
            .is_err()
    };
    assert!(!waits(
        replacement("Pending").request(),
        snapshot("Pending")
    ));
    assert!(waits(
        replacement("Pending").request(),
        snapshot("InProgress")
    ));
    for state in ["Pending", "InProgress"] {
        assert!(waits(
            Claim::request(Activity::Update, now),
            replacement(state)
        ));
    }
}

#[test]
fn only_a_hold_keeps_the_last_old_member_from_being_replaced() {
    use druid_upgrade::examples;
    for (template, others, cluster_version, is_held, expected) in [
        ("3.4.34", "3.5.27", "3.4", true, "Ok(Pin"),
        ("3.5.34", "3.6.15", "3.5", true, "Err(LastOnVersion"),
        ("3.5.34", "3.6.15", "3.5", false, "Ok(Pin"),
        ("3.5.34", "3.6.15", "3.6", true, "Ok(Pin"),
    ] {
        let etcd = examples::seen(others.parse().unwrap()).etcd;
        let mut status = etcd.answers().next().unwrap().1.clone();
        status.cluster_version = cluster_version.parse().ok();
        let mut seen = cluster("dLf");
        seen.version_limit =
            VersionLimit::from_versions(template.parse().unwrap(), &[&status], is_held);
        let found = format!("{:?}", step(&seen, None, &[]));
        assert!(found.starts_with(expected), "{template}: {found}");
        let last = step(&seen, Some(&pinned("gone")), &[]);
        assert_eq!(
            matches!(last, Ok(Step::Finished(_))),
            cluster_version == "3.6"
        );
    }
}

#[test]
fn a_new_alarm_requires_a_new_comparison() {
    // The next steps would be the removal, the deletion and the disarming.
    for (members, pvc) in [("dLf", "0"), ("-Lf", "0"), ("fLf", "gone")] {
        let mut seen = cluster(members);
        seen.corrupt = vec![MemberId(2)];

        let before_alarm = |members: &_| comparison(members, &[]);
        let next = step_after(&seen, Some(&pinned(pvc)), before_alarm);
        assert!(matches!(next, Ok(Step::Compare(_))), "{members}: {next:?}");
    }
}

#[test]
fn a_difference_that_omits_a_member_is_retried_unless_the_rest_suffices() {
    let replaced = pinned("gone");
    for (members, pinned, omitted, expected) in [
        ("dfffL", None, "m-4", "Err(NotComparable"),
        ("ffffL", Some(&replaced), "m-0", "Err(NotComparable"),
        ("ffffL", Some(&replaced), "m-4", "Ok(Finished"),
    ] {
        let next = step_after(&cluster(members), pinned, |members| {
            let hashes = members
                .keys()
                .filter(|name| name.0 != omitted)
                .map(|name| (name.clone(), u32::from(name.0 == "m-1")))
                .collect();
            Comparison::from_hashes(
                members,
                Hashes::Different {
                    revision: 1,
                    hashes,
                },
            )
        });
        let found = format!("{next:?}");
        assert!(found.starts_with(expected), "{members} {omitted}: {found}");
    }
}
