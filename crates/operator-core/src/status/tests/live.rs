//! Tests that the members' responses take precedence over their Leases.

use super::*;
use crate::arbiter::Activity;
use crate::assessment::RunningTask;

fn serving(ordinal: u64) -> Answer {
    Answer::Status(answer(ordinal))
}

fn leaderless(ordinal: u64) -> Answer {
    Answer::Status(Status {
        leader: MemberId::NONE,
        ready: Err("no leader".to_owned()),
        ..answer(ordinal)
    })
}

/// Returns the response of a member that still reports a leader but cannot serve reads.
fn stuck(ordinal: u64) -> Answer {
    Answer::Status(Status {
        ready: Err("timed out".to_owned()),
        ..answer(ordinal)
    })
}

fn silent() -> Answer {
    Answer::Silent("connection refused".to_owned())
}

fn was_ready() -> StatusInputs {
    let mut inputs = inputs();
    inputs.previous = status(&inputs, at(0)).status;
    assert_eq!(condition(&inputs.previous, Kind::Ready).0, "True");
    inputs
}

/// Returns `Ready` immediately, after four seconds and after five.
fn in_time(answers: [Answer; 3]) -> [(String, String); 3] {
    let mut inputs = was_ready();
    inputs.live = Some(live(answers));
    [10, 14, 15].map(|second| {
        inputs.previous = status(&inputs, at(second)).status;
        let (status, reason) = condition(&inputs.previous, Kind::Ready);
        (status.to_owned(), reason.to_owned())
    })
}

#[test]
fn quorum_loss_is_reported_at_once_but_an_election_is_not() {
    let quorate = ("True", "Quorate");
    let lost = ("False", "QuorumLost");
    let election = ("Unknown", "NoLeader");
    for (answers, expected) in [
        ([serving(0), serving(1), serving(2)], [quorate; 3]),
        ([serving(0), serving(1), silent()], [quorate; 3]),
        // A serving member has read from a quorum, even if the operator cannot reach the others.
        ([serving(0), silent(), silent()], [quorate; 3]),
        ([serving(0), leaderless(1), leaderless(2)], [quorate; 3]),
        ([leaderless(0), silent(), silent()], [lost; 3]),
        (
            [leaderless(0), leaderless(1), silent()],
            [election, election, lost],
        ),
        (
            [leaderless(0), leaderless(1), leaderless(2)],
            [election, election, lost],
        ),
        // A member that reports a leader may be slow, and unresponsive members may be healthy.
        ([stuck(0), silent(), silent()], [election, election, lost]),
        ([stuck(0), stuck(1), stuck(2)], [election, election, lost]),
    ] {
        let found = in_time(answers.clone());
        let found = found
            .each_ref()
            .map(|(status, reason)| (status.as_str(), reason.as_str()));
        assert_eq!(found, expected, "{answers:?}");
    }
}

#[test]
fn a_lost_quorum_stays_lost_until_a_member_serves() {
    let mut inputs = was_ready();
    inputs.live = Some(live([leaderless(0), silent(), silent()]));
    inputs.previous = status(&inputs, at(1)).status;
    inputs.live = Some(live([leaderless(0), leaderless(1), leaderless(2)]));
    inputs.previous = status(&inputs, at(2)).status;
    assert_eq!(condition(&inputs.previous, Kind::Ready).1, "QuorumLost");
    inputs.live = Some(live([serving(0), leaderless(1), leaderless(2)]));
    inputs.previous = status(&inputs, at(3)).status;
    assert_eq!(condition(&inputs.previous, Kind::Ready).1, "Quorate");
}

#[test]
fn member_status_follows_its_response() {
    let mut inputs = was_ready();
    let learner = Answer::Status(Status {
        learner: true,
        ..answer(1)
    });
    for (second, expected) in [
        (serving(1), ("Ready", "LeaseSucceeded")),
        (silent(), ("NotReady", "NotAnswering")),
        (stuck(1), ("NotReady", "NotServing")),
        (learner, ("NotReady", "Learner")),
        // The member belongs to another cluster.
        (serving(7), ("NotReady", "NotServing")),
    ] {
        inputs.live = Some(live([serving(0), second, serving(2)]));
        let status = status(&inputs, at(1)).status;
        assert_eq!(reasons(&status)[1], expected);
        let all = condition(&status, Kind::AllMembersReady);
        assert_eq!(all.0 == "True", expected.0 == "Ready");
        assert_eq!(condition(&status, Kind::Ready).0, "True");
    }
}

