use super::*;
use crate::etcd::cluster::AlarmKind;
use crate::problem::Diagnostic as _;
use druid_upgrade::examples::{self, Changed as _, OLD, name};

/// What a comparison of all data finds.
pub(super) fn hashes(same: bool) -> DeepReads {
    DeepReads::Data(if same {
        Hashes::Equal {
            revision: 7,
            hash: 1,
        }
    } else {
        Hashes::Different {
            revision: 7,
            hashes: <_>::default(),
        }
    })
}

/// Three members that are well, of which `m1` leads, and the data was compared.
fn seen() -> Observation {
    Observation {
        deep_reads: hashes(true),
        snapshot: SnapshotWork::Taken,
        ..examples::seen(OLD)
    }
}

/// What comes next if these stay.
fn next(seen: &Observation, stay: &[u64]) -> Step {
    let (stay, leave): (BTreeSet<_>, _) = (1..=5).partition(|it| stay.contains(it));
    decide(&ScaleInInputs {
        seen,
        stay: &stay.into_iter().map(name).collect(),
        leave: &leave.into_iter().map(name).collect(),
        suspended: false,
        task: None,
        rolling: false,
        snapshot: true,
    })
}

fn leaves(step: Step) -> Option<MemberName> {
    let Step::Remove(member) = step else {
        return None;
    };
    Some(member.name)
}

fn waits(step: Step) -> &'static str {
    let Step::Wait(why) = step else {
        panic!("{step:?}");
    };
    assert!(!why.remedy().is_empty());
    why.code()
}

#[test]
fn the_last_follower_leaves_first_and_the_leader_last_after_it_has_handed_over() {
    let mut seen = seen();
    assert_eq!(leaves(next(&seen, &[1])), Some(name(3)));
    assert_eq!(leaves(next(&seen, &[2])), Some(name(3)));
    assert_eq!(next(&seen, &[1, 2, 3]), Step::Done);
    let Answered::Known(listed) = &mut seen.etcd.membership else {
        panic!()
    };
    listed.pop();
    let (from, to) = (name(1), name(2));
    assert_eq!(next(&seen, &[2]), Step::MoveLeader { from, to });
    // A learner, and who serves nobody, leave before all.
    let mut seen = self::seen();
    seen.silent(2);
    assert_eq!(leaves(next(&seen, &[1])), Some(name(2)));
    let Answered::Known(listed) = &mut seen.etcd.membership else {
        panic!()
    };
    listed[2].learner = true;
    assert_eq!(leaves(next(&seen, &[1])), Some(name(3)));
}

#[test]
fn nobody_leaves_as_long_as_anything_stands_against_it() {
    let of = |change: &dyn Fn(&mut Observation)| {
        let mut seen = seen();
        change(&mut seen);
        waits(next(&seen, &[1]))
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

    let mut seen = seen();
    seen.snapshot = SnapshotWork::Absent;
    assert_eq!(next(&seen, &[1]), Step::TakeSnapshot);
    seen.snapshot = SnapshotWork::Taken;
    seen.deep_reads = DeepReads::Nothing;
    assert_eq!(next(&seen, &[1]), Step::Compare);
    // One that is silent, and stays no more, would leave a quorum of one of two.
    let (stay, leave) = ([name(1)].into(), [name(3)].into());
    seen.deep_reads = hashes(true);
    seen.silent(2);
    let mut inputs = ScaleInInputs {
        seen: &seen,
        stay: &stay,
        leave: &leave,
        suspended: false,
        task: None,
        rolling: false,
        snapshot: false,
    };
    assert_eq!(waits(decide(&inputs)), "NoMajorityLeft");
    inputs.rolling = true;
    assert_eq!(waits(decide(&inputs)), "PodsChange");
    let nobody_leaves = ScaleInInputs {
        leave: &BTreeSet::new(),
        ..inputs
    };
    assert_eq!(decide(&nobody_leaves), Step::Done);
    inputs.task = Some("recover");
    assert_eq!(waits(decide(&inputs)), "TaskAtWork");
    inputs.suspended = true;
    assert_eq!(waits(decide(&inputs)), "Suspended");
}
