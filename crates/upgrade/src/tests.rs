//! Tests each rule at its boundaries. `tests/exhaustive` covers the interaction of the rules.
#![allow(
    clippy::too_many_lines,
    clippy::type_complexity,
    clippy::semicolon_if_nothing_returned,
    clippy::wildcard_enum_match_arm,
    reason = "tables of cases"
)]

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::*;
use crate::etcd::cluster::{
    AlarmKind, Answered, Hashes, Listed, Process, SnapshotWork, Switch, Verifier,
};
use crate::etcd::member::MemberId;
use crate::etcd::member_template::{MemberTemplate, TemplateHash};
use crate::etcd::version::Version;
pub(super) use crate::examples::*;
use crate::problem::Diagnostic as _;
use crate::refusal::Refusal;

pub(super) fn step(want: &DesiredState, record: &Record, seen: &Observation) -> Step {
    decide(want, record, seen, NOW).step
}

/// The step of a stopped upgrade, which must first return the template to the old version.
pub(super) fn stopped(want: &DesiredState, record: &Record, seen: &Observation) -> Step {
    assert_eq!(step(want, record, seen), Step::Act(Act::SetTemplate(OLD)));
    let mut seen = seen.clone();
    seen.template.version = OLD;
    step(want, record, &seen)
}

pub(super) fn why(step: &Step) -> &WaitReason {
    match step {
        Step::Wait(wait) => &wait.why,
        other => panic!("{other}"),
    }
}

pub(super) fn restart(number: u64, incarnation: u64) -> Step {
    Step::Act(Act::Restart {
        member: name(number),
        incarnation,
    })
}

#[test]
fn cluster_on_the_target_needs_no_step() {
    let record = Record::new(MemberTemplate::plain(OLD), NOW);
    let decision = decide(&want(OLD), &record, &seen(OLD), NOW);
    assert_eq!(
        decision,
        Decision {
            record: record.clone(),
            step: Step::Done
        }
    );
    let mut down = seen(OLD);
    down.silent(2);
    down.processes.insert(name(2), Process::Absent);
    assert_eq!(decide(&want(OLD), &record, &down, NOW).step, Step::Done);
}

#[test]
fn upgrade_runs_its_steps_in_order() {
    let want = want(NEW);
    let mut seen = seen(OLD);
    let mut record = Record::new(MemberTemplate::plain(OLD), NOW);
    let mut message = Vec::new();
    let mut needs = Needs::Nothing;
    for _ in 0..40 {
        seen.deep_reads = match &needs {
            Needs::Nothing => DeepReads::Nothing,
            Needs::Preflight => seen.clone().with_preflight().deep_reads,
            Needs::Data => DeepReads::Data(EQUAL),
            Needs::Member(member) => DeepReads::Member {
                name: member.clone(),
                write: Answered::Known(()),
                hashes: EQUAL,
            },
        };
        let decision = decide(&want, &record, &seen, NOW);
        record = decision.record;
        message.push(format!("{:?}: {}", record.phase, decision.step));
        needs = Needs::Nothing;
        match decision.step {
            Step::Done => break,
            Step::Observe(more) => needs = more,
            Step::Wait(_) => {
                for number in 1..=3 {
                    seen.status(number).cluster_version = Some(NEW.minor);
                }
            }
            Step::Act(act) => match act {
                Act::TakeSnapshot(name) => {
                    (seen.snapshot_name, seen.snapshot) = (name, SnapshotWork::Taken);
                }
                Act::VerifySnapshot(_) => {
                    seen.snapshot = SnapshotWork::Verified {
                        revision: 50,
                        bytes: 1,
                        sha256: "00".to_owned(),
                    };
                }
                Act::SetTemplate(version) => seen.template = MemberTemplate::plain(version),
                Act::MoveLeader { to, .. } => {
                    let to = seen.etcd.members[&to].status().unwrap().id;
                    for number in 1..=3 {
                        seen.status(number).leader = to;
                    }
                }
                Act::Restart {
                    member,
                    incarnation,
                } => {
                    let number = member.0[1..].parse().unwrap();
                    seen.runs(number, seen.template.version, incarnation + 1);
                }
                Act::StartDowngradeJob(_) | Act::CancelDowngradeJob | Act::ForceRaftSnapshot => {
                    panic!("{message:#?}")
                }
            },
            Step::Refuse(_) | Step::Halt(_) => panic!("{message:#?}"),
        }
    }
    let expected = [
        "Preflight: run the preflight checks",
        "Snapshot: take full snapshot upgrade-1-try-1",
        "Snapshot: verify snapshot upgrade-1-try-1",
        "Rolling: set the member template to 3.5.27",
        "Rolling: restart m3",
        "Rolling: check writes and data of m3",
        "Rolling: restart m2",
        "Rolling: check writes and data of m2",
        "Rolling: transfer leadership from m1 to m3",
        "Rolling: restart m1",
        "Rolling: check writes and data of m1",
        "AwaitingClusterVersion: wait: all members run the target; m1 reports cluster version 3.4, \
         expected 3.5",
        "AwaitingClusterVersion: compare the data of all members",
        "Done: done",
    ];
    assert_eq!(message, expected);
    assert!(
        record
            .members
            .values()
            .all(|phase| *phase == MemberPhase::Replaced)
    );
    assert_eq!((record.members.len(), record.current), (3, None));
}

/// Returns hashes in which only `m3` differs, unless `second` differs too.
fn hashes_with_diverged_member(second: u32) -> Hashes {
    Hashes::Different {
        revision: 50,
        hashes: [(name(1), 1), (name(2), second), (name(3), 3)].into(),
    }
}

fn with_diverged_member(mut seen: Observation) -> Observation {
    seen.status(3).ready = Err("its pod is not ready".to_owned());
    seen.with_diverged([name(3)].into())
}

#[test]
fn diverged_member_blocks_an_upgrade_but_no_rollback() {
    for (from, to, second, is_blocked) in [
        (OLD, NEW, 1, true),
        (NEW, OLD, 1, false),
        (NEW, OLD, 2, true),
    ] {
        let hashes = hashes_with_diverged_member(second);

        let mut before = with_diverged_member(seen(from)).with_preflight();
        let DeepReads::Preflight(reads) = &mut before.deep_reads else {
            panic!("no preflight");
        };
        reads.hashes = hashes.clone();
        let record = Record::new(MemberTemplate::plain(from), NOW);
        let first = step(&want(to), &record, &before);
        assert_eq!(matches!(first, Step::Refuse(_)), is_blocked, "{first}");

        let (record, restarted) = replacing(from, to);
        let restarted =
            with_diverged_member(restarted).with_deep_reads_of(3, Answered::Known(()), hashes);
        let decision = decide(&want(to), &record, &restarted, NOW);
        let halt = decision.record.halt;
        assert_eq!(halt.is_some(), is_blocked, "{halt:?}");
        assert!(
            is_blocked
                || decision
                    .record
                    .current
                    .is_none_or(|it| it.member != name(3))
        );
    }
}

