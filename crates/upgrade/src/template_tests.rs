//! Tests rolling updates that change the template, with and without a version change.
#![allow(
    clippy::too_many_lines,
    clippy::wildcard_enum_match_arm,
    reason = "tables of cases"
)]

use super::tests::*;
use super::*;
use crate::etcd::cluster::{AlarmKind, Answer, Answered, Listed, Process, SnapshotWork};
use crate::etcd::member::MemberId;
use crate::etcd::member_template::{MemberTemplate, TemplateHash};
use crate::etcd::version::{Direction, Version};
use jiff::SignedDuration;

fn of(version: Version, template: &str) -> MemberTemplate {
    MemberTemplate {
        version,
        template: TemplateHash(template.to_owned()),
    }
}

fn wants(version: Version, template: &str) -> DesiredState {
    DesiredState {
        target: of(version, template),
        ..want(version)
    }
}

impl Observation {
    /// Sets the template of a member's process, and the version in its status if it responds.
    fn with_template(&mut self, number: u64, member_template: &MemberTemplate, incarnation: u64) {
        self.runs(number, member_template.version, incarnation);
        self.processes.insert(
            name(number),
            Process::Running {
                incarnation,
                member_template: member_template.clone(),
            },
        );
    }

    fn crash_loops(&mut self, number: u64, member_template: &MemberTemplate, exits: u32) {
        self.silent(number);
        self.processes.insert(
            name(number),
            Process::Failing {
                incarnation: 1,
                member_template: member_template.clone(),
                exits,
                last_words: "fatal".to_owned(),
            },
        );
    }

    fn absent(&mut self, number: u64) {
        self.silent(number);
        self.processes.insert(name(number), Process::Absent);
    }

    fn led_by(&mut self, number: u64) {
        for member in 1..=3 {
            if self.etcd.members[&name(member)].status().is_some() {
                self.status(member).leader = MemberId(number);
            }
        }
    }

    fn healthy(self, number: u64) -> Self {
        self.with_deep_reads_of(number, Answered::Known(()), EQUAL)
    }
}

/// Returns a cluster in which the platform and all members have the same template.
fn all(member_template: &MemberTemplate) -> Observation {
    let mut seen = seen(member_template.version);
    for number in 1..=3 {
        seen.with_template(number, member_template, 1);
    }
    seen.template = member_template.clone();
    seen
}

/// Returns an attempt that has passed preflight.
fn between(from: &MemberTemplate, to: &MemberTemplate) -> Record {
    Record {
        from: from.clone(),
        to: to.clone(),
        ..ready(from.version, to.version)
    }
}

/// Returns an attempt that has restarted `m3`.
fn is_replacing(from: &MemberTemplate, to: &MemberTemplate) -> (Record, Observation) {
    let mut record = between(from, to);
    record.touched = true;
    record.members.insert(name(3), MemberPhase::Replacing);
    record.current = Some(MemberRestart {
        member: name(3),
        from: from.clone(),
        to: to.clone(),
        since: NOW,
        failed: None,
    });
    record.begun = Some(("m3 2".to_owned(), NOW));
    let mut seen = all(from);
    seen.template = to.clone();
    seen.with_template(3, to, 2);
    (record, seen)
}

fn late() -> Timestamp {
    NOW + Limits::default().member + SignedDuration::from_nanos(1)
}

fn set(version: Version) -> Step {
    Step::Act(Act::SetTemplate(version))
}

/// Returns the steps of a rolling update without faults.
fn whole(mut seen: Observation, want: &DesiredState, mut record: Record) -> (Vec<String>, Record) {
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
        let decision = decide(want, &record, &seen, NOW);
        record = decision.record;
        message.push(format!("{:?}: {}", record.phase, decision.step));
        needs = Needs::Nothing;
        match decision.step {
            Step::Done => return (message, record),
            Step::Observe(more) => needs = more,
            Step::Wait(_) => {
                for number in 1..=3 {
                    let runs = seen.status(number).version.minor;
                    seen.status(number).cluster_version = Some(runs);
                }
            }
            Step::Act(Act::TakeSnapshot(name)) => {
                (seen.snapshot_name, seen.snapshot) = (name, SnapshotWork::Taken);
            }
            Step::Act(Act::VerifySnapshot(_)) => {
                seen.snapshot = SnapshotWork::Verified {
                    revision: 50,
                    bytes: 1,
                    sha256: "00".to_owned(),
                };
            }
            Step::Act(Act::SetTemplate(version)) => {
                seen.template = MemberTemplate {
                    version,
                    ..want.target.clone()
                };
            }
            Step::Act(Act::MoveLeader { to, .. }) => {
                seen.led_by(to.0[1..].parse().unwrap());
            }
            Step::Act(Act::Restart {
                member,
                incarnation,
            }) => {
                let member_template = seen.template.clone();
                seen.with_template(
                    member.0[1..].parse().unwrap(),
                    &member_template,
                    incarnation + 1,
                );
            }
            Step::Act(
                Act::StartDowngradeJob(_) | Act::CancelDowngradeJob | Act::ForceRaftSnapshot,
            )
            | Step::Refuse(_)
            | Step::Halt(_) => break,
        }
    }
    panic!("{message:#?}")
}

