//! Tests for `status`.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{Condition, EtcdMember};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Listed, Status};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::version::{Minor, Version};
use jiff::{SignedDuration, Timestamp};

use super::*;
use crate::assessment::{Backup, BackupPlan, SnapshotLease};
use crate::etcds::scale_in::ScaleInBlocker;
use crate::leases::{MemberLease, Thresholds};
use crate::pods::PodFacts;

mod authentication;
mod backups;
mod live;
mod reports;
mod stability;
mod stalled;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

fn secs(seconds: i64) -> SignedDuration {
    SignedDuration::from_secs(seconds)
}

/// Three healthy members, registered at second 0.
fn inputs() -> StatusInputs {
    let pod = || PodFacts {
        revision: Some("r1".to_owned()),
        is_ready: true,
        is_etcd_ready: false,
        is_scheduled: true,
        ..PodFacts::default()
    };
    let lease = |ordinal: i64| MemberLease {
        start: None,
        standing: None,
        backup_failure: None,
        is_failure_lasting: false,
        restore: None,
        loss: None,
        corruption: None,
        auth: None,
        holder: Some(format!(
            "a{ordinal}:c1:{}",
            if ordinal == 0 { "Leader" } else { "Member" }
        )),
        renewed: Some(at(0)),
    };
    StatusInputs {
        namespace: "n".to_owned(),
        name: "e".to_owned(),
        generation: 1,
        replicas: 3,
        scale_in: None,
        member_prefix: None,
        runtime_components: true,
        addresses: Vec::new(),
        source: Vec::new(),
        held: None,
        bootstrap_pending: false,
        version_change_pending: false,
        requires_authentication: false,
        backup: None,
        leases: (0..3)
            .map(|it| (MemberName(format!("e-{it}")), lease(it)))
            .collect(),
        stateful_set: Lookup::Found(StatefulSet {
            generation: 1,
            observed_generation: 1,
            wanted: 3,
            existing: 3,
            ready: 3,
            update_revision: "r1".to_owned(),
            good_revisions: BTreeSet::new(),
        }),
        pods: (0..3).map(|it| (format!("e-{it}"), pod())).collect(),
        pod_blockers: [].into(),
        pvcs: Lookup::Missing,
        live: None,
        thresholds: Thresholds::default(),
        restore_bump: None,
        running_tasks: Vec::new(),
        previous: EtcdStatus {
            observed_generation: Some(1),
            ..EtcdStatus::default()
        },
    }
}

fn set(inputs: &mut StatusInputs) -> &mut StatefulSet {
    match &mut inputs.stateful_set {
        Lookup::Found(set) => set,
        Lookup::Missing | Lookup::Unknown(_) => panic!("there is one"),
    }
}

fn answer(ordinal: u64) -> Status {
    Status {
        id: MemberId(0xa0 + ordinal),
        version: Version::new(3, 4, 34),
        cluster_version: Some(Minor::new(3, 4)),
        leader: MemberId(0xa0),
        term: 2,
        raft_index: 9,
        raft_applied_index: 9,
        active_peers: None,
        revision: 5,
        db_size: 1,
        db_size_in_use: 1,
        quota: None,
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
    }
}

/// Builds the cluster state from the members' responses.
fn live(answers: [Answer; 3]) -> ClusterState {
    let serves = answers
        .iter()
        .filter_map(Answer::status)
        .any(Status::serves);
    let listed = |ordinal: u64| Listed {
        id: MemberId(0xa0 + ordinal),
        name: MemberName(format!("e-{ordinal}")),
        learner: false,
    };
    ClusterState {
        members: answers
            .into_iter()
            .zip(0..)
            .map(|(answer, it)| (MemberName(format!("e-{it}")), answer))
            .collect(),
        membership: if serves {
            Answered::Known((0..3).map(listed).collect())
        } else {
            Answered::Unknown("nobody".to_owned())
        },
        alarms: Answered::Unknown("nobody".to_owned()),
        has_new_pod: false,
    }
}