#[test]
fn diverged_member_does_not_succeed_the_leader() {
    let mut seen = seen(NEW);
    seen.template = MemberTemplate::plain(OLD);
    seen.runs(2, OLD, 2);
    seen.runs(3, OLD, 2);
    let record = Record {
        touched: true,
        ..ready(NEW, OLD)
    };

    let transfer = Act::MoveLeader {
        from: name(1),
        to: name(2),
    };
    let seen = with_diverged_member(seen);
    assert_eq!(step(&want(OLD), &record, &seen), Step::Act(transfer));
}

#[test]
fn refusal_is_reevaluated() {
    let mut sick = seen(OLD);
    sick.alarm(AlarmKind::NoSpace);
    let refused = decide(
        &want(NEW),
        &Record::new(MemberTemplate::plain(OLD), NOW),
        &sick.with_preflight(),
        NOW,
    );
    let Step::Refuse(refusals) = &refused.step else {
        panic!("{}", refused.step)
    };
    assert_eq!(refusals[0].code(), "AlarmActive");
    assert_eq!(
        (refused.record.attempt, refused.record.phase),
        (1, Phase::Preflight)
    );
    let again = decide(
        &want(NEW),
        &refused.record,
        &seen(OLD).with_preflight(),
        NOW,
    );
    assert_eq!(
        again.step,
        Step::Act(Act::TakeSnapshot("upgrade-1-try-1".to_owned()))
    );
}

#[test]
fn the_job_of_the_previous_rollback_has_15_seconds_to_end() {
    let mut seen = seen(NEW).with_preflight();
    let DeepReads::Preflight(reads) = &mut seen.deep_reads else {
        panic!()
    };
    reads.downgrade.insert(name(1), Answered::Known(Switch::On));
    let succeeded = Record::new(
        MemberTemplate::plain(NEW),
        NOW - SignedDuration::from_hours(1),
    );

    let first = decide(&want(OLD), &succeeded, &seen, NOW);
    assert_eq!(why(&first.step).code(), "PreflightUnknown");

    let end = NOW + SignedDuration::from_secs(15);
    let before_end = end - SignedDuration::from_nanos(1);
    let last = decide(&want(OLD), &first.record, &seen, before_end);
    assert_eq!(why(&last.step).code(), "PreflightUnknown");
    assert_eq!(
        decide(&want(OLD), &first.record, &seen, end).step,
        Step::Refuse(vec![Refusal::DowngradeInProgress { member: name(1) }])
    );

    seen.alarm(AlarmKind::Corrupt);
    assert!(matches!(
        step(&want(OLD), &succeeded, &seen),
        Step::Refuse(_)
    ));
}

#[test]
fn no_snapshot_is_taken_without_a_verifier() {
    let mut seen = seen(OLD).with_preflight();
    let DeepReads::Preflight(deep) = &mut seen.deep_reads else {
        panic!("{:?}", seen.deep_reads);
    };
    deep.verifier = Some(Answered::Known(Verifier::Foreign));
    let record = Record::new(MemberTemplate::plain(OLD), NOW);
    let refused = decide(&want(NEW), &record, &seen, NOW);
    assert_eq!(
        refused.step,
        Step::Refuse(vec![Refusal::SidecarCannotVerify])
    );
    assert_eq!(refused.record.snapshot, record.snapshot);
}

#[test]
fn inconclusive_preflight_waits() {
    let mut unknown = seen(OLD).with_preflight();
    let DeepReads::Preflight(deep) = &mut unknown.deep_reads else {
        panic!()
    };
    deep.auth = Answered::Unknown("deadline".to_owned());
    let first = decide(
        &want(NEW),
        &Record::new(MemberTemplate::plain(OLD), NOW),
        &unknown,
        NOW,
    );
    let step = &first.step;
    assert!(
        matches!(why(step), WaitReason::PreflightUnknown(_)),
        "{step}"
    );

    // Each retry starts with an observation.
    let late = NOW + Limits::default().wait + SignedDuration::from_nanos(1);
    let observe = decide(&want(NEW), &first.record, &seen(OLD), late);
    assert_eq!(observe.step, Step::Observe(Needs::Preflight));
    let last = decide(&want(NEW), &observe.record, &unknown, late);
    let Step::Wait(wait) = &last.step else {
        panic!("{}", last.step)
    };
    assert_eq!((wait.since, wait.overdue), (NOW, true));
}

#[test]
fn preflight_expires_until_the_first_restart() {
    let age = Limits::default().preflight_age;
    let mut record = ready(OLD, NEW);
    let template = Step::Act(Act::SetTemplate(NEW));
    let at = |record: &Record, now| decide(&want(NEW), record, &seen(OLD), now).step;
    assert_eq!(at(&record, NOW + age), template);
    let late = NOW + age + SignedDuration::from_nanos(1);
    assert_eq!(at(&record, late), Step::Observe(Needs::Preflight));
    record.touched = true;
    assert_eq!(at(&record, late), template);
}

#[test]
fn snapshot_expires_until_the_first_restart() {
    let age = Limits::default().snapshot_age;
    let mut record = ready(OLD, NEW);
    let at = |record: &Record, now| {
        let record = Record {
            cleared: Some(now),
            ..record.clone()
        };
        decide(&want(NEW), &record, &seen(OLD), now).step
    };
    let template = Step::Act(Act::SetTemplate(NEW));
    assert_eq!(at(&record, NOW + age), template);
    let late = NOW + age + SignedDuration::from_nanos(1);
    assert_eq!(
        at(&record, late),
        Step::Act(Act::TakeSnapshot("upgrade-1-try-2".to_owned()))
    );
    record.touched = true;
    assert_eq!(at(&record, late), template);
}

/// Returns the step for a snapshot in this state, and the failure count.
fn with_snapshot(work: SnapshotWork, failures: u32, now: Timestamp) -> (Step, u32) {
    let mut record = ready(OLD, NEW);
    record.cleared = Some(now);
    record.snapshot.failures = failures;
    record.snapshot.state = SnapshotState::Asked { floor: 50, at: NOW };
    record.begun = Some((record.snapshot_name(), NOW));
    let mut seen = seen(OLD);
    (seen.snapshot_name, seen.snapshot) = ("upgrade-1-try-1".to_owned(), work);
    let decision = decide(&want(NEW), &record, &seen, now);
    (decision.step, decision.record.snapshot.failures)
}

#[test]
fn three_failed_snapshots_halt() {
    let verified = |revision| SnapshotWork::Verified {
        revision,
        bytes: 1,
        sha256: String::new(),
    };
    let next = || Step::Act(Act::TakeSnapshot("upgrade-1-try-2".to_owned()));
    let bad = || {
        [
            SnapshotWork::Failed("full".to_owned()),
            SnapshotWork::Damaged("digest".to_owned()),
            verified(49),
        ]
    };
    for work in bad() {
        let later = NOW + SignedDuration::from_secs(30);
        assert_eq!(with_snapshot(work, 1, later), (next(), 2));
    }
    for work in bad() {
        let (step, failures) = with_snapshot(work, 2, NOW);
        assert!(
            matches!(&step, Step::Halt(Halt::SnapshotFailed { failures: 3, .. })),
            "{step}"
        );
        assert_eq!(failures, 3);
    }
    assert_eq!(
        with_snapshot(verified(50), 2, NOW).0,
        Step::Act(Act::SetTemplate(NEW))
    );
    let (step, failures) = with_snapshot(SnapshotWork::Rejected("busy".to_owned()), 2, NOW);
    assert!(
        matches!(why(&step), WaitReason::SnapshotRejected { .. }),
        "{step}"
    );
    assert_eq!(failures, 2);
}