#[test]
fn template_change_skips_the_snapshot_and_restarts_the_leader_last() {
    let before = of(OLD, "a");
    let want = wants(OLD, "b");
    let (message, record) = whole(all(&before), &want, Record::new(before.clone(), NOW));
    let expected = [
        "Preflight: run the preflight checks",
        "Rolling: set the member template to 3.4.34",
        "Rolling: restart m3",
        "Rolling: check writes and data of m3",
        "Rolling: restart m2",
        "Rolling: check writes and data of m2",
        "Rolling: transfer leadership from m1 to m3",
        "Rolling: restart m1",
        "Rolling: check writes and data of m1",
        "AwaitingClusterVersion: compare the data of all members",
        "Done: done",
    ];
    assert_eq!(message, expected);
    assert_eq!((record.from, record.to), (before, want.target));
    let replaced = |phase: &MemberPhase| *phase == MemberPhase::Replaced;
    assert_eq!(record.members.len(), 3);
    assert!(record.members.values().all(replaced));
}

#[test]
fn version_and_template_change_in_one_rolling_update() {
    for (from, to) in [(OLD, NEW), (NEW, OLD)] {
        let before = of(from, "a");
        let (message, _) = whole(all(&before), &wants(to, "b"), Record::new(before, NOW));
        let restarts = message.iter().filter(|line| line.contains(": restart "));
        assert_eq!(restarts.count(), 3, "{message:#?}");
        let snapshots = message.iter().filter(|line| line.contains("take full"));
        assert_eq!(snapshots.count(), usize::from(to == NEW), "{message:#?}");
    }
}

#[test]
fn template_comes_from_the_process_and_version_from_the_status() {
    let member_template = of(OLD, "a");
    let mut seen = all(&member_template);
    let off = |seen: &Observation, member_template: &MemberTemplate| {
        let off = seen
            .outdated(member_template)
            .map(|(name, version)| (name.0.clone(), version));
        off.collect::<Vec<_>>()
    };
    assert_eq!(off(&seen, &member_template), []);
    seen.with_template(2, &of(OLD, "b"), 1);
    assert_eq!(off(&seen, &member_template), [("m2".to_owned(), OLD)]);
    assert!(
        seen.is_outdated(&name(2), &member_template)
            && !seen.is_outdated(&name(1), &member_template)
    );
    seen.status(1).version = NEW;
    assert_eq!(
        off(&seen, &member_template),
        [("m1".to_owned(), NEW), ("m2".to_owned(), OLD)]
    );
    // For a member without a process, only its status is known.
    seen.processes.insert(name(1), Process::Absent);
    assert_eq!(off(&seen, &of(NEW, "b")).len(), 2);
    assert!(!seen.is_outdated(&name(1), &of(NEW, "b")));
    seen.silent(1);
    assert!(!seen.is_outdated(&name(1), &member_template));
}

#[test]
fn same_version_update_honors_only_the_pause() {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let mut seen = all(&a);
    seen.template = b.clone();
    let with = |policy, seen: &Observation| {
        let want = DesiredState {
            policy,
            ..wants(OLD, "b")
        };
        step(&want, &between(&a, &b), seen)
    };
    let held = Policy {
        hold_last: true,
        pause_after: Some(0),
        ..Policy::default()
    };
    assert_eq!(with(held, &seen), restart(3, 1));
    for number in [2, 3] {
        seen.with_template(number, &b, 2);
    }
    let Step::Act(Act::MoveLeader { .. }) = with(held, &seen) else {
        panic!()
    };
    let paused = Policy {
        paused: true,
        ..Policy::default()
    };
    assert_eq!(*why(&with(paused, &seen)), WaitReason::Paused);
    // The pause also applies to a member that is down.
    seen.crash_loops(1, &a, 3);
    assert_eq!(*why(&with(paused, &seen)), WaitReason::Paused);
}