fn condition(status: &EtcdStatus, kind: Kind) -> (&str, &str) {
    let condition = find(status, kind).unwrap();
    (&condition.status, &condition.reason)
}

fn reasons(status: &EtcdStatus) -> Vec<(&str, &str)> {
    let members = status.members.iter().flatten();
    members
        .map(|it| (it.status.as_str(), it.reason.as_str()))
        .collect()
}

#[test]
fn a_blocked_start_is_reported_with_its_reason() {
    let mut inputs = inputs();
    let lease = inputs.leases.get_mut(&MemberName("e-1".to_owned()));
    lease.unwrap().start = Some("the disk is full".to_owned());
    // The member has started in the meantime.
    assert_eq!(not_started(&status(&inputs, at(0)).status), None);
    let late = status(&inputs, at(10_000)).status;
    assert_eq!(not_started(&late), Some("e-1: the disk is full"));

    assert_eq!(start_warning(&inputs, &late).as_deref(), not_started(&late));
    inputs.previous = late.clone();
    assert_eq!(start_warning(&inputs, &late), None);
}

#[test]
fn a_lease_expires_in_two_steps_and_the_first_depends_on_the_pod() {
    let mut inputs = inputs();
    inputs.pods.get_mut("e-1").unwrap().is_ready = false;
    inputs.pods.remove("e-2");
    let fresh = ("Ready", "LeaseSucceeded");
    let reported = status(&inputs, at(59));
    assert_eq!(reasons(&reported.status), [fresh; 3]);
    assert_eq!(reported.next_change, Some(at(60)));
    let reported = status(&inputs, at(60));
    let containers = ("NotReady", "ContainersNotReady");
    let expected = [("Unknown", "LeaseExpired"), containers, containers];
    assert_eq!(reasons(&reported.status), expected);
    assert_eq!(reported.next_change, Some(at(360)));
    let reported = status(&inputs, at(360));
    let gone = ("NotReady", "UnknownGracePeriodExceeded");
    assert_eq!(reasons(&reported.status), [gone; 3]);
    assert_eq!(
        (reported.next_change, next_change(&inputs, at(360))),
        (None, None)
    );
}

#[test]
fn quorum_is_based_on_the_desired_members() {
    for (registered, down, all_ready, ready) in [
        (3, 0, "AllMembersReady", ("True", "Quorate")),
        (2, 0, "NotAllMembersReady", ("True", "Quorate")),
        (3, 1, "NotAllMembersReady", ("True", "Quorate")),
        (
            1,
            0,
            "NotAllMembersReady",
            ("Unknown", "TooFewMembersInStatus"),
        ),
        (
            2,
            1,
            "NotAllMembersReady",
            ("Unknown", "TooFewMembersInStatus"),
        ),
        (2, 2, "NotAllMembersReady", ("False", "QuorumLost")),
        (3, 2, "NotAllMembersReady", ("False", "QuorumLost")),
        (
            1,
            1,
            "NotAllMembersReady",
            ("Unknown", "TooFewMembersInStatus"),
        ),
        (0, 0, "NoMembersInStatus", ("Unknown", "NoMembersInStatus")),
    ] {
        let mut inputs = inputs();
        for (lease, ordinal) in inputs.leases.values_mut().zip(0..) {
            if ordinal >= registered {
                *lease = MemberLease::default();
            } else if ordinal < down {
                lease.renewed = Some(at(-1000));
            }
        }
        let status = status(&inputs, at(0)).status;
        let what = format!("{registered} {down}");
        assert_eq!(condition(&status, Kind::Ready), ready, "{what}");
        assert_eq!(
            condition(&status, Kind::AllMembersReady).1,
            all_ready,
            "{what}"
        );
    }
}

type Change<'a> = &'a dyn Fn(&mut StatusInputs);