#[test]
fn a_failed_snapshot_is_retried_after_a_backoff_that_doubles() {
    let retry = Step::Act(Act::TakeSnapshot("upgrade-1-try-2".to_owned()));
    let failed =
        |failures, at| with_snapshot(SnapshotWork::Failed("full".to_owned()), failures, at);
    let instant = SignedDuration::from_nanos(1);
    for (failures, seconds) in [(0, 15), (1, 30)] {
        let due = NOW + SignedDuration::from_secs(seconds);
        for early in [NOW, due - instant] {
            let (step, counted) = failed(failures, early);
            assert_eq!((why(&step).code(), counted), ("SnapshotBackoff", failures));
        }
        assert_eq!(failed(failures, due), (retry.clone(), failures + 1));
        // The clock was set back.
        assert_eq!(failed(failures, NOW - instant).0, retry);
    }
}

#[test]
fn a_snapshot_has_a_deadline() {
    let limit = Limits::default().snapshot;
    let late = NOW + limit + SignedDuration::from_nanos(1);
    for work in [SnapshotWork::Taking, SnapshotWork::Verifying] {
        let (step, _) = with_snapshot(work.clone(), 0, NOW + limit);
        let Step::Wait(wait) = step else {
            panic!("{step}")
        };
        assert_eq!(wait.deadline, Some(wait.since + limit));
        assert_eq!(with_snapshot(work, 0, late).1, 1);
    }
    let verify = Step::Act(Act::VerifySnapshot("upgrade-1-try-1".to_owned()));
    assert_eq!(with_snapshot(SnapshotWork::Taken, 0, NOW), (verify, 0));
    assert_eq!(with_snapshot(SnapshotWork::Taken, 0, late).1, 1);
    let take = Step::Act(Act::TakeSnapshot("upgrade-1-try-1".to_owned()));
    assert_eq!(with_snapshot(SnapshotWork::Absent, 0, NOW), (take, 0));
    assert_eq!(with_snapshot(SnapshotWork::Absent, 0, late).1, 1);
}

#[test]
fn snapshot_must_contain_the_revision_at_its_request() {
    let mut cluster = seen(OLD);
    cluster.status(2).revision = 77;
    let record = Record {
        snapshot: Snapshot {
            tries: 0,
            failures: 0,
            state: SnapshotState::Missing,
        },
        ..ready(OLD, NEW)
    };
    let asked = decide(&want(NEW), &record, &cluster, NOW).record;
    assert_eq!(
        asked.snapshot.state,
        SnapshotState::Asked { floor: 77, at: NOW }
    );
    cluster.status(2).revision = 90;
    let again = decide(&want(NEW), &asked, &cluster, after(1));
    assert_eq!(
        again.step,
        Step::Act(Act::TakeSnapshot("upgrade-1-try-1".to_owned()))
    );
    assert_eq!(
        again.record.snapshot.state,
        SnapshotState::Asked { floor: 90, at: NOW }
    );
    cluster.status(2).revision = 60;
    let lower = decide(&want(NEW), &again.record, &cluster, after(1)).record;
    assert_eq!(lower.snapshot.state, again.record.snapshot.state);
}

#[test]
fn no_snapshot_without_a_store_or_for_a_rollback() {
    let none = Snapshot {
        tries: 0,
        failures: 0,
        state: SnapshotState::Missing,
    };
    let up = Record {
        snapshot: none.clone(),
        ..ready(OLD, NEW)
    };
    let no_store = DesiredState {
        snapshot: false,
        ..want(NEW)
    };
    assert_eq!(
        step(&no_store, &up, &seen(OLD)),
        Step::Act(Act::SetTemplate(NEW))
    );
    let back = Record {
        snapshot: none,
        ..ready(NEW, OLD)
    };
    assert_eq!(
        step(&want(OLD), &back, &seen(NEW)),
        Step::Act(Act::SetTemplate(OLD))
    );
}

#[test]
fn a_halt_stays_until_its_own_attempt_is_acknowledged() {
    let halt = Halt::SnapshotFailed {
        failures: 3,
        last: "full".to_owned(),
    };
    let record = Record {
        attempt: 4,
        halt: Some(halt.clone()),
        ..ready(OLD, NEW)
    };
    for acknowledged in [0, 3, 5] {
        let want = DesiredState {
            acknowledged,
            ..want(NEW)
        };
        assert_eq!(step(&want, &record, &seen(OLD)), Step::Halt(halt.clone()));
    }
    let cleared = DesiredState {
        acknowledged: 4,
        ..want(NEW)
    };
    let next = decide(&cleared, &record, &seen(OLD), NOW).record;
    assert_eq!(
        (next.attempt, next.from.version, next.to.version),
        (5, OLD, NEW)
    );
    assert_eq!((next.halt, next.snapshot.failures), (None, 0));
    let other = decide(&want(OLD), &record, &seen(OLD), NOW);
    assert_eq!(
        (other.step, other.record.attempt),
        (Step::Observe(Needs::Data), 5)
    );
    assert_eq!(
        (other.record.from.version, other.record.to.version),
        (NEW, OLD)
    );
}

#[test]
fn member_leaving_the_target_starts_a_new_attempt() {
    let mut drifted = seen(NEW);
    drifted.runs(2, OLD, 1);
    let next = decide(
        &want(NEW),
        &Record::new(MemberTemplate::plain(NEW), NOW),
        &drifted,
        NOW,
    )
    .record;
    assert_eq!(
        (next.attempt, next.from.version, next.to.version),
        (1, OLD, NEW)
    );
    // The other members run the target, so the mixed versions are allowed.
    assert!(next.continues_unfinished_attempt());
}

#[test]
fn member_that_reaches_the_target_early_does_not_block_the_upgrade() {
    let asked = decide(
        &want(NEW),
        &Record::new(MemberTemplate::plain(OLD), NOW),
        &seen(OLD),
        NOW,
    );
    assert_eq!(asked.step, Step::Observe(Needs::Preflight));
    let mut ahead = seen(OLD);
    ahead.runs(2, NEW, 1);
    let next = decide(&want(NEW), &asked.record, &ahead.with_preflight(), NOW);
    assert!(
        matches!(next.step, Step::Act(Act::TakeSnapshot(_))),
        "{}",
        next.step
    );
}

