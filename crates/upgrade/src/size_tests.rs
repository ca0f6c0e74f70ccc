//! Tests of the timeouts and waits for a large database.

use crate::etcd::cluster::{Answered, SnapshotWork};
use crate::tests::*;
use crate::*;

const REVERT: Step = Step::Act(Act::SetTemplate(OLD));

/// Decides at this second, and keeps the record.
fn step_at(record: &mut Record, seen: &Observation, second: i64) -> Step {
    let decision = decide(&want(NEW), record, seen, after(second));
    *record = decision.record;
    decision.step
}

fn comparing(mut seen: Observation) -> Observation {
    seen.deep_reads = DeepReads::Comparing("hashing m2 (1 of 3)".to_owned());
    seen
}

#[test]
fn member_start_timeout_grows_with_the_database() {
    let (mut record, mut seen) = replacing(OLD, NEW);
    seen.status(1).db_size = 6 << 30;
    seen.silent(3);
    assert_eq!(why(&step_at(&mut record, &seen, 480)).code(), "ComingUp");
    assert_eq!(step_at(&mut record, &seen, 481), REVERT);
}

#[test]
fn single_member_gets_the_time_for_its_size_or_else_for_the_default_quota() {
    let (mut record, mut seen) = (ready(OLD, NEW), seen(OLD));
    seen.processes.retain(|it, _| *it == name(1));
    seen.etcd.members.retain(|it, _| *it == name(1));
    if let Answered::Known(listed) = &mut seen.etcd.membership {
        listed.truncate(1);
    }
    seen.template.version = NEW;
    seen.status(1).db_size = 6 << 30;
    assert_eq!(step_at(&mut record, &seen, 0), restart(1, 1));
    seen.runs(1, NEW, 2);
    seen.silent(1);
    for (startup, limit) in [(record.startup, 480), (Startup::default(), 600)] {
        let mut record = Record {
            startup,
            ..record.clone()
        };
        for second in [0, limit] {
            assert_eq!(why(&step_at(&mut record, &seen, second)).code(), "ComingUp");
        }
        assert_eq!(step_at(&mut record, &seen, limit + 1), REVERT);
    }
}

#[test]
fn member_is_reverted_only_after_it_has_stopped_catching_up() {
    let (mut record, mut seen) = replacing(OLD, NEW);
    for (second, applied) in [(0, 1), (100, 2), (200, 3), (300, 4), (420, 4)] {
        seen.status(3).raft_applied_index = applied;
        assert_eq!(why(&step_at(&mut record, &seen, second)).code(), "ComingUp");
    }
    assert_eq!(step_at(&mut record, &seen, 421), REVERT);
}

#[test]
fn late_response_during_a_long_comparison_reverts_no_member() {
    let (mut record, seen) = replacing(OLD, NEW);
    let mut seen = comparing(seen);
    assert_eq!(why(&step_at(&mut record, &seen, 500)).code(), "Comparing");
    seen.silent(3);
    assert_eq!(why(&step_at(&mut record, &seen, 501)).code(), "ComingUp");
}

#[test]
fn comparisons_that_are_always_inconclusive_become_overdue() {
    let (mut record, seen) = replacing(OLD, NEW);
    let unknown = Hashes::Unknown("compacted".to_owned());
    let failed = seen
        .clone()
        .with_deep_reads_of(3, Answered::Known(()), unknown);
    step_at(&mut record, &failed, 0);
    step_at(&mut record, &seen, 10);
    step_at(&mut record, &comparing(seen), 20);
    assert!(matches!(step_at(&mut record, &failed, 31), Step::Wait(wait) if wait.overdue));
}

#[test]
fn long_snapshot_defers_the_next_preflight_and_gets_more_time() {
    let (mut record, mut seen) = (ready(OLD, NEW), seen(OLD));
    record.snapshot.state = SnapshotState::Asked { floor: 50, at: NOW };
    (seen.snapshot_name, seen.snapshot) = (record.snapshot_name(), SnapshotWork::Taking);
    (seen.status(1).db_size, seen.status(1).quota) = (6 << 30, Some(8 << 30));
    for second in [0, 42 * 60] {
        assert_eq!(
            why(&step_at(&mut record, &seen, second)).code(),
            "SnapshotTaking"
        );
    }
    let late = 42 * 60 + 1;
    assert_eq!(
        step_at(&mut record, &seen, late),
        Step::Observe(Needs::Preflight)
    );
    step_at(&mut record, &seen.with_preflight(), late);
    assert_eq!(
        (record.phase, record.snapshot.failures),
        (Phase::Snapshot, 1)
    );
}

#[test]
fn unknown_raft_term_is_no_election() {
    let (mut record, mut seen) = (ready(OLD, NEW), seen(OLD).with_preflight());
    if let DeepReads::Preflight(reads) = &mut seen.deep_reads {
        reads.terms = Answered::Unknown("no response".to_owned());
    }
    assert_eq!(
        why(&step_at(&mut record, &seen, 61)).code(),
        "PreflightUnknown"
    );
}