#[test]
fn other_members_get_the_template_while_the_last_is_held() {
    let (old, new, target) = (of(OLD, "a"), of(NEW, "a"), of(NEW, "b"));
    let mut seen = all(&new);
    seen.with_template(2, &old, 1);
    seen.template = target.clone();
    seen.led_by(3);
    let policy = Policy {
        hold_last: true,
        ..Policy::default()
    };
    let want = |policy| DesiredState {
        policy,
        ..wants(NEW, "b")
    };
    let record = between(&old, &target);
    assert_eq!(step(&want(policy), &record, &seen), restart(1, 1));
    assert_eq!(
        step(&want(Policy::default()), &record, &seen),
        restart(2, 1)
    );
    seen.with_template(1, &target, 2);
    // m2 is later in name order, but is held on the old version.
    let (from, to) = (name(3), name(1));
    let moved = Step::Act(Act::MoveLeader { from, to });
    assert_eq!(step(&want(policy), &record, &seen), moved);
    seen.led_by(1);
    assert_eq!(step(&want(policy), &record, &seen), restart(3, 1));
    seen.with_template(3, &target, 2);
    let held = WaitReason::HeldLast { member: name(2) };
    assert_eq!(*why(&stopped(&want(policy), &record, &seen)), held);
    let after = |limit| Policy {
        pause_after: Some(limit),
        ..Policy::default()
    };
    let paused = WaitReason::PausedAfter {
        replaced: 2,
        members: 3,
    };
    assert_eq!(*why(&stopped(&want(after(2)), &record, &seen)), paused);
    assert_eq!(step(&want(after(3)), &record, &seen), restart(2, 1));
}

#[test]
fn template_change_ends_only_the_halts_that_it_can_fix() {
    let problem = MemberProblem::NoLeader;
    let member = name(3);
    let table = [
        (
            true,
            Halt::StaysDown {
                member: member.clone(),
                problem: problem.clone(),
            },
        ),
        (
            true,
            Halt::PutBackFailed {
                member: member.clone(),
                version: OLD,
                problem: problem.clone(),
            },
        ),
        (
            false,
            Halt::PutBack {
                member,
                version: NEW,
                back: OLD,
                problem,
            },
        ),
        (
            false,
            Halt::SnapshotFailed {
                failures: 3,
                last: String::new(),
            },
        ),
        (
            false,
            Halt::HashMismatch {
                revision: 5,
                hashes: String::new(),
            },
        ),
        (false, Halt::Corrupt),
    ];
    for (crash_loops, halt) in table {
        let (from, to) = (of(OLD, "a"), of(NEW, "a"));
        let record = Record {
            halt: Some(halt.clone()),
            ..between(&from, &to)
        };
        let mut seen = all(&from);
        seen.silent(3);
        let of_want = |want: &DesiredState| decide(want, &record, &seen, NOW).record;
        let same = of_want(&wants(NEW, "a"));
        assert_eq!((same.attempt, same.halt), (1, Some(halt)));
        let changed = of_want(&wants(NEW, "b"));
        assert_eq!(
            (changed.attempt == 2, changed.halt.is_none()),
            (crash_loops, crash_loops)
        );
        let released = of_want(&wants(OLD, "b"));
        assert_eq!((released.attempt, released.to), (2, of(OLD, "b")));
        let acknowledged = of_want(&DesiredState {
            acknowledged: 1,
            ..wants(NEW, "b")
        });
        assert_eq!((acknowledged.attempt, acknowledged.to), (2, of(NEW, "b")));
    }
}