#[test]
fn updated_count_uses_pod_revisions() {
    let of = |change: Change<'_>| {
        let mut inputs = inputs();
        change(&mut inputs);
        let status = status(&inputs, at(0)).status;
        let counters = [
            status.current_replicas,
            status.replicas,
            status.ready_replicas,
        ];
        let counters = counters.map(|it| it.map_or(0, |it| it.0));
        let updated = condition(&status, Kind::AllMembersUpdated);
        (updated.1.to_owned(), status.ready, counters)
    };
    let updated = "AllMembersUpdated".to_owned();
    let not = "NotAllMembersUpdated".to_owned();
    let cases: [(Change<'_>, _); 7] = [
        (&|_| {}, (updated.clone(), Some(true), [3, 3, 3])),
        (
            &|inputs| set(inputs).update_revision = "r2".to_owned(),
            (not.clone(), Some(false), [0, 3, 3]),
        ),
        (
            &|inputs| {
                set(inputs).update_revision = "r2".to_owned();
                set(inputs).good_revisions.insert("r1".to_owned());
            },
            (updated.clone(), Some(true), [3, 3, 3]),
        ),
        (
            &|inputs| set(inputs).observed_generation = 0,
            (not.clone(), Some(false), [3, 3, 3]),
        ),
        (
            &|inputs| set(inputs).ready = 2,
            (updated, Some(false), [3, 3, 2]),
        ),
        (
            &|inputs| drop(inputs.pods.remove("e-2")),
            (not, Some(false), [2, 3, 3]),
        ),
        (
            &|inputs| inputs.stateful_set = Lookup::Missing,
            ("StatefulSetNotFound".to_owned(), Some(false), [0, 0, 0]),
        ),
    ];
    for (change, expected) in cases {
        assert_eq!(of(change), expected);
    }
    // A scale-out that has not reached the StatefulSet.
    let mut inputs = inputs();
    inputs.replicas = 5;
    inputs.generation = 2;
    let reported = status(&inputs, at(0)).status;
    assert_eq!(reported.ready, Some(true));
    assert_eq!(condition(&reported, Kind::AllMembersUpdated).0, "False");
    inputs.stateful_set = Lookup::Unknown("no connection".to_owned());
    inputs.previous = reported;
    let reported = status(&inputs, at(0)).status;
    assert_eq!(
        (reported.ready, reported.replicas),
        (Some(true), Some(3.into()))
    );
    let updated = find(&reported, Kind::AllMembersUpdated).unwrap();
    assert_eq!(updated.reason, "UnableToFetchStatefulSet");
    assert_eq!(updated.message, "no connection");
}

#[test]
fn repeated_volume_warnings_do_not_change_the_status() {
    let mut inputs = inputs();
    let warn = |first, message: &str| PvcWarning {
        source: "pvc".to_owned(),
        message: message.to_owned(),
        first: at(first),
    };
    let two = vec![warn(3, "c"), warn(1, "a"), warn(2, "b"), warn(9, "c")];
    let pvcs = [
        ("data-e-1".to_owned(), two),
        ("data-e-0".to_owned(), vec![warn(0, "x")]),
        ("data-e-2".to_owned(), Vec::new()),
    ];
    inputs.pvcs = Lookup::Found(pvcs.into_iter().collect());
    let status = status(&inputs, at(0)).status;
    let volumes = find(&status, Kind::DataVolumesReady).unwrap();
    assert_eq!(
        volumes.message,
        "Warning for PVC n/data-e-0: -> Events:\n* pvc reported: x; \
         Warning for PVC n/data-e-1: -> Events:\n* pvc reported: c\n* pvc reported: b"
    );
    inputs.pvcs = Lookup::Unknown("no connection".to_owned());
    let status = super::status(&inputs, at(0)).status;
    let expected = ("Unknown", "UnableToFetchWarningEventsForDataVolumes");
    assert_eq!(condition(&status, Kind::DataVolumesReady), expected);
}

