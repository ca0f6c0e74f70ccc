//! Tests for `etcds::scale_in`.

use druid_upgrade::etcd::cluster::AlarmKind;
use druid_upgrade::examples::{self, Changed as _, OLD, name};
use druid_upgrade::problem::Diagnostic as _;

use super::*;
use crate::arbiter::Activity;

/// Returns the result of a hash comparison.
pub(super) fn hashes(same: bool) -> DeepReads {
    DeepReads::Data(if same {
        Hashes::Equal { revision: 7 }
    } else {
        Hashes::Different {
            revision: 7,
            hashes: <_>::default(),
        }
    })
}

/// Returns three healthy members with matching hashes. `m1` is the leader.
fn seen() -> Observation {
    Observation {
        deep_reads: hashes(true),
        snapshot: SnapshotWork::Taken,
        ..examples::seen(OLD)
    }
}

/// Returns the next step if the members in `stay` remain.
fn next(seen: &Observation, stay: &[u64]) -> ScaleInStep {
    let (stay, leave): (BTreeSet<_>, _) = (1..=5).partition(|it| stay.contains(it));
    decide(&ScaleInInputs {
        observed: seen,
        stay: &stay.into_iter().map(name).collect(),
        leave: &leave.into_iter().map(name).collect(),
        suspended: false,
        blocker: None,
        requires_snapshot: true,
        required_health: RequiredHealth::All,
    })
}

fn removed_member(step: ScaleInStep) -> Option<MemberName> {
    let ScaleInStep::Remove(member) = step else {
        return None;
    };
    Some(member.name)
}

fn blocker_code(step: ScaleInStep) -> &'static str {
    let ScaleInStep::Wait(why) = step else {
        panic!("{step:?}");
    };
    assert!(!why.remedy().is_empty());
    why.code()
}

#[test]
fn broken_link_blocks_a_scale_in_only_if_both_members_remain() {
    let mut seen = seen();
    seen.cut(2, 3);
    assert_eq!(blocker_code(next(&seen, &[2, 3])), "LinkDown");
    assert_eq!(removed_member(next(&seen, &[2])), Some(name(3)));
}

#[test]
fn unreadable_metrics_delay_a_scale_in_only_while_a_pod_is_new() {
    let mut seen = seen();
    seen.status(2).active_peers = None;
    assert_eq!(removed_member(next(&seen, &[1, 2])), Some(name(3)));

    seen.etcd.has_new_pod = true;
    assert_eq!(blocker_code(next(&seen, &[1, 2])), "LinkSettling");
}

#[test]
fn followers_are_removed_first_and_the_leader_after_a_leadership_transfer() {
    let mut seen = seen();
    assert_eq!(removed_member(next(&seen, &[1])), Some(name(3)));
    assert_eq!(removed_member(next(&seen, &[2])), Some(name(3)));
    assert_eq!(next(&seen, &[1, 2, 3]), ScaleInStep::Done);
    let Answered::Known(listed) = &mut seen.etcd.membership else {
        panic!()
    };
    listed.pop();
    let (from, to) = (name(1), name(2));
    assert_eq!(next(&seen, &[2]), ScaleInStep::MoveLeader { from, to });
    // Learners and unhealthy members are removed first.
    let mut seen = self::seen();
    seen.silent(2);
    assert_eq!(removed_member(next(&seen, &[1])), Some(name(2)));
    let Answered::Known(listed) = &mut seen.etcd.membership else {
        panic!()
    };
    listed[2].learner = true;
    assert_eq!(removed_member(next(&seen, &[1])), Some(name(3)));
}

#[test]
fn every_blocker_prevents_a_removal() {
    let of = |change: &dyn Fn(&mut Observation)| {
        let mut seen = seen();
        change(&mut seen);
        blocker_code(next(&seen, &[1]))
    };
    let no = || "no".to_owned();
    assert_eq!(of(&|it| it.silent(1)), "MemberUnwell");
    assert_eq!(of(&|it| it.alarm(AlarmKind::NoSpace)), "AlarmActive");
    assert_eq!(
        of(&|it| it.etcd.alarms = Answered::Unknown(no())),
        "MembersUnknown"
    );
    assert_eq!(
        of(&|it| it.etcd.membership = Answered::Unknown(no())),
        "MembersUnknown"
    );
    assert_eq!(of(&|it| it.deep_reads = hashes(false)), "DataDiffers");
    let silent = || DeepReads::Data(Hashes::Unknown(no()));
    assert_eq!(of(&|it| it.deep_reads = silent()), "DataNotComparable");
    assert_eq!(
        of(&|it| it.snapshot = SnapshotWork::Taking),
        "SnapshotTaking"
    );
    let failed = || SnapshotWork::Failed(no());
    assert_eq!(of(&|it| it.snapshot = failed()), "SnapshotFailed");
    let nameless = |it: &mut Observation| {
        if let Answered::Known(listed) = &mut it.etcd.membership {
            listed[2].name = MemberName(String::new());
        }
    };
    assert_eq!(of(&nameless), "MemberNeverStarted");
}

#[test]
fn a_removal_waits_for_its_checks_and_for_other_operations() {
    let mut seen = seen();
    seen.snapshot = SnapshotWork::Absent;
    assert_eq!(next(&seen, &[1]), ScaleInStep::TakeSnapshot);
    seen.snapshot = SnapshotWork::Taken;
    seen.deep_reads = DeepReads::Nothing;
    assert_eq!(next(&seen, &[1]), ScaleInStep::Compare);
    // With an unresponsive member that is in neither set, only one of two voters would be healthy.
    let (stay, leave) = ([name(1)].into(), [name(3)].into());
    seen.deep_reads = hashes(true);
    seen.silent(2);
    let mut inputs = ScaleInInputs {
        observed: &seen,
        stay: &stay,
        leave: &leave,
        suspended: false,
        blocker: None,
        requires_snapshot: false,
        required_health: RequiredHealth::All,
    };
    assert_eq!(blocker_code(decide(&inputs)), "NoMajorityLeft");
    let claim = |activity, task: Option<&str>| Claim {
        task: task.map(str::to_owned),
        ..Claim::request(activity, jiff::Timestamp::UNIX_EPOCH)
    };
    let update = claim(Activity::Update, None);
    let maintenance = claim(Activity::Maintenance, Some("defragment"));
    let recovery = claim(Activity::Recovery, Some("recover"));
    inputs.blocker = Some(&update);
    assert_eq!(blocker_code(decide(&inputs)), "PodsChange");
    let nobody_leaves = ScaleInInputs {
        leave: &BTreeSet::new(),
        ..inputs
    };
    assert_eq!(decide(&nobody_leaves), ScaleInStep::Done);
    let during = |task| {
        decide(&ScaleInInputs {
            blocker: Some(task),
            ..nobody_leaves
        })
    };
    assert_eq!(during(&maintenance), ScaleInStep::Done);
    assert_eq!(blocker_code(during(&recovery)), "TaskAtWork");
    inputs.blocker = Some(&maintenance);
    assert_eq!(blocker_code(decide(&inputs)), "TaskAtWork");
    inputs.suspended = true;
    assert_eq!(blocker_code(decide(&inputs)), "Suspended");
}