#[test]
fn failed_member_halts_the_update_until_the_template_is_corrected() {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let (record, mut seen) = is_replacing(&a, &b);
    seen.silent(3);
    let waits = decide(
        &wants(OLD, "b"),
        &record,
        &seen,
        NOW + Limits::default().member,
    );
    assert_eq!(why(&waits.step).code(), "ComingUp");
    let halted = decide(&wants(OLD, "b"), &record, &seen, late());
    let Step::Halt(Halt::StaysDown { member, problem }) = &halted.step else {
        panic!("{}", halted.step)
    };
    assert_eq!(*member, name(3));
    assert!(matches!(problem, MemberProblem::Silent(_)));
    assert_eq!(halted.record.phase, Phase::Blocked);
    // The member may be waiting for a peer, unless it crash-loops.
    let mut two = seen.clone();
    two.silent(2);
    let waits = decide(&wants(OLD, "b"), &record, &two, late());
    assert_eq!(why(&waits.step).code(), "ComingUp");
    two.crash_loops(3, &b, 2);
    let halted = decide(&wants(OLD, "b"), &record, &two, NOW);
    assert!(matches!(halted.step, Step::Halt(Halt::StaysDown { .. })));
    seen.crash_loops(3, &b, 2);
    let fatal = decide(&wants(OLD, "b"), &record, &seen, NOW);
    assert!(matches!(fatal.step, Step::Halt(Halt::StaysDown { .. })));

    let corrected = decide(&wants(OLD, "c"), &fatal.record, &seen, after(500));
    assert_eq!((corrected.step, corrected.record.attempt), (set(OLD), 2));
    assert_eq!(corrected.record.phase, Phase::Rolling);
    seen.template = of(OLD, "c");
    let again = decide(&wants(OLD, "c"), &corrected.record, &seen, after(501));
    assert_eq!(again.step, restart(3, 1));
    let since = again.record.current.as_ref().map(|current| current.since);
    assert_eq!(since, Some(after(501)));
    seen.etcd.members = all(&a).etcd.members;
    seen.with_template(3, &of(OLD, "c"), 2);
    let observe = decide(&wants(OLD, "c"), &again.record, &seen, after(502));
    assert_eq!(observe.step, Step::Observe(Needs::Member(name(3))));
    let healthy = decide(
        &wants(OLD, "c"),
        &observe.record,
        &seen.clone().healthy(3),
        after(502),
    );
    assert_eq!(healthy.step, Step::Observe(Needs::Preflight));
    assert_eq!(healthy.record.members[&name(3)], MemberPhase::Replaced);
    assert_eq!(healthy.record.current, None);
}

#[test]
fn unhealthy_replacement_restarts_again_for_a_new_template() {
    let (a, b, c) = (of(OLD, "a"), of(OLD, "b"), of(OLD, "c"));
    let (record, mut seen) = is_replacing(&a, &b);
    seen.template = c.clone();
    let want = wants(OLD, "c");
    let observe = decide(&want, &record, &seen, NOW);
    assert_eq!(observe.step, Step::Observe(Needs::Member(name(3))));
    let healthy = decide(&want, &observe.record, &seen.clone().healthy(3), NOW);
    assert_eq!(healthy.step, Step::Observe(Needs::Preflight));
    assert_eq!(healthy.record.current, None);
    assert!(
        !healthy.record.members.contains_key(&name(3)),
        "it goes again"
    );

    seen.status(3).ready = Err("no".to_owned());
    assert_eq!(step(&want, &record, &seen), restart(3, 2));
    seen.led_by(3);
    let moved = Act::MoveLeader {
        from: name(3),
        to: name(2),
    };
    assert_eq!(step(&want, &record, &seen), Step::Act(moved));
    seen.led_by(1);
    seen.silent(2);
    let WaitReason::Unhealthy { member, .. } = why(&step(&want, &record, &seen)).clone() else {
        panic!()
    };
    assert_eq!(member, name(2), "never a second one");
    seen.crash_loops(3, &b, 1);
    assert_eq!(step(&want, &record, &seen), restart(3, 1));
    // The member has returned on the current target, so the engine only waits.
    seen.with_template(3, &c, 3);
    assert_eq!(why(&step(&want, &record, &seen)).code(), "ComingUp");
    seen.template = of(NEW, "c");
    seen.with_template(3, &of(NEW, "c"), 3);
    let crossed = step(&wants(NEW, "c"), &record, &seen);
    let WaitReason::ComingUp { version, .. } = why(&crossed) else {
        panic!("{crossed}")
    };
    assert_eq!(*version, NEW);
}

#[test]
fn undone_template_change_is_awaited_like_any_other() {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let (record, mut seen) = is_replacing(&a, &b);
    seen.template = a.clone();
    seen.with_template(3, &a, 3);
    let want = wants(OLD, "a");
    assert_eq!(
        step(&want, &record, &seen),
        Step::Observe(Needs::Member(name(3)))
    );
    seen.silent(3);
    assert_eq!(why(&step(&want, &record, &seen)).code(), "ComingUp");
}