#[test]
fn unknown_members_do_not_count_for_the_cluster_id() {
    let mut inputs = inputs();
    let other = inputs.leases.get_mut(&MemberName::from("e-2")).unwrap();
    other.holder = Some("a2:c2:Member".to_owned());
    let mismatch = |inputs: &StatusInputs| {
        let status = status(inputs, at(60)).status;
        condition(&status, Kind::ClusterIdMismatch).1.to_owned()
    };
    assert_eq!(mismatch(&inputs), "NoClusterIDDetected");
    for lease in inputs.leases.values_mut() {
        lease.renewed = Some(at(1));
    }
    assert_eq!(mismatch(&inputs), "MultipleClusterIDsDetected");
    inputs
        .leases
        .get_mut(&MemberName::from("e-2"))
        .unwrap()
        .renewed = Some(at(0));
    assert_eq!(mismatch(&inputs), "NoClusterIDMismatchDetected");
    inputs.leases.remove(&MemberName::from("e-2"));
    assert_eq!(mismatch(&inputs), "NoClusterIDMismatchDetected");
}

#[test]
fn prefix_applies_to_member_names_but_not_pod_names() {
    let mut inputs = inputs();
    inputs.member_prefix = Some("p".to_owned());
    inputs.leases = std::mem::take(&mut inputs.leases)
        .into_iter()
        .map(|(name, lease)| (MemberName(format!("p-{name}")), lease))
        .collect();
    let status = status(&inputs, at(60)).status;
    assert_eq!(reasons(&status), [("Unknown", "LeaseExpired"); 3]);
    assert_eq!(status.members.unwrap()[1].name, "p-e-1");
}

#[test]
fn a_hibernated_cluster_keeps_its_conditions_and_times() {
    let mut inputs = inputs();
    let awake = status(&inputs, at(0)).status;
    inputs.previous = awake.clone();
    inputs.replicas = 0;
    let asleep = status(&inputs, at(500));
    assert_eq!(
        (asleep.status.members.as_ref(), asleep.next_change),
        (None, None)
    );
    assert_eq!(
        condition(&asleep.status, Kind::Ready),
        ("True", "NotChecked")
    );
    assert_eq!(find(&asleep.status, Kind::BackupReady), None);
    let times = |status: &EtcdStatus| -> Vec<_> {
        let all = status.conditions.clone().unwrap_or_default();
        all.into_iter().map(|it| it.last_transition_time).collect()
    };
    assert_eq!(times(&asleep.status), times(&awake));
    inputs.previous = asleep.status.clone();
    assert_eq!(status(&inputs, at(900)).status, asleep.status);
}

#[test]
fn a_resumed_cluster_has_not_lost_its_quorum() {
    let mut inputs = inputs();
    inputs.previous = status(&inputs, at(0)).status;
    inputs.replicas = 0;
    inputs.previous = status(&inputs, at(500)).status;
    inputs.replicas = 3;
    // The Leases are unchanged.
    let woken = status(&inputs, at(1000)).status;
    assert_eq!(
        condition(&woken, Kind::Ready),
        ("Unknown", "QuorumNotFormed")
    );
    inputs.previous = woken;
    let silent = || Answer::Silent("refused".to_owned());
    let mut lonely = answer(0);
    lonely.leader = MemberId::NONE;
    inputs.live = Some(live([Answer::Status(lonely), silent(), silent()]));
    let woken = status(&inputs, at(1001)).status;
    assert_eq!(
        condition(&woken, Kind::Ready),
        ("Unknown", "QuorumNotFormed")
    );
    inputs.pods.clear();
    let overdue = status(&inputs, at(1120)).status;
    assert_eq!(
        condition(&overdue, Kind::Ready),
        ("False", "QuorumNotFormed")
    );
}