#[test]
fn roles_reflect_the_current_leader() {
    let mut inputs = was_ready();
    let of_other = |ordinal| {
        Answer::Status(Status {
            leader: MemberId(0xa2),
            ..answer(ordinal)
        })
    };
    inputs.live = Some(live([of_other(0), of_other(1), of_other(2)]));
    inputs.previous = status(&inputs, at(1)).status;
    let roles = |status: &EtcdStatus| {
        let members = status.members.iter().flatten();
        let roles = members.map(|it| it.role.clone().unwrap_or_default());
        roles.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(roles(&inputs.previous), "Member Member Leader");
    // During an election the previous roles are kept, although the Leases report older roles.
    inputs.live = Some(live([leaderless(0), leaderless(1), leaderless(2)]));
    assert_eq!(
        roles(&status(&inputs, at(2)).status),
        "Member Member Leader"
    );
    inputs.previous.members = None;
    assert_eq!(
        roles(&status(&inputs, at(2)).status),
        "Leader Member Member"
    );
}

#[test]
fn serving_member_is_listed_before_it_has_a_lease() {
    let mut inputs = inputs();
    inputs.leases.clear();
    inputs.live = Some(live([serving(0), serving(1), silent()]));
    let status = status(&inputs, at(1)).status;
    assert_eq!(reasons(&status), [("Ready", "Serving"); 2]);
    assert_eq!(
        status.members.as_ref().unwrap()[0].id.as_deref(),
        Some("a0")
    );
    assert_eq!(condition(&status, Kind::Ready).0, "True");
    assert_eq!(condition(&status, Kind::AllMembersReady).0, "False");
}

#[test]
fn serving_member_without_sidecar_is_not_ready() {
    let mut inputs = was_ready();
    inputs.live = Some(live([serving(0), serving(1), serving(2)]));
    let status = status(&inputs, at(60)).status;
    assert_eq!(reasons(&status), [("Unknown", "LeaseExpired"); 3]);
    assert_eq!(condition(&status, Kind::Ready).0, "True");
}

#[test]
fn pod_readiness_decides_if_no_member_responds() {
    let mut inputs = was_ready();
    inputs.live = Some(live([silent(), silent(), silent()]));
    let reported = status(&inputs, at(1)).status;
    assert_eq!(reasons(&reported), [("Ready", "LeaseSucceeded"); 3]);
    assert_eq!(condition(&reported, Kind::Ready).0, "True");
    for pod in ["e-0", "e-1"] {
        inputs.pods.get_mut(pod).unwrap().is_ready = false;
    }
    let reported = status(&inputs, at(1)).status;
    assert_eq!(
        reasons(&reported)[1..],
        [("NotReady", "NotAnswering"), ("Ready", "LeaseSucceeded")]
    );
    assert_eq!(condition(&reported, Kind::Ready), ("False", "QuorumLost"));
}

#[test]
fn crashed_sidecars_of_unreachable_members_are_no_quorum_loss() {
    for (is_etcd_ready, reason) in [(true, "PodsNotReady"), (false, "QuorumLost")] {
        let mut inputs = was_ready();
        inputs.live = Some(live([silent(), silent(), silent()]));
        for pod in inputs.pods.values_mut() {
            pod.is_ready = false;
            pod.is_etcd_ready = is_etcd_ready;
        }
        let reported = status(&inputs, at(10)).status;
        assert_eq!(condition(&reported, Kind::Ready), ("False", reason));
    }
}

#[test]
fn members_that_wait_for_authentication_do_not_make_the_etcd_ready() {
    let mut inputs = inputs();
    inputs.requires_authentication = true;
    inputs.live = Some(live([serving(0), serving(1), serving(2)]));
    for pod in inputs.pods.values_mut() {
        pod.is_ready = false;
    }
    inputs.previous = status(&inputs, at(1)).status;
    for kind in [Kind::Ready, Kind::AllMembersReady] {
        let pending = ("Unknown", "AuthenticationPending");
        assert_eq!(condition(&inputs.previous, kind), pending);
    }

    inputs.pods.get_mut("e-0").unwrap().is_ready = true;
    let reported = status(&inputs, at(2)).status;
    assert_eq!(condition(&reported, Kind::Ready), ("True", "Quorate"));
}

#[test]
fn old_version_is_reported_until_the_last_member_runs_the_new_one() {
    let upgraded = |ordinal| {
        Answer::Status(Status {
            version: Version::new(3, 5, 27),
            ..answer(ordinal)
        })
    };

    let mut inputs = inputs();
    for (answers, expected) in [
        ([silent(), silent(), silent()], None),
        ([serving(0), serving(1), silent()], Some("3.4.34")),
        ([serving(0), serving(1), upgraded(2)], Some("3.4.34,3.5.27")),
        ([silent(), upgraded(1), upgraded(2)], Some("3.4.34,3.5.27")),
        ([upgraded(0), upgraded(1), upgraded(2)], Some("3.5.27")),
    ] {
        inputs.live = Some(live(answers));
        inputs.previous = status(&inputs, at(0)).status;
        assert_eq!(inputs.previous.version.as_deref(), expected);
    }

    inputs.replicas = 0;
    let hibernated = status(&inputs, at(0)).status;
    assert_eq!(hibernated.version.as_deref(), Some("3.5.27"));
}

#[test]
fn quorum_without_a_ready_pod_is_an_outage_unless_the_cluster_is_starting() {
    for (mut inputs, expected) in [
        (was_ready(), ("False", "PodsNotReady")),
        (inputs(), ("Unknown", "PodsStarting")),
    ] {
        inputs.live = Some(live([serving(0), serving(1), serving(2)]));
        inputs
            .pods
            .values_mut()
            .for_each(|pod| pod.is_ready = false);

        inputs.previous = status(&inputs, at(10)).status;
        assert_eq!(condition(&inputs.previous, Kind::Ready), expected);
        let later = status(&inputs, at(130)).status;
        assert_eq!(condition(&later, Kind::Ready), ("False", "PodsNotReady"));
    }
}

#[test]
fn cluster_that_hibernated_while_starting_gets_its_full_time_to_resume() {
    let mut inputs = inputs();
    inputs.live = Some(live([leaderless(0), silent(), silent()]));
    for pod in inputs.pods.values_mut() {
        pod.is_ready = false;
    }

    for (replicas, second, expected) in [
        (3, 0, ("Unknown", "QuorumNotFormed")),
        (0, 10, ("Unknown", "NotChecked")),
        (3, 1000, ("Unknown", "QuorumNotFormed")),
        (3, 1119, ("Unknown", "QuorumNotFormed")),
        (3, 1120, ("False", "QuorumNotFormed")),
    ] {
        inputs.replicas = replicas;
        inputs.previous = status(&inputs, at(second)).status;
        let ready = condition(&inputs.previous, Kind::Ready);
        assert_eq!(ready, expected, "after {second} s");
    }
}

#[test]
fn only_running_members_can_belong_to_different_clusters() {
    let mismatch = |response: Answer, is_ready| {
        let mut inputs = was_ready();
        inputs.live = Some(live([serving(0), serving(1), response]));
        inputs.pods.get_mut("e-2").unwrap().is_ready = is_ready;
        let lease = inputs.leases.get_mut(&MemberName("e-2".to_owned()));
        lease.unwrap().holder = Some("a2:c2:Leader".to_owned());

        let reported = status(&inputs, at(10)).status;
        condition(&reported, Kind::ClusterIdMismatch).0 == "True"
    };

    assert!(mismatch(serving(2), true));
    assert!(mismatch(silent(), true));
    // A restore has stopped the member, or it has joined under a new ID.
    assert!(!mismatch(silent(), false));
    assert!(!mismatch(serving(7), true));
}

#[test]
fn etcd_stays_ready_while_a_defragmentation_takes_one_pod_out_of_the_service() {
    for (activity, expected) in [(Activity::Maintenance, true), (Activity::Snapshot, false)] {
        let mut inputs = was_ready();
        inputs.live = Some(live([serving(0), serving(1), silent()]));
        set(&mut inputs).ready = 2;
        let pod = inputs.pods.get_mut("e-2").unwrap();
        pod.is_ready = false;
        pod.has_been_ready = true;
        inputs.running_tasks = vec![RunningTask {
            name: "t".to_owned(),
            activity,
            since: at(0),
            replaced_member: None,
        }];

        assert_eq!(status(&inputs, at(10)).status.ready, Some(expected));
    }
}