#[test]
fn revert_restores_the_version_and_keeps_the_new_template() {
    let (from, to) = (of(OLD, "a"), of(NEW, "a"));
    let (record, mut seen) = is_replacing(&from, &to);
    let want = wants(NEW, "b");
    seen.silent(3);
    // Another template may fix the member.
    assert_eq!(step(&want, &record, &seen), set(NEW));
    seen.template = of(NEW, "b");
    assert_eq!(step(&want, &record, &seen), restart(3, 2));
    seen.with_template(3, &of(NEW, "b"), 3);
    assert_eq!(why(&step(&want, &record, &seen)).code(), "ComingUp");
    let attempt = decide(&want, &record, &seen, NOW).record;
    let back = decide(&want, &attempt, &seen, late());
    assert_eq!(back.step, set(OLD));
    seen.template = of(OLD, "b");
    assert_eq!(step(&want, &back.record, &seen), restart(3, 3));

    // The template changes again during the revert.
    seen.with_template(3, &of(OLD, "b"), 4);
    let changed = wants(NEW, "c");
    assert_eq!(step(&changed, &back.record, &seen), set(OLD));
    seen.template = of(OLD, "c");
    assert_eq!(step(&changed, &back.record, &seen), restart(3, 4));
    seen.etcd.members = all(&from).etcd.members;
    let seen = seen.healthy(3);
    let halted = decide(&changed, &back.record, &seen, NOW);
    let Step::Halt(Halt::PutBack { version, back, .. }) = halted.step else {
        panic!("{}", halted.step)
    };
    assert_eq!((version, back), (NEW, OLD));
}

#[test]
fn member_reverted_by_a_target_change_gets_the_current_template() {
    let (from, to) = (of(OLD, "a"), of(NEW, "a"));
    let (record, mut seen) = is_replacing(&from, &to);
    seen.silent(3);
    let want = wants(OLD, "b");
    let back = decide(&want, &record, &seen, NOW);
    assert_eq!(back.step, set(OLD));
    let failed = back.record.current.clone().and_then(|it| it.failed);
    assert_eq!(failed, Some(MemberProblem::TargetChanged));
    assert!(back.record.continues_unfinished_attempt());
    assert_eq!(back.record.direction(), Direction::Downgrade);
    seen.template = of(OLD, "b");
    assert_eq!(step(&want, &back.record, &seen), restart(3, 2));
    seen.crash_loops(3, &to, 2);
    let fatal = decide(&want, &record, &seen, NOW).record;
    let failed = fatal.current.and_then(|it| it.failed);
    assert!(matches!(failed, Some(MemberProblem::Failing { .. })));
}

/// A fault in a cluster whose members have this template.
type Mutation = fn(&mut Observation, &MemberTemplate);

/// Returns the first step for a cluster in which `m3` is unhealthy.
fn first(mutate: impl FnOnce(&mut Observation, &MemberTemplate)) -> Step {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let mut seen = all(&a);
    seen.template = b;
    mutate(&mut seen, &a);
    let record = Record {
        attempt: 1,
        ..Record::new(a, NOW)
    };
    step(&wants(OLD, "b"), &record, &seen)
}

#[test]
fn broken_member_gets_the_template_before_the_preflight() {
    let asks = Step::Observe(Needs::Preflight);
    let table: &[(Step, Mutation)] = &[
        (restart(3, 1), |seen, a| seen.crash_loops(3, a, 1)),
        (restart(3, 1), |seen, _| seen.silent(3)),
        (restart(3, 1), |seen, _| {
            seen.status(3).ready = Err("no".to_owned());
        }),
        (set(OLD), |seen, a| {
            seen.crash_loops(3, a, 1);
            seen.template = a.clone();
        }),
        // A crash-looping member restarts regardless of the other members' health.
        (restart(3, 1), |seen, a| {
            seen.silent(1);
            seen.silent(2);
            seen.crash_loops(3, a, 1);
            seen.etcd.membership = Answered::Unknown("no leader".to_owned());
            seen.etcd.alarms = Answered::Unknown("no leader".to_owned());
        }),
        (restart(3, 1), |seen, a| {
            seen.alarm(AlarmKind::NoSpace);
            seen.crash_loops(3, a, 1);
        }),
        (asks.clone(), |seen, a| {
            seen.alarm(AlarmKind::Corrupt);
            seen.crash_loops(3, a, 1);
        }),
        // The member is not outdated.
        (asks.clone(), |seen, _| {
            seen.crash_loops(3, &of(OLD, "b"), 1);
        }),
        // The member may still be serving clients.
        (asks.clone(), |seen, _| {
            seen.silent(2);
            seen.silent(3);
        }),
        (asks.clone(), |seen, _| {
            seen.silent(3);
            seen.status(2).term = 3;
        }),
        (asks.clone(), |seen, _| {
            seen.silent(3);
            seen.etcd.membership = Answered::Unknown("deadline".to_owned());
        }),
        (asks.clone(), |seen, _| {
            seen.silent(3);
            let Answered::Known(list) = &mut seen.etcd.membership else {
                panic!()
            };
            list.pop();
        }),
        (asks.clone(), |seen, _| {
            seen.status(3).raft_applied_index = 1;
        }),
        (asks, |seen, _| seen.absent(3)),
    ];
    for (row, (expected, mutate)) in table.iter().enumerate() {
        let found = match first(mutate) {
            // A quick refusal needs no deep reads.
            Step::Refuse(_) => Step::Observe(Needs::Preflight),
            found => found,
        };
        assert_eq!(found, *expected, "row {row}");
    }
}