#[test]
fn scaling_completes_when_new_members_are_ready() {
    let reported = |inputs: &StatusInputs| {
        let status = status(inputs, at(1)).status;
        let condition = find(&status, Kind::ScaleOperationComplete);
        let message = condition.map(|it| (it.status.clone(), it.reason.clone()));
        (status, message)
    };
    let message = |status: &str, reason: &str| Some((status.to_owned(), reason.to_owned()));
    let mut inputs = inputs();
    assert_eq!(reported(&inputs).1, None);
    // Resuming from hibernation.
    set(&mut inputs).wanted = 0;
    assert_eq!(reported(&inputs).1, None);
    set(&mut inputs).wanted = 1;
    let last = inputs.leases.remove(&MemberName("e-2".to_owned()));
    let (status, begun) = reported(&inputs);
    assert_eq!(begun, message("False", "ScalingOut"));
    // The StatefulSet is scaled out, but one member is still missing.
    inputs.previous = status;
    set(&mut inputs).wanted = 3;
    let (status, under_way) = reported(&inputs);
    assert_eq!(under_way, message("False", "ScalingOut"));
    inputs.previous = status;
    inputs
        .leases
        .insert(MemberName("e-2".to_owned()), last.unwrap());
    let (status, done) = reported(&inputs);
    assert_eq!(done, message("True", "NoScaleOperation"));
    inputs.previous = status;
    assert_eq!(reported(&inputs).1, done);
    // A blocked scale-in does not forbid a scale-out.
    let blocker = ScaleInBlocker::Task("t".to_owned());
    inputs.scale_in = Some(ScaleIn {
        members: 1,
        of_source: false,
        waits: Some(blocker),
    });
    let (status, waits) = reported(&inputs);
    assert_eq!(waits, message("False", "TaskAtWork"));
    inputs.previous = status;
    let before = inputs.scale_in.take();
    assert_eq!(reported(&inputs).1, done);
    // During a scale-in, the remaining members may restart at the end.
    inputs.scale_in = before.map(|it| ScaleIn { waits: None, ..it });
    let (status, leave) = reported(&inputs);
    assert_eq!(leave, message("False", "ScalingIn"));
    inputs.previous = status;
    inputs.scale_in = None;
    inputs.leases.clear();
    let (status, left) = reported(&inputs);
    assert_eq!(left, done);
    // The same applies to the members of a source cluster.
    inputs.previous = status;
    inputs.scale_in = Some(ScaleIn {
        members: 1,
        of_source: true,
        waits: None,
    });
    let (status, leaving) = reported(&inputs);
    assert_eq!(leaving, message("False", "BootstrapMembersRemoval"));
    (inputs.previous, inputs.scale_in) = (status, None);
    assert_eq!(reported(&inputs).1, done);
}

#[test]
fn without_runtime_components_the_status_is_unchanged() {
    let mut inputs = inputs();
    inputs.runtime_components = false;
    let reported = status(&inputs, at(1000));
    assert_eq!(
        (reported.status, reported.next_change),
        (inputs.previous, None)
    );
}

#[test]
fn a_cluster_that_never_starts_reports_the_reason_and_is_not_ready() {
    let mut inputs = inputs();
    inputs.pods.clear();
    for lease in inputs.leases.values_mut() {
        *lease = MemberLease {
            start: Some("run recover".to_owned()),
            ..MemberLease::default()
        };
    }
    let reason = Some("e-0, e-1, e-2: run recover");
    for (second, ready, reported) in [
        (0, "Unknown", None),
        (15, "Unknown", reason),
        (120, "False", reason),
        (121, "False", reason),
    ] {
        inputs.previous = status(&inputs, at(second)).status;
        assert_eq!(
            condition(&inputs.previous, Kind::Ready).0,
            ready,
            "{second}"
        );
        assert_eq!(not_started(&inputs.previous), reported, "{second}");
    }
    assert!(
        find(&inputs.previous, Kind::Ready)
            .unwrap()
            .message
            .ends_with("run recover")
    );
}

#[test]
fn members_that_deny_access_are_ready_as_long_as_their_pods_are() {
    let report = r#"{"version":"3.6.15","hasUsers":true,"progress":"Denied"}"#;
    for (is_ready, reason) in [(true, "Quorate"), (false, "QuorumLost")] {
        let mut inputs = inputs();
        inputs.live = Some(live(
            [(); 3].map(|()| Answer::Silent("user name is empty".to_owned())),
        ));
        for (lease, pod) in inputs.leases.values_mut().zip(inputs.pods.values_mut()) {
            (lease.auth, pod.is_ready) = (serde_json::from_str(report).unwrap(), is_ready);
        }
        assert_eq!(
            find(&status(&inputs, at(3600)).status, Kind::Ready)
                .unwrap()
                .reason,
            reason
        );
    }
}