#[test]
fn unfinished_attempt_is_inherited_only_between_its_versions() {
    let (record, seen) = replacing(OLD, NEW);
    let settled = Record {
        current: None,
        ..record
    };
    let back = decide(&want(OLD), &settled, &seen, NOW);
    assert!(back.record.continues_unfinished_attempt());
    assert_eq!(
        (back.record.from.version, back.record.to.version),
        (NEW, OLD)
    );
    assert_eq!(back.step, Step::Act(Act::SetTemplate(OLD)));
    let third = Version::new(3, 5, 34);
    let other = decide(&want(third), &settled, &seen.clone().with_preflight(), NOW);
    assert!(!other.record.continues_unfinished_attempt());
    let other = stopped(&want(third), &settled, &seen.clone().with_preflight());
    let Step::Refuse(refusals) = &other else {
        panic!("{other}")
    };
    assert!(
        refusals
            .iter()
            .any(|refusal| refusal.code() == "VersionSkew"),
        "{refusals:?}"
    );
    let forward = decide(&want(NEW), &back.record, &seen.with_preflight(), NOW);
    assert!(forward.record.continues_unfinished_attempt());
    assert!(
        matches!(forward.step, Step::Act(Act::TakeSnapshot(_))),
        "{}",
        forward.step
    );
}

#[test]
fn manually_upgraded_member_is_rolled_back_after_a_canceled_upgrade() {
    let record = Record::new(MemberTemplate::plain(OLD), NOW);
    let mut seen = seen(OLD);
    let up = decide(&want(NEW), &record, &seen, NOW).record;
    seen.runs(3, NEW, 2);
    assert_eq!(step(&want(OLD), &up, &seen), restart(3, 2));
    // If the template has the later version, the other members are the manually changed ones.
    seen.template = MemberTemplate::plain(NEW);
    let there = Record::new(MemberTemplate::plain(NEW), NOW);
    assert!(matches!(step(&want(OLD), &there, &seen), Step::Refuse(_)));
}

#[test]
fn reversed_rollback_does_not_bypass_the_upgrade_checks() {
    let (record, mut seen) = replacing(NEW, OLD);
    seen.silent(3);
    let turned = decide(&want(NEW), &record, &seen, NOW);
    assert!(matches!(why(&turned.step), WaitReason::ComingUp { .. }));
    let late = NOW + SignedDuration::from_mins(3);
    let step = decide(&want(NEW), &turned.record, &seen, late).step;
    assert_eq!(step, Step::Act(Act::SetTemplate(NEW)));
}

#[test]
fn manually_changed_member_is_reverted_only_if_all_members_were_changed() {
    let (mut record, mut seen) = replacing(NEW, OLD);
    record.current.as_mut().unwrap().from.template = TemplateHash::manually_changed();
    seen.silent(3);
    let record = decide(&want(OLD), &record, &seen, NOW).record;
    let late = NOW + SignedDuration::from_mins(3);
    let step = decide(&want(OLD), &record, &seen, late).step;
    assert_eq!(step, Step::Act(Act::SetTemplate(NEW)));
    seen.runs(1, OLD, 1);
    for target in [OLD, NEW] {
        let record = decide(&want(target), &record, &seen, NOW).record;
        let step = decide(&want(target), &record, &seen, late).step;
        assert!(matches!(step, Step::Halt(Halt::StaysDown { .. })), "{step}");
    }
}

#[test]
fn rollback_of_an_unfinished_upgrade_requires_a_supported_step() {
    let (bad_old, new) = (Version::new(3, 4, 20), NEW);
    let record = Record {
        touched: true,
        ..ready(bad_old, new)
    };
    let mut mixed = seen(bad_old);
    mixed.runs(3, new, 2);
    let back = decide(&want(bad_old), &record, &mixed, NOW);
    let Step::Refuse(refusals) = &back.step else {
        panic!("{}", back.step)
    };
    assert_eq!(refusals[0].code(), "VersionStepUnsupported");
}

#[test]
fn no_restart_unless_the_cluster_is_known_to_be_healthy() {
    let table: &[(&str, fn(&mut Observation))] = &[
        ("MembershipUnknown", |s| {
            s.etcd.membership = Answered::Unknown("deadline".to_owned())
        }),
        ("MembershipDiffers", |s| {
            let Answered::Known(list) = &mut s.etcd.membership else {
                panic!()
            };
            list.push(Listed {
                id: MemberId(4),
                name: name(4),
                learner: true,
            });
        }),
        ("MembershipDiffers", |s| {
            let Answered::Known(list) = &mut s.etcd.membership else {
                panic!()
            };
            list.pop();
        }),
        ("AlarmsUnknown", |s| {
            s.etcd.alarms = Answered::Unknown("deadline".to_owned())
        }),
        ("AlarmActive", |s| s.alarm(AlarmKind::NoSpace)),
        ("AlarmActive", |s| s.alarm(AlarmKind::Unknown)),
        ("Unhealthy", |s| s.silent(2)),
        ("Unhealthy", |s| drop(s.etcd.members.remove(&name(2)))),
        ("Unhealthy", |s| {
            drop(s.processes.insert(name(2), Process::Absent))
        }),
        ("Unhealthy", |s| {
            let failing = Process::Failing {
                incarnation: 1,
                member_template: MemberTemplate::plain(OLD),
                exits: 1,
                last_words: "fatal".to_owned(),
            };
            s.processes.insert(name(2), failing);
        }),
        ("Unhealthy", |s| s.status(2).learner = true),
        ("Unhealthy", |s| s.status(2).leader = MemberId::NONE),
        ("Unhealthy", |s| s.status(2).ready = Err("no".to_owned())),
        ("Unhealthy", |s| s.status(2).raft_applied_index = 899),
        ("Unhealthy", |s| {
            let Answered::Known(list) = &mut s.etcd.membership else {
                panic!()
            };
            list[1].learner = true;
        }),
        ("Unhealthy", |s| {
            let Answered::Known(list) = &mut s.etcd.membership else {
                panic!()
            };
            list[1].id = MemberId(9);
        }),
        ("NoLeader", |s| {
            (s.status(2).leader, s.status(3).leader) = (MemberId(2), MemberId(3))
        }),
        ("NoLeader", |s| {
            (s.status(2).leader, s.status(3).leader) = (MemberId(9), MemberId(9))
        }),
        ("NoLeader", |s| s.status(2).term = 3),
    ];
    for (expected, mutate) in table {
        for (from, to) in [(OLD, NEW), (NEW, OLD)] {
            let mut spoilt = seen(from);
            mutate(&mut spoilt);
            let step = step(&want(to), &ready(from, to), &spoilt);
            if to == OLD
                && matches!(spoilt.etcd.alarms, Answered::Known(ref a) if a.iter().any(|a| a.kind == AlarmKind::NoSpace))
            {
                assert_eq!(step, Step::Act(Act::SetTemplate(OLD)));
                continue;
            }
            assert_eq!(why(&step).code(), *expected, "{step}");
        }
    }
    let mut lagging = seen(OLD);
    lagging.status(2).raft_applied_index = 900;
    assert_eq!(
        step(&want(NEW), &ready(OLD, NEW), &lagging),
        Step::Act(Act::SetTemplate(NEW))
    );
}

#[test]
fn corruption_halts() {
    for (from, to) in [(OLD, NEW), (NEW, OLD)] {
        let mut corrupt = seen(from);
        corrupt.alarm(AlarmKind::Corrupt);
        assert_eq!(
            step(&want(to), &ready(from, to), &corrupt),
            Step::Halt(Halt::Corrupt)
        );
    }
}