#[test]
fn a_single_member_that_is_down_gets_its_template() {
    let found = first(|seen, _| {
        for number in [1, 2] {
            seen.processes.remove(&name(number));
            seen.etcd.members.remove(&name(number));
        }
        seen.silent(3);
        seen.etcd.membership = Answered::Unknown("no member answers".to_owned());
    });
    assert_eq!(found, restart(3, 1));
}

#[test]
fn version_change_waits_for_a_member_that_is_down() {
    let (a, b) = (of(OLD, "a"), of(NEW, "b"));
    let mut seen = all(&a);
    seen.crash_loops(3, &a, 1);
    let record = between(&a, &b);
    assert_eq!(
        why(&step(&wants(NEW, "b"), &record, &seen)).code(),
        "Unhealthy"
    );
}

#[test]
fn restart_of_a_broken_member_is_requested_again() {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let (record, _) = is_replacing(&a, &b);
    let mut seen = all(&a);
    seen.template = b;
    let want = wants(OLD, "b");
    let wait = Limits::default().wait;
    let overdue = NOW + wait + SignedDuration::from_nanos(1);
    seen.silent(3);
    let step_at =
        |seen: &Observation, want: &DesiredState, now| decide(want, &record, seen, now).step;
    assert_eq!(why(&step_at(&seen, &want, NOW + wait)).code(), "GoingDown");
    assert_eq!(step_at(&seen, &want, overdue), restart(3, 1));
    let paused = DesiredState {
        policy: Policy {
            paused: true,
            ..Policy::default()
        },
        ..want.clone()
    };
    assert_eq!(why(&step_at(&seen, &paused, overdue)).code(), "GoingDown");
    seen.crash_loops(3, &a, 1);
    assert_eq!(step_at(&seen, &want, NOW), restart(3, 1));
    assert_eq!(why(&step_at(&seen, &paused, NOW)).code(), "Unhealthy");
    seen.template = a.clone();
    assert_eq!(step_at(&seen, &want, NOW), set(OLD));
    // The member is no longer outdated.
    assert_eq!(
        why(&step_at(&seen, &wants(OLD, "a"), NOW)).code(),
        "ComingUp"
    );
}

#[test]
fn the_restart_of_a_hung_member_is_decided_again_until_it_is_requested() {
    let same_version = (of(OLD, "a"), of(OLD, "b"), None);
    let rollback = (of(NEW, "a"), of(OLD, "a"), Some((OLD, NEW)));
    for (from, to, mixed) in [same_version, rollback] {
        let mut seen = all(&from);
        seen.template = to.clone();
        seen.silent(3);
        let want = DesiredState {
            target: to.clone(),
            ..want(OLD)
        };
        let mut record = Record {
            mixed,
            ..between(&from, &to)
        };
        // The second pass is the retry, for a process that is still there after the wait.
        for now in [NOW, late()] {
            let first = decide(&want, &record, &seen, now);
            let second = decide(&want, &first.record, &seen, now);
            assert_eq!([&first.step, &second.step], [&restart(3, 1); 2]);
            let act = |incarnation| Act::Restart {
                member: name(3),
                incarnation,
            };
            let other = second.record.after_act(&act(2)).unwrap();
            assert!(other.is_restart_due(&name(3), 1));
            record = second.record.after_act(&act(1)).unwrap();
            let third = decide(&want, &record, &seen, now);
            assert_eq!(why(&third.step).code(), "GoingDown");
        }
    }
}