#[test]
fn policy_pauses_and_holds_the_upgrade() {
    let mut seen = seen(OLD);
    seen.template = MemberTemplate::plain(NEW);
    let record = ready(OLD, NEW);
    let with = |paused, pause_after, hold_last| DesiredState {
        policy: Policy {
            paused,
            pause_after,
            hold_last,
        },
        ..want(NEW)
    };
    let (paused, holding) = (with(true, None, false), with(false, None, true));
    let after = |replaced| with(false, Some(replaced), false);
    let paused_after = |replaced| WaitReason::PausedAfter {
        replaced,
        members: 3,
    };
    for want in [&want(NEW), &after(1), &holding] {
        assert_eq!(step(want, &record, &seen), restart(3, 1));
    }
    assert_eq!(*why(&stopped(&paused, &record, &seen)), WaitReason::Paused);
    assert_eq!(*why(&stopped(&after(0), &record, &seen)), paused_after(0));
    seen.runs(2, NEW, 2);
    seen.runs(3, NEW, 2);
    assert_eq!(*why(&stopped(&after(2), &record, &seen)), paused_after(2));
    let Step::Wait(wait) = stopped(&holding, &record, &seen) else {
        panic!()
    };
    assert_eq!(wait.why, WaitReason::HeldLast { member: name(1) });
    assert_eq!((wait.deadline, wait.overdue), (None, false));
}

#[test]
fn a_member_that_cannot_join_on_its_version_follows_the_cluster_version() {
    let (v3_5, v3_6) = (Version::new(3, 5, 34), Version::new(3, 6, 15));
    for (old, new, cluster, follows) in [
        (v3_5, v3_6, v3_6, true),
        (v3_5, v3_6, v3_5, false),
        (OLD, NEW, NEW, false),
    ] {
        let mut seen = seen(old);
        for number in 1..=2 {
            seen.runs(number, new, 2);
            seen.status(number).cluster_version = Some(cluster.minor);
        }
        seen.runs(3, old, 7);
        seen.silent(3);
        for (from, to) in [(old, new), (new, old)] {
            let (mut want, record) = (want(to), ready(from, to));
            want.policy.hold_last = true;
            let restart = Act::Restart {
                member: name(3),
                incarnation: 7,
            };
            for (template, act) in [(old, Act::SetTemplate(new)), (new, restart)] {
                seen.template = MemberTemplate::plain(template);
                assert_eq!(step(&want, &record, &seen) == Step::Act(act), follows);
            }
        }
    }
}

#[test]
fn rollback_ignores_hold_last() {
    let mut seen = seen(NEW);
    seen.template = MemberTemplate::plain(OLD);
    let policy = Policy {
        hold_last: true,
        ..Policy::default()
    };
    let back = DesiredState {
        policy,
        ..want(OLD)
    };
    // Two members are rolled back. The third follows after a leadership transfer.
    for number in [1, 2] {
        seen.runs(number, OLD, 2);
    }
    let record = ready(NEW, OLD);
    let bare = step(&want(OLD), &record, &seen);
    let Step::Act(_) = bare else {
        panic!("{bare:?}")
    };
    assert_eq!(step(&back, &record, &seen), bare);
}

#[test]
fn no_member_restarts_until_the_platform_is_prepared() {
    let mut seen = seen(OLD);
    seen.template = MemberTemplate::plain(NEW);
    let record = ready(OLD, NEW);
    let what = "the image is being pulled".to_owned();

    seen.preparing = Some(what.clone());
    let waiting = step(&want(NEW), &record, &seen);
    assert_eq!(why(&waiting), &WaitReason::Preparing(what));

    seen.preparing = None;
    assert_eq!(step(&want(NEW), &record, &seen), restart(3, 1));
}

#[test]
fn followers_restart_first_and_the_first_updated_becomes_leader() {
    let mut seen = seen(OLD);
    seen.template = MemberTemplate::plain(NEW);
    for number in 1..=3 {
        seen.status(number).leader = MemberId(3);
    }
    let record = ready(OLD, NEW);
    assert_eq!(step(&want(NEW), &record, &seen), restart(2, 1));
    seen.runs(1, NEW, 2);
    seen.runs(2, NEW, 2);
    let moved = Act::MoveLeader {
        from: name(3),
        to: name(2),
    };
    assert_eq!(step(&want(NEW), &record, &seen), Step::Act(moved.clone()));
    seen.status(1).raft_applied_index += 20;
    assert_eq!(step(&want(NEW), &record, &seen), Step::Act(moved));
}

#[test]
fn restarted_member_is_reverted_after_its_timeout() {
    let limit = Limits::default().member;
    let (record, mut seen) = replacing(OLD, NEW);
    seen.silent(3);
    let early = decide(&want(NEW), &record, &seen, NOW + limit);
    let Step::Wait(wait) = &early.step else {
        panic!("{}", early.step)
    };
    assert!(matches!(wait.why, WaitReason::ComingUp { .. }));
    assert_eq!((wait.since, wait.deadline), (NOW, Some(NOW + limit)));
    let late = NOW + limit + SignedDuration::from_nanos(1);
    let back = decide(&want(NEW), &record, &seen, late);
    assert_eq!(back.step, Step::Act(Act::SetTemplate(OLD)));
    assert_eq!(back.record.phase, Phase::PuttingBack);
    let Some(MemberRestart {
        failed: Some(MemberProblem::Silent(_)),
        since,
        ..
    }) = &back.record.current
    else {
        panic!("{:?}", back.record.current)
    };
    assert_eq!(*since, late);
    seen.template = MemberTemplate::plain(OLD);
    let restarted = decide(&want(NEW), &back.record, &seen, after(500));
    assert_eq!(restarted.step, restart(3, 2));
    assert_eq!(
        restarted
            .record
            .current
            .as_ref()
            .map(|current| current.since),
        Some(after(500))
    );
    seen.runs(3, OLD, 3);
    let waits = decide(&want(NEW), &restarted.record, &seen, after(500));
    assert!(
        matches!(why(&waits.step), WaitReason::ComingUp { version: OLD, .. }),
        "{}",
        waits.step
    );
    let still = after(500) + limit + SignedDuration::from_nanos(1);
    let lost = decide(&want(NEW), &waits.record, &seen, still);
    assert!(matches!(
        &lost.step,
        Step::Halt(Halt::PutBackFailed { version: OLD, .. })
    ));
    assert_eq!(lost.record.phase, Phase::Blocked);
}

#[test]
fn reverted_member_halts_the_upgrade() {
    let (mut record, mut seen) = replacing(OLD, NEW);
    let problem = MemberProblem::Failing {
        exits: 2,
        last_words: "fatal".to_owned(),
    };
    if let Some(current) = &mut record.current {
        current.failed = Some(problem.clone());
    }
    seen.template = MemberTemplate::plain(OLD);
    seen.runs(3, OLD, 3);
    let observe = decide(&want(NEW), &record, &seen, NOW);
    assert_eq!(observe.step, Step::Observe(Needs::Member(name(3))));
    let seen = seen.with_deep_reads_of(3, Answered::Known(()), EQUAL);
    let halted = decide(&want(NEW), &record, &seen, NOW);
    let halt = Halt::PutBack {
        member: name(3),
        version: NEW,
        back: OLD,
        problem,
    };
    assert_eq!(halted.step, Step::Halt(halt));
    assert_eq!(halted.record.phase, Phase::RolledBack);
    assert_eq!(halted.record.members[&name(3)], MemberPhase::PutBack);
    let flipped = decide(&want(OLD), &record, &seen, NOW);
    assert!(flipped.record.halt.is_none(), "{}", flipped.step);
}