#[test]
fn without_quorum_every_crash_looping_member_gets_the_template() {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let (record, mut seen) = is_replacing(&a, &b);
    seen.etcd.membership = Answered::Unknown("no leader".to_owned());
    seen.led_by(0);
    seen.silent(1);
    seen.crash_loops(2, &a, 5);
    let want = wants(OLD, "b");
    let next = decide(&want, &record, &seen, NOW);
    assert_eq!(next.step, restart(2, 1));
    let current = next.record.current.map(|current| current.member);
    assert_eq!(current, Some(name(2)));
    let paused = DesiredState {
        policy: Policy {
            paused: true,
            ..Policy::default()
        },
        ..want.clone()
    };
    assert_eq!(why(&step(&paused, &record, &seen)).code(), "ComingUp");
    // A current member that has not restarted yet does not block the other members.
    let mut not_restarted = seen.clone();
    not_restarted.with_template(3, &a, 1);
    assert_eq!(step(&want, &record, &not_restarted), restart(2, 1));
    // If the template does not fix the failure, this member would fail too.
    let mut fatal = seen.clone();
    fatal.crash_loops(3, &b, 2);
    let halted = step(&want, &record, &fatal);
    assert!(matches!(halted, Step::Halt(Halt::StaysDown { .. })));
    let mut on_target = seen.clone();
    on_target.crash_loops(2, &b, 5);
    assert_eq!(why(&step(&want, &record, &on_target)).code(), "ComingUp");
    let mut silent = seen.clone();
    silent.with_template(2, &a, 1);
    assert_eq!(why(&step(&want, &record, &silent)).code(), "ComingUp");
    let (record, mut with_leader) = is_replacing(&a, &b);
    with_leader.status(3).ready = Err("no".to_owned());
    with_leader.crash_loops(2, &a, 5);
    assert_eq!(why(&step(&want, &record, &with_leader)).code(), "ComingUp");
    let (up, mut mixed) = is_replacing(&a, &of(NEW, "a"));
    mixed.led_by(0);
    mixed.crash_loops(2, &a, 5);
    assert_eq!(why(&step(&wants(NEW, "a"), &up, &mixed)).code(), "ComingUp");
}

#[test]
fn failed_probe_write_is_ignored_under_nospace() {
    let unwritable = || Answered::Unknown("no space".to_owned());
    for (from, to) in [(of(OLD, "a"), of(OLD, "b")), (of(NEW, "a"), of(OLD, "a"))] {
        let (record, seen) = is_replacing(&from, &to);
        let want = DesiredState {
            target: to.clone(),
            ..want(to.version)
        };
        let mute = seen.with_deep_reads_of(3, unwritable(), EQUAL);
        assert_eq!(why(&step(&want, &record, &mute)).code(), "ComingUp");
        let mut full = mute;
        full.alarm(AlarmKind::NoSpace);
        assert_eq!(step(&want, &record, &full), restart(2, 1));
        full.alarm(AlarmKind::Unknown);
        assert_eq!(why(&step(&want, &record, &full)).code(), "ComingUp");
        full.alarm(AlarmKind::NoSpace);
        let hashes = Hashes::Unknown("deadline".to_owned());
        let unknown = full.with_deep_reads_of(3, unwritable(), hashes);
        assert_eq!(why(&step(&want, &record, &unknown)).code(), "NotComparable");
    }
}

#[test]
fn unfinished_upgrade_is_inherited_across_template_changes() {
    let (old, new) = (of(OLD, "a"), of(NEW, "a"));
    let mut seen = all(&old);
    seen.with_template(3, &new, 2);
    let record = Record {
        touched: true,
        ..between(&old, &new)
    };
    let back = decide(&wants(OLD, "b"), &record, &seen, NOW).record;
    assert_eq!(
        (&back.from, back.continues_unfinished_attempt()),
        (&new, true)
    );
    let forward = decide(&wants(NEW, "b"), &record, &seen, NOW).record;
    assert_eq!(
        (&forward.from, forward.continues_unfinished_attempt()),
        (&old, true)
    );
    // This also holds if the first member in name order is already upgraded.
    let mut seen = all(&old);
    seen.with_template(1, &new, 2);
    let forward = decide(&wants(NEW, "b"), &record, &seen, NOW).record;
    assert_eq!(
        (&forward.from, forward.continues_unfinished_attempt()),
        (&old, true)
    );
}