#[test]
fn exits_are_counted() {
    let (record, mut seen) = replacing(OLD, NEW);
    let failing = |exits| Process::Failing {
        incarnation: 2,
        member_template: MemberTemplate::plain(NEW),
        exits,
        last_words: "fatal".to_owned(),
    };
    seen.processes.insert(name(3), failing(1));
    seen.silent(3);
    assert!(matches!(
        why(&step(&want(NEW), &record, &seen)),
        WaitReason::ComingUp { .. }
    ));
    seen.processes.insert(name(3), failing(2));
    assert_eq!(
        step(&want(NEW), &record, &seen),
        Step::Act(Act::SetTemplate(OLD))
    );
    seen.template = MemberTemplate::plain(OLD);
    // A second unhealthy member does not delay the revert, because the failing member does not vote.
    seen.silent(1);
    assert_eq!(step(&want(NEW), &record, &seen), restart(3, 2));
}

#[test]
fn running_member_is_reverted_only_while_the_others_are_healthy() {
    let (mut record, mut seen) = replacing(OLD, NEW);
    if let Some(current) = &mut record.current {
        current.failed = Some(MemberProblem::Silent("deadline".to_owned()));
    }
    seen.template = MemberTemplate::plain(OLD);
    seen.silent(3);
    seen.silent(2);
    let waits = step(&want(NEW), &record, &seen);
    assert!(
        matches!(why(&waits), WaitReason::Unhealthy { member, .. } if *member == name(2)),
        "{waits}"
    );
    let (_, mut seen) = replacing(OLD, NEW);
    seen.template = MemberTemplate::plain(OLD);
    for number in 1..=3 {
        seen.status(number).leader = MemberId(3);
    }
    seen.status(3).ready = Err("no".to_owned());
    let moved = step(&want(NEW), &record, &seen);
    assert!(matches!(moved, Step::Act(Act::MoveLeader { ref from, .. }) if *from == name(3)));
}

#[test]
fn restarted_member_must_accept_writes_and_match_the_hash() {
    let (record, seen) = replacing(OLD, NEW);
    let at = |seen: &Observation, now| decide(&want(NEW), &record, seen, now);
    assert_eq!(at(&seen, NOW).step, Step::Observe(Needs::Member(name(3))));
    let other = seen
        .clone()
        .with_deep_reads_of(2, Answered::Known(()), EQUAL);
    assert_eq!(at(&other, NOW).step, Step::Observe(Needs::Member(name(3))));
    let fine = seen
        .clone()
        .with_deep_reads_of(3, Answered::Known(()), EQUAL);
    let next = at(&fine, NOW);
    assert_eq!(next.step, restart(2, 1));
    assert_eq!(next.record.members[&name(3)], MemberPhase::Replaced);
    let unwritable = Answered::Unknown("no space".to_owned());
    let mute = seen
        .clone()
        .with_deep_reads_of(3, unwritable.clone(), EQUAL);
    assert!(matches!(
        why(&at(&mute, NOW).step),
        WaitReason::ComingUp { .. }
    ));
    assert_eq!(
        at(&mute, after(1000)).step,
        Step::Act(Act::SetTemplate(OLD))
    );
    let elsewhere = seen.clone().with_deep_reads_of(2, unwritable, EQUAL);
    assert_eq!(
        at(&elsewhere, after(1000)).step,
        Step::Observe(Needs::Member(name(3)))
    );
    let unknown = Hashes::Unknown("compacted".to_owned());
    let unknown = seen
        .clone()
        .with_deep_reads_of(3, Answered::Known(()), unknown);
    assert!(matches!(
        why(&at(&unknown, after(1000)).step),
        WaitReason::NotComparable(_)
    ));
    let different = Hashes::Different {
        revision: 5,
        hashes: BTreeMap::from([(name(1), 1)]),
    };
    let different = seen.with_deep_reads_of(3, Answered::Known(()), different);
    assert!(matches!(
        at(&different, NOW).step,
        Step::Halt(Halt::HashMismatch { .. })
    ));
}

#[test]
fn member_that_reports_the_wrong_version_is_reverted() {
    let (record, mut seen) = replacing(OLD, NEW);
    seen.status(3).version = Version::new(3, 5, 28);
    let put_back = decide(&want(NEW), &record, &seen, NOW);
    assert_eq!(put_back.step, Step::Act(Act::SetTemplate(OLD)));
    let failed = put_back.record.current.and_then(|current| current.failed);
    assert_eq!(
        failed,
        Some(MemberProblem::OtherVersion(Version::new(3, 5, 28)))
    );
}

#[test]
fn restart_that_never_happened_is_decided_again() {
    let (record, mut seen) = replacing(OLD, NEW);
    seen.runs(3, OLD, 1);
    assert_eq!(step(&want(NEW), &record, &seen), restart(3, 1));
    for number in 1..=3 {
        seen.status(number).leader = MemberId(3);
    }
    assert_eq!(step(&want(NEW), &record, &seen), restart(2, 1));
    seen.silent(3);
    assert!(matches!(
        why(&step(&want(NEW), &record, &seen)),
        WaitReason::GoingDown { .. }
    ));
    let Step::Wait(wait) = decide(&want(NEW), &record, &seen, after(7)).step else {
        panic!()
    };
    assert_eq!(wait.since, after(7));
    let failing = Process::Failing {
        incarnation: 1,
        member_template: MemberTemplate::plain(OLD),
        exits: 1,
        last_words: "fatal".to_owned(),
    };
    seen.processes.insert(name(3), failing);
    assert!(matches!(
        why(&step(&want(NEW), &record, &seen)),
        WaitReason::Unhealthy { .. }
    ));
    seen.processes.remove(&name(3));
    assert_eq!(decide(&want(NEW), &record, &seen, NOW).record.current, None);
}

#[test]
fn reversed_target_reverts_a_starting_member() {
    let (record, mut seen) = replacing(OLD, NEW);
    seen.silent(3);
    let back = decide(&want(OLD), &record, &seen, NOW);
    assert_eq!(back.step, Step::Act(Act::SetTemplate(OLD)));
    let failed = back
        .record
        .current
        .clone()
        .and_then(|current| current.failed);
    assert_eq!(failed, Some(MemberProblem::TargetChanged));
    seen.template = MemberTemplate::plain(OLD);
    assert_eq!(step(&want(OLD), &back.record, &seen), restart(3, 2));
    let (_, up) = replacing(OLD, NEW);
    let open = decide(&want(OLD), &back.record, &up, NOW);
    assert_eq!(open.record.current, None);
    assert_eq!(open.step, Step::Act(Act::SetTemplate(OLD)));
}

#[test]
fn rollback_restarts_the_unhealthy_member_first() {
    let record = Record {
        mixed: Some((OLD, NEW)),
        ..ready(NEW, OLD)
    };
    let mut mixed = seen(OLD);
    mixed.runs(2, NEW, 2);
    mixed.silent(2);
    assert_eq!(step(&want(OLD), &record, &mixed), restart(2, 2));
    mixed.template = MemberTemplate::plain(NEW);
    assert_eq!(
        step(&want(OLD), &record, &mixed),
        Step::Act(Act::SetTemplate(OLD))
    );
    mixed.template = MemberTemplate::plain(OLD);
    let not_inherited = Record {
        mixed: None,
        ..record.clone()
    };
    assert!(matches!(
        why(&step(&want(OLD), &not_inherited, &mixed)),
        WaitReason::Unhealthy { .. }
    ));
    let mut two = mixed.clone();
    two.silent(3);
    assert!(matches!(
        why(&step(&want(OLD), &record, &two)),
        WaitReason::Unhealthy { .. }
    ));
    let mut elsewhere = mixed.clone();
    elsewhere.runs(2, OLD, 2);
    elsewhere.runs(3, NEW, 2);
    assert!(matches!(
        why(&step(&want(OLD), &record, &elsewhere)),
        WaitReason::Unhealthy { .. }
    ));
    let mut behind = seen(OLD);
    behind.runs(2, NEW, 2);
    behind.status(2).raft_applied_index = 1;
    assert!(matches!(
        why(&step(&want(OLD), &record, &behind)),
        WaitReason::Unhealthy { .. }
    ));
    behind.status(2).raft_applied_index = 1000;
    behind.status(2).ready = Err("no".to_owned());
    assert_eq!(step(&want(OLD), &record, &behind), restart(2, 2));
    let forward = Record {
        mixed: Some((OLD, NEW)),
        ..ready(OLD, NEW)
    };
    let mut down = seen(NEW);
    down.runs(2, OLD, 2);
    down.silent(2);
    assert!(matches!(
        why(&step(&want(NEW), &forward, &down)),
        WaitReason::Unhealthy { .. }
    ));
}

#[test]
fn single_member_restarts_without_a_leadership_transfer() {
    let mut alone = seen(OLD);
    for number in [2, 3] {
        alone.processes.remove(&name(number));
        alone.etcd.members.remove(&name(number));
    }
    let listed = Listed {
        id: MemberId(1),
        name: name(1),
        learner: false,
    };
    alone.etcd.membership = Answered::Known(vec![listed]);
    alone.template = MemberTemplate::plain(NEW);
    assert_eq!(step(&want(NEW), &ready(OLD, NEW), &alone), restart(1, 1));
}

#[test]
fn completion_requires_healthy_members_and_the_cluster_version() {
    let record = ready(OLD, NEW);
    let mut cluster = seen(NEW);
    cluster.template = MemberTemplate::plain(OLD);
    assert_eq!(
        step(&want(NEW), &record, &cluster),
        Step::Act(Act::SetTemplate(NEW))
    );
    cluster.template = MemberTemplate::plain(NEW);
    cluster.status(2).cluster_version = Some(OLD.minor);
    let waits = decide(&want(NEW), &record, &cluster, NOW);
    assert!(matches!(
        why(&waits.step),
        WaitReason::ClusterVersion { .. }
    ));
    assert_eq!(waits.record.phase, Phase::AwaitingClusterVersion);
    cluster.status(2).cluster_version = Some(NEW.minor);
    cluster.silent(3);
    assert!(matches!(
        why(&step(&want(NEW), &record, &cluster)),
        WaitReason::Unhealthy { .. }
    ));
    let mut there = seen(NEW);
    let observe = decide(&want(NEW), &record, &there, NOW);
    assert_eq!(observe.step, Step::Observe(Needs::Data));
    there.deep_reads = DeepReads::Data(Hashes::Unknown("compacted".to_owned()));
    assert!(matches!(
        why(&step(&want(NEW), &record, &there)),
        WaitReason::NotComparable(_)
    ));
    there.deep_reads = DeepReads::Data(Hashes::Different {
        revision: 5,
        hashes: BTreeMap::from([(name(1), 1), (name(2), 0xab)]),
    });
    let hashes = "m1 00000001, m2 000000ab".to_owned();
    let halt = Halt::HashMismatch {
        revision: 5,
        hashes,
    };
    assert_eq!(step(&want(NEW), &record, &there), Step::Halt(halt));
    there.deep_reads = DeepReads::Data(EQUAL);
    let done = decide(&want(NEW), &record, &there, NOW);
    assert_eq!((done.step, done.record.phase), (Step::Done, Phase::Done));
}

#[test]
fn wait_keeps_its_start_time_while_its_reason_is_unchanged() {
    let mut spoilt = seen(OLD);
    spoilt.silent(2);
    let limit = Limits::default().wait;
    let record = Record {
        touched: true,
        ..ready(OLD, NEW)
    };
    let first = decide(&want(NEW), &record, &spoilt, NOW);
    let second = decide(&want(NEW), &first.record, &spoilt, NOW + limit);
    let Step::Wait(wait) = &second.step else {
        panic!("{}", second.step)
    };
    assert_eq!((wait.since, wait.deadline), (NOW, Some(NOW + limit)));
    assert!(!wait.overdue);
    let late = NOW + limit + SignedDuration::from_nanos(1);
    let third = decide(&want(NEW), &second.record, &spoilt, late);
    let Step::Wait(wait) = &third.step else {
        panic!("{}", third.step)
    };
    assert!(
        wait.overdue && third.step.to_string().ends_with("(overdue)"),
        "{}",
        third.step
    );
    let mut other = seen(OLD);
    other.alarm(AlarmKind::NoSpace);
    let fourth = decide(&want(NEW), &third.record, &other, late);
    let Step::Wait(wait) = &fourth.step else {
        panic!("{}", fourth.step)
    };
    assert_eq!(wait.since, late);
    assert_eq!(
        decide(&want(NEW), &fourth.record, &seen(OLD), late)
            .record
            .waiting,
        None
    );
}

#[test]
fn disruptive_actions_need_a_live_observation() {
    let table = [
        (Act::TakeSnapshot(String::new()), true),
        (Act::VerifySnapshot(String::new()), false),
        (Act::SetTemplate(NEW), true),
        (
            Act::MoveLeader {
                from: name(1),
                to: name(2),
            },
            true,
        ),
        (
            Act::Restart {
                member: name(1),
                incarnation: 1,
            },
            true,
        ),
    ];
    for (act, live) in table {
        assert_eq!(act.needs_live_observation(), live, "{act}");
    }
}

#[test]
fn record_round_trips() {
    let (mut record, _) = replacing(OLD, NEW);
    record.halt = Some(Halt::Corrupt);
    record.waiting = Some(("Paused".to_owned(), NOW));
    let text = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<Record>(&text).unwrap(), record);
}

#[test]
fn only_the_rollback_of_an_unfinished_upgrade_skips_the_preflight() {
    for (inherited, from, to, looks) in [
        (false, OLD, NEW, true),
        (true, OLD, NEW, true),
        (false, NEW, OLD, true),
        (true, NEW, OLD, false),
    ] {
        let record = Record {
            mixed: inherited.then_some((OLD, NEW)),
            cleared: None,
            ..ready(from, to)
        };
        let step = step(&want(to), &record, &seen(from));
        assert_eq!(step == Step::Observe(Needs::Preflight), looks, "{step}");
    }
}