#[test]
fn mixed_versions_survive_same_version_updates() {
    let (old, new) = (of(OLD, "a"), of(NEW, "a"));
    let (record, _) = is_replacing(&old, &new);
    let mut seen = all(&new);
    seen.absent(3);
    // The absent member counts as upgraded, because its version is unknown.
    let same = decide(&wants(NEW, "b"), &record, &seen, NOW).record;
    assert_eq!(same.direction(), Direction::Same);
    assert_eq!(same.mixed, Some((OLD, NEW)));
    let back = decide(&wants(OLD, "b"), &same, &seen, NOW).record;
    assert_eq!(
        (back.direction(), back.continues_unfinished_attempt()),
        (Direction::Downgrade, true)
    );
    let third = Version::new(3, 5, 34);
    let onward = decide(&wants(third, "b"), &back, &seen, NOW).record;
    assert_eq!(
        (onward.mixed, onward.continues_unfinished_attempt()),
        (Some((OLD, NEW)), false)
    );
    // A same-version update never leaves mixed versions.
    let (record, _) = is_replacing(&old, &of(OLD, "b"));
    let same = decide(&wants(OLD, "c"), &record, &all(&old), NOW).record;
    assert_eq!((same.attempt, same.mixed), (2, None));
}

#[test]
fn member_on_another_version_turns_the_update_into_a_version_change() {
    let (a, b) = (of(NEW, "a"), of(NEW, "b"));
    let record = Record {
        touched: true,
        ..between(&a, &b)
    };
    let mut seen = all(&a);
    seen.with_template(2, &of(OLD, "a"), 1);
    let next = decide(&wants(NEW, "b"), &record, &seen, NOW);
    assert_eq!(next.record.attempt, 2);
    assert_eq!(next.record.direction(), Direction::Upgrade);
    assert_eq!(next.step, Step::Observe(Needs::Preflight));
    // The other members run the target, so the mixed versions are allowed.
    assert!(next.record.continues_unfinished_attempt());
    let halted = Record {
        halt: Some(Halt::Corrupt),
        ..record.clone()
    };
    let next = decide(&wants(NEW, "b"), &halted, &seen, NOW);
    assert_eq!(next.record.attempt, 1);
    let next = decide(&wants(NEW, "b"), &record, &all(&a), NOW);
    assert_eq!(next.record.attempt, 1);
}

#[test]
fn no_snapshot_if_no_member_changes_its_version() {
    let (old, new, target) = (of(OLD, "a"), of(NEW, "a"), of(NEW, "b"));
    let record = Record {
        snapshot: Record::new(old.clone(), NOW).snapshot,
        ..between(&old, &target)
    };
    let mut seen = all(&new);
    seen.template = target;
    assert_eq!(step(&wants(NEW, "b"), &record, &seen), restart(3, 1));
    seen.with_template(1, &old, 1);
    let taken = step(&wants(NEW, "b"), &record, &seen);
    assert!(matches!(taken, Step::Act(Act::TakeSnapshot(_))), "{taken}");
}

#[test]
fn single_member_restarts_directly() {
    let (a, b) = (of(OLD, "a"), of(OLD, "b"));
    let mut alone = all(&a);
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
    alone.template = b.clone();
    assert_eq!(
        step(&wants(OLD, "b"), &between(&a, &b), &alone),
        restart(1, 1)
    );
    assert!(matches!(alone.etcd.members[&name(1)], Answer::Status(_)));
}

#[test]
fn a_changed_spec_continues_a_half_finished_upgrade_under_nospace() {
    let (old, new) = (of(OLD, "a"), of(NEW, "a"));
    let mut seen = all(&old);
    seen.with_template(3, &new, 2);
    seen.alarm(AlarmKind::NoSpace);
    let record = Record {
        touched: true,
        cleared: Some(NOW),
        ..between(&old, &new)
    };
    assert_eq!(
        why(&step(&wants(NEW, "a"), &record, &seen)).code(),
        "AlarmActive"
    );
    let raised = decide(&wants(NEW, "b"), &record, &seen, NOW);
    assert_eq!(raised.step, Step::Observe(Needs::Preflight));
    let cleared = Record {
        cleared: Some(NOW),
        ..raised.record
    };
    let next = decide(
        &DesiredState {
            snapshot: false,
            ..wants(NEW, "b")
        },
        &cleared,
        &seen,
        NOW,
    );
    assert_eq!(next.step, Step::Act(Act::SetTemplate(NEW)));
    assert_eq!(wal_replay::member_to_probe(&next, &seen), None);
}