#[test]
fn finished_attempt_passes_no_state_to_the_next() {
    let record = Record {
        touched: true,
        mixed: Some((OLD, NEW)),
        phase: Phase::Done,
        ..ready(OLD, NEW)
    };
    let back = decide(&want(OLD), &record, &seen(NEW), NOW);
    assert!(!back.record.continues_unfinished_attempt());
    assert_eq!(back.step, Step::Observe(Needs::Preflight));
}

#[test]
fn new_attempt_resets_the_timeout_of_the_replacement() {
    let (mut record, mut seen) = replacing(OLD, NEW);
    seen.silent(3);
    record.halt = Some(Halt::Corrupt);
    let want = DesiredState {
        acknowledged: 1,
        ..want(NEW)
    };
    let next = decide(&want, &record, &seen, after(1000));
    assert!(
        matches!(why(&next.step), WaitReason::ComingUp { .. }),
        "{}",
        next.step
    );
    let since = next.record.current.map(|current| current.since);
    assert_eq!(since, Some(after(1000)));
}

#[test]
fn a_member_cannot_fail_before_it_has_started() {
    let limit = Limits::default().member;
    let (mut record, mut seen) = replacing(OLD, NEW);
    record.begun = None;
    seen.silent(3);
    let waits = |why: &str| Process::NotStarted {
        incarnation: 2,
        member_template: MemberTemplate::plain(NEW),
        why: why.to_owned(),
    };
    seen.processes.insert(name(3), waits("no volume"));
    let five = NOW + SignedDuration::from_mins(5);
    let later = decide(&want(NEW), &record, &seen, five);
    let WaitReason::NotStarted { what, .. } = why(&later.step) else {
        panic!("{}", later.step)
    };
    assert_eq!(what, "no volume");
    seen.runs(3, NEW, 2);
    seen.silent(3);
    let starts = decide(&want(NEW), &later.record, &seen, five);
    assert_eq!(why(&starts.step).code(), "ComingUp");
    let late = five + limit + SignedDuration::from_nanos(1);
    let failed = decide(&want(NEW), &starts.record, &seen, late);
    assert_eq!(failed.step, Step::Act(Act::SetTemplate(OLD)));
}

#[test]
fn halt_ends_when_its_member_recovers() {
    let member = name(3);
    let problem = MemberProblem::NoLeader;
    for halt in [
        Halt::StaysDown {
            member: member.clone(),
            problem: problem.clone(),
        },
        Halt::PutBackFailed {
            member,
            version: NEW,
            problem,
        },
    ] {
        let (mut record, mut seen) = replacing(OLD, NEW);
        record.halt = Some(halt.clone());
        let observe = decide(&want(NEW), &record, &seen, NOW);
        assert_eq!(observe.step, Step::Observe(Needs::Member(name(3))));
        seen.silent(3);
        let stays = decide(&want(NEW), &record, &seen, NOW);
        assert_eq!(stays.step, Step::Halt(halt));
    }
}

#[test]
fn snapshot_timeout_excludes_time_in_the_queue() {
    let hours = SignedDuration::from_hours(2);
    let mut record = ready(OLD, NEW);
    record.snapshot.state = SnapshotState::Asked { floor: 50, at: NOW };
    let mut seen = seen(OLD);
    seen.snapshot_name = record.snapshot_name();
    seen.snapshot = SnapshotWork::Queued("a compaction".to_owned());
    record.cleared = Some(NOW + hours);
    let queued = decide(&want(NEW), &record, &seen, NOW + hours);
    let Step::Wait(wait) = &queued.step else {
        panic!("{}", queued.step)
    };
    assert_eq!((wait.why.code(), wait.deadline), ("SnapshotQueued", None));
    seen.snapshot = SnapshotWork::Taking;
    let taking = decide(&want(NEW), &queued.record, &seen, NOW + hours);
    assert_eq!(why(&taking.step).code(), "SnapshotTaking");
    assert_eq!(taking.record.snapshot.failures, 0);
}

/// This happens when the StatefulSet is deleted.
#[test]
fn template_is_unchanged_while_all_members_are_absent() {
    let mut seen = seen(OLD);
    for member in 1..=3 {
        seen.processes.insert(name(member), Process::Absent);
        seen.silent(member);
    }
    for paused in [true, false] {
        let mut want = want(NEW);
        want.policy.paused = paused;
        let step = step(&want, &ready(OLD, NEW), &seen);
        assert_eq!(why(&step).code(), "Unhealthy");
    }
}

/// Detecting an unresponsive member must not require hashing all data.
#[test]
fn quick_refusals_skip_the_deep_reads() {
    let mut seen = seen(OLD);
    let record = Record::new(MemberTemplate::plain(OLD), NOW);
    assert_eq!(
        step(&want(NEW), &record, &seen),
        Step::Observe(Needs::Preflight)
    );
    seen.silent(2);
    let Step::Refuse(refusals) = step(&want(NEW), &record, &seen) else {
        panic!()
    };
    assert_eq!(refusals[0].code(), "MemberUnreachable");
}

#[test]
fn crash_looping_member_fails_by_exit_count_or_timeout() {
    let late = NOW + Limits::default().member + SignedDuration::from_nanos(1);
    let failing = |version, exits| Process::Failing {
        incarnation: 2,
        member_template: MemberTemplate::plain(version),
        exits,
        last_words: "fatal".to_owned(),
    };
    let (forward, mut seen) = replacing(OLD, NEW);
    seen.silent(3);
    let back = Record {
        current: forward.current.clone().map(|current| MemberRestart {
            failed: Some(MemberProblem::NoLeader),
            ..current
        }),
        ..forward.clone()
    };
    for (exits, now, given_up) in [(1, NOW, false), (2, NOW, true), (1, late, true)] {
        seen.processes.insert(name(3), failing(NEW, exits));
        let step = decide(&want(NEW), &forward, &seen, now).step;
        assert_eq!(step == Step::Act(Act::SetTemplate(OLD)), given_up, "{step}");
        seen.processes.insert(name(3), failing(OLD, exits));
        // A revert has returned the template to the old version.
        let mut reverted = seen.clone();
        reverted.template.version = OLD;
        let step = decide(&want(NEW), &back, &reverted, now).step;
        assert_eq!(
            matches!(step, Step::Halt(Halt::PutBackFailed { .. })),
            given_up,
            "{step}"
        );
    }
}

#[test]
fn cancelling_a_rollback_that_never_started_reverts_no_failing_member() {
    let mut seen = seen(NEW);
    let failing = Process::Failing {
        incarnation: 1,
        member_template: MemberTemplate::plain(NEW),
        exits: 9,
        last_words: String::new(),
    };
    seen.processes.insert(name(3), failing);
    let record = Record::new(MemberTemplate::plain(NEW), NOW);
    let rollback = decide(&want(OLD), &record, &seen, NOW).record;
    let cancelled = decide(&want(NEW), &rollback, &seen, NOW).record;
    assert_eq!(
        why(&step(&want(NEW), &cancelled, &seen)).code(),
        "Unhealthy"
    );
}
