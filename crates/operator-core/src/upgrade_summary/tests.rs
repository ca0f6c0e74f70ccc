//! Tests the status, the condition and the Events that an attempt reports.

use druid_upgrade::etcd::cluster::{Answered, DeepReads, Hashes, Process, SnapshotWork};
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Minor;
use druid_upgrade::examples::{
    Changed as _, EQUAL, NEW, NOW, OLD, after, name, ready, replacing, seen, want,
};
use druid_upgrade::{
    Act, DesiredState, Halt, MemberPhase, MemberProblem, Needs, Phase, Policy, Record, decide,
};
use jiff::SignedDuration;
use proptest::prelude::*;

use super::*;

/// A cluster during an upgrade, and the statuses that were reported for it.
struct Walk {
    want: DesiredState,
    record: Record,
    seen: Observation,
    needs: Needs,
    reported: Vec<UpgradeStatus>,
    events: Vec<String>,
    last_event_message: String,
    now: Timestamp,
}

impl Walk {
    fn new(want: DesiredState, record: Record, seen: Observation) -> Self {
        Self {
            want,
            record,
            seen,
            needs: Needs::Nothing,
            reported: Vec::new(),
            events: Vec::new(),
            last_event_message: String::new(),
            now: NOW,
        }
    }

    fn observe_once(&mut self) {
        self.seen.deep_reads = match std::mem::take(&mut self.needs) {
            Needs::Nothing => DeepReads::Nothing,
            Needs::Preflight => self.seen.clone().with_preflight().deep_reads,
            Needs::Data => DeepReads::Data(EQUAL),
            Needs::Member(name) => DeepReads::Member {
                name,
                write: Answered::Known(()),
                hashes: EQUAL,
            },
        };
    }

    /// Makes one decision, and records the status if it has changed.
    fn decide(&mut self) -> Step {
        self.observe_once();
        let decision = decide(&self.want, &self.record, &self.seen, self.now);
        let before = self.reported.last().cloned();
        let reported = summarize(&decision, &self.seen, None, before.as_ref(), self.now);
        if let Some(reported) = reported {
            if let Some(event) = reported.event(before.as_ref()) {
                self.events.push(event.reason);
                self.last_event_message = event.message;
            }
            if before.as_ref() != Some(&reported.status) {
                self.reported.push(reported.status);
            }
        }
        self.record = decision.record;
        if let Step::Observe(needs) = &decision.step {
            self.needs = needs.clone();
        }
        decision.step
    }

    /// Executes the step, including the intermediate states of a restart: stopped, starting and healthy.
    fn act(&mut self, act: &Act) {
        match act {
            Act::TakeSnapshot(name) => {
                self.seen.snapshot_name.clone_from(name);
                self.seen.snapshot = SnapshotWork::Taking;
                self.decide();
                self.seen.snapshot = SnapshotWork::Taken;
            }
            Act::VerifySnapshot(_) => {
                self.seen.snapshot = SnapshotWork::Verifying;
                self.decide();
                self.seen.snapshot = SnapshotWork::Verified {
                    revision: 50,
                    bytes: 1234,
                    sha256: "ab".to_owned(),
                };
            }
            Act::SetTemplate(version) => self.seen.template.version = *version,
            Act::StartDowngradeJob(_) | Act::CancelDowngradeJob | Act::ForceRaftSnapshot => {
                panic!("{act}")
            }
            Act::MoveLeader { to, .. } => {
                let to = self.seen.etcd.members[to].status().unwrap().id;
                for number in 1..=3 {
                    self.seen.status(number).leader = to;
                }
            }
            Act::Restart {
                member,
                incarnation,
            } => {
                let number = member.0[1..].parse().unwrap();
                let well = self.seen.etcd.members[member].clone();
                self.seen.silent(number);
                self.decide();
                self.seen.processes.insert(member.clone(), Process::Absent);
                self.decide();
                self.seen
                    .runs(number, self.seen.template.version, incarnation + 1);
                self.decide();
                self.seen.etcd.members.insert(member.clone(), well);
                self.seen
                    .runs(number, self.seen.template.version, incarnation + 1);
                self.seen.status(number).ready = Err("starting".to_owned());
                self.decide();
                self.seen.status(number).ready = Ok(());
                let committed = self.seen.etcd.committed();
                self.seen.status(number).raft_applied_index = committed - 700;
                self.decide();
                self.seen.status(number).raft_applied_index = committed - 500;
                self.decide();
                self.seen.status(number).raft_applied_index = committed;
            }
        }
    }

    fn agree(&mut self) {
        let runs: Vec<_> = self
            .seen
            .etcd
            .answers()
            .map(|(_, it)| it.version.minor)
            .collect();
        let lowest = runs.into_iter().min();
        for number in 1..=3 {
            self.seen.status(number).cluster_version = lowest;
        }
    }

    fn run(&mut self) {
        for _ in 0..60 {
            match self.decide() {
                Step::Act(act) => self.act(&act),
                Step::Observe(_) => {}
                Step::Wait(_) => self.agree(),
                Step::Done | Step::Refuse(_) | Step::Halt(_) => return,
            }
        }
        panic!("no end: {:?}", self.reported.last());
    }

    fn lines(&self) -> Vec<String> {
        self.reported
            .iter()
            .map(|reported| {
                let of = |it: &Option<String>| it.clone().unwrap_or_default();
                let members: Vec<_> = reported
                    .members
                    .iter()
                    .flatten()
                    .map(|it| of(&it.phase).chars().take(4).collect::<String>())
                    .collect();
                format!(
                    "{} {}: {}",
                    of(&reported.phase),
                    members.join(" "),
                    of(&reported.message)
                )
            })
            .collect()
    }
}

fn up() -> Walk {
    Walk::new(
        want(NEW),
        Record::new(MemberTemplate::plain(OLD), NOW),
        seen(OLD),
    )
}

#[test]
fn upgrade_writes_one_status_per_stage() {
    let mut walk = up();
    walk.run();
    let expected = [
        "Preflight Pend Pend Pend: running the preflight checks",
        "Snapshot Pend Pend Pend: a full snapshot is being taken and verified",
        "Rolling Pend Pend Pend: 0 of 3 members run 3.5.27",
        "Rolling Pend Pend Repl: m3 is being updated from 3.4.34 to 3.5.27",
        "Rolling Pend Repl Repl: m2 is being updated from 3.4.34 to 3.5.27",
        "Rolling Pend Repl Repl: 2 of 3 members run 3.5.27",
        "Rolling Repl Repl Repl: m1 is being updated from 3.4.34 to 3.5.27",
        "Finalizing Repl Repl Repl: all members run 3.5.27; waiting for the cluster version",
        "Succeeded Repl Repl Repl: all members run 3.5.27",
    ];
    assert_eq!(walk.lines(), expected);
    assert_eq!(walk.events, ["UpgradeStarted", "UpgradeSucceeded"]);
    let last = walk.reported.last().unwrap();
    let snapshot = last.snapshot.as_ref().unwrap();
    assert_eq!((snapshot.revision, snapshot.size), (Some(50), Some(1234)));
    assert_eq!(last.finished_at, Some(Time::seconds(NOW)));
    assert_eq!(last.direction.as_deref(), Some("Upgrade"));
    let back = last
        .record
        .as_ref()
        .unwrap()
        .read(&TemplateHash::default())
        .unwrap();
    assert_eq!(back, walk.record);
}

#[test]
fn rollback_is_reported_like_an_upgrade() {
    let mut walk = up();
    walk.run();
    walk.reported.clear();
    walk.events.clear();
    walk.want = want(OLD);
    walk.run();
    assert_eq!(
        walk.lines()[1],
        "Rolling Pend Pend Pend: 0 of 3 members run 3.4.34"
    );
    assert_eq!(walk.lines().len(), 8);
    assert_eq!(walk.events, ["RollbackStarted", "RollbackSucceeded"]);
    assert_eq!(walk.reported[0].direction.as_deref(), Some("Rollback"));
}

#[test]
fn withdrawn_rollback_emits_no_event() {
    let mut walk = up();
    walk.run();
    assert_eq!(
        walk.last_event_message,
        "from 3.4.34 to 3.5.27: all members run 3.5.27"
    );

    let healthy = walk.seen.clone();
    walk.seen.silent(2);
    walk.want = want(OLD);
    walk.run();
    assert_eq!(walk.events.last().unwrap(), "RollbackRefused");

    walk.seen = healthy;
    walk.want = want(NEW);
    walk.run();
    assert_eq!(walk.events.last().unwrap(), "RollbackRefused");
}

#[test]
fn cluster_without_an_attempt_has_no_summary() {
    let decision = decide(
        &want(OLD),
        &Record::new(MemberTemplate::plain(OLD), NOW),
        &seen(OLD),
        NOW,
    );
    assert_eq!(summarize(&decision, &seen(OLD), None, None, NOW), None);
}

#[test]
fn repeated_refusal_is_reported_once() {
    let mut walk = up();
    walk.seen.silent(2);
    for second in 0..5 {
        walk.now = after(second);
        walk.seen.status(3).raft_applied_index = 100 + second.unsigned_abs();
        walk.seen.status(1).db_size = 900 + second.unsigned_abs();
        walk.decide();
        walk.decide();
    }
    let expected = [
        "Refused Pend Pend Pend: m2 does not respond: refused: start m2, or check its endpoint, \
         certificates and network; m3 is more than 100 raft entries behind: wait until m3 has \
         caught up; if it does not, check its disk latency; m1 uses more than 80% of its database quota \
         of 1000 bytes: raise the quota (Etcd: spec.etcd.quota; other clusters: --quota-backend-bytes), \
         or compact and defragment every member (Etcd: an EtcdOpsTask with onDemandMaintenance)",
    ];
    assert_eq!(walk.lines(), expected);
    assert_eq!(
        walk.reported[0].reason.as_deref(),
        Some("MemberUnreachable")
    );
    assert_eq!(walk.events, ["UpgradeRefused"]);
}

#[test]
fn halt_message_contains_the_remedy() {
    let mut walk = up();
    walk.want.limits.snapshot_backoff = SignedDuration::ZERO;
    for attempt in 1..=3 {
        while !matches!(
            walk.decide(),
            Step::Act(Act::TakeSnapshot(_)) | Step::Halt(_)
        ) {}
        walk.seen.snapshot_name = walk.record.snapshot_name();
        walk.seen.snapshot = SnapshotWork::Failed(format!("disk {attempt}"));
    }
    walk.run();
    let last = walk.reported.last().unwrap();
    assert_eq!(last.phase.as_deref(), Some("Blocked"));
    assert_eq!(last.reason.as_deref(), Some("SnapshotFailed"));
    assert_eq!(last.attempts, Some(3));
    assert_eq!(
        last.message.as_deref().unwrap(),
        "disk 3; 3 snapshots failed, and no member was restarted: fix the backup store or the corrupt \
         member, then acknowledge the halt to retry (kubectl druid upgrade acknowledge)"
    );
    assert_eq!(walk.events, ["UpgradeStarted", "UpgradeHalted"]);
    let mut status = EtcdStatus::default();
    let decision = Decision {
        record: walk.record.clone(),
        step: Step::Halt(walk.record.halt.clone().unwrap()),
    };
    let reported = summarize(&decision, &walk.seen, None, Some(last), after(9)).unwrap();
    assert!(reported.phase.is_halted());
    reported.apply(&mut status, after(9));
    let condition = &status.conditions.as_ref().unwrap()[0];
    assert_eq!(
        (&*condition.kind, &*condition.status),
        ("UpgradeComplete", "False")
    );
    assert_eq!(condition.reason, "SnapshotFailed");
    assert_eq!(status.upgrade.as_ref(), Some(last));
}

#[test]
fn slow_member_is_reported_with_its_problem() {
    let (record, mut seen) = replacing(OLD, NEW);
    seen.silent(3);
    let told_at = |seconds, before: Option<&UpgradeStatus>| {
        let decision = decide(&want(NEW), &record, &seen, after(seconds));
        summarize(&decision, &seen, None, before, after(seconds)).unwrap()
    };
    let early = told_at(14, None);
    assert_eq!((early.phase, &early.reason), (StatusPhase::Rolling, &None));
    assert_eq!(early.message, "m3 is being updated from 3.4.34 to 3.5.27");
    assert_eq!(early.next_change, Some(after(15)));
    let late = told_at(15, Some(&early.status));
    assert_eq!(late.phase, StatusPhase::Rolling);
    assert_eq!(late.reason.as_deref(), Some("ComingUp"));
    assert_eq!(
        late.message,
        "m3 is starting on 3.5.27: it does not respond: refused"
    );
    assert_eq!(
        late.status.last_transition_time,
        early.status.last_transition_time
    );
    assert_eq!(late.event(Some(&early.status)), None);
    let expected = after(120) + SignedDuration::from_nanos(1);
    assert_eq!(late.next_change, Some(expected));
}

#[test]
fn revert_and_its_halt_emit_warnings() {
    let (mut record, mut seen) = replacing(OLD, NEW);
    let problem = MemberProblem::Failing {
        exits: 2,
        last_words: "bad flag".to_owned(),
    };
    record.current.as_mut().unwrap().failed = Some(problem.clone());
    record.phase = Phase::PuttingBack;
    seen.template = MemberTemplate::plain(OLD);
    let decision = Decision {
        record: record.clone(),
        step: Step::Act(Act::Restart {
            member: name(3),
            incarnation: 2,
        }),
    };
    let reported = summarize(&decision, &seen, None, None, NOW).unwrap();
    assert_eq!(
        reported.message,
        "m3 is being reverted to 3.4.34: it is crash-looping: bad flag"
    );
    let event = reported.event(None).unwrap();
    assert_eq!(
        (event.warning, &*event.reason),
        (true, "UpgradeMemberFailed")
    );
    let halt = Halt::PutBack {
        member: name(3),
        version: NEW,
        back: OLD,
        problem,
    };
    record.phase = Phase::RolledBack;
    record.current = None;
    record.members.insert(name(3), MemberPhase::PutBack);
    record.halt = Some(halt.clone());
    let decision = Decision {
        record,
        step: Step::Halt(halt),
    };
    let reverted = self::seen(OLD);
    let back = summarize(&decision, &reverted, None, Some(&reported.status), NOW).unwrap();
    assert_eq!(back.finding().reason, "PutBack");
    assert_eq!(
        back.event(Some(&reported.status)).unwrap().reason,
        "UpgradeRolledBack"
    );
    assert_eq!(back.event(Some(&back.status)), None);
    let last = back.status.members.unwrap().pop().unwrap();
    assert_eq!(last.phase.as_deref(), Some("PutBack"));
}

#[test]
fn reverted_member_counts_as_updated_once_its_version_is_the_target() {
    let mut record = ready(NEW, OLD);
    record.members.insert(name(3), MemberPhase::PutBack);

    let reported = members(&record, &seen(OLD), None);
    let phases: Vec<_> = reported.iter().map(|it| it.phase.as_deref()).collect();
    assert_eq!(phases, [Some("Replaced"); 3]);
}

#[test]
fn wait_is_reported_with_its_reason() {
    let (mut record, mut seen) = (ready(OLD, NEW), seen(OLD));
    let reported = |want: &DesiredState, record: &Record, seen: &Observation, seconds| {
        let decision = decide(want, record, seen, after(seconds));
        summarize(&decision, seen, None, None, after(seconds)).unwrap()
    };
    let paused = DesiredState {
        policy: Policy {
            paused: true,
            ..Policy::default()
        },
        ..want(NEW)
    };
    let shown = reported(&paused, &record, &seen, 0);
    assert_eq!(shown.phase, StatusPhase::Paused);
    assert_eq!(
        shown.message,
        "paused: set spec.upgrade.paused to false to resume"
    );
    assert_eq!(shown.event(None).unwrap().reason, "UpgradePaused");
    assert_eq!(shown.finding().reason, "Paused");
    seen.silent(2);
    record.touched = true;
    let shown = reported(&want(NEW), &record, &seen, 0);
    assert_eq!(shown.phase, StatusPhase::Waiting);
    assert_eq!(shown.reason.as_deref(), Some("Unhealthy"));
    assert_eq!(shown.message, "m2 does not respond: refused");
    assert_eq!(shown.event(None).unwrap().reason, "UpgradeStarted");
    record.waiting = Some(("Unhealthy".to_owned(), NOW));
    let late = reported(&want(NEW), &record, &seen, 31);
    assert_eq!(late.message, "m2 does not respond: refused (overdue)");
    let event = late.event(Some(&shown.status)).unwrap();
    assert_eq!((event.warning, &*event.reason), (true, "UpgradeOverdue"));
    assert_eq!(late.event(Some(&late.status)), None);
    // The wait survives a crash.
    let stored = late.status.record.unwrap();
    assert_eq!(stored.waiting.unwrap().code, "Unhealthy");
}

#[test]
fn deleted_snapshot_task_stays_in_the_status() {
    let record = ready(OLD, NEW);
    let mut seen = seen(OLD);
    seen.snapshot_name = record.snapshot_name();
    seen.snapshot = SnapshotWork::Verified {
        revision: 50,
        bytes: 77,
        sha256: "00".to_owned(),
    };
    let decision = Decision {
        record,
        step: Step::Act(Act::SetTemplate(NEW)),
    };
    let task = SnapshotTask {
        name: "e-upgrade-1-try-1".to_owned(),
        object: Some("v2/Full-0-50".to_owned()),
    };
    let reported = summarize(&decision, &seen, Some(&task), None, NOW).unwrap();
    let snapshot = reported.status.snapshot.clone().unwrap();
    assert_eq!(snapshot.name.as_deref(), Some("v2/Full-0-50"));
    assert_eq!(snapshot.size, Some(77));
    seen.snapshot = SnapshotWork::Absent;
    let again = summarize(&decision, &seen, None, Some(&reported.status), after(9)).unwrap();
    assert_eq!(again.status, reported.status);
}

#[test]
fn phase_names_round_trip() {
    for phase in StatusPhase::ALL {
        assert_eq!(StatusPhase::read(phase.word()), Some(phase));
    }
    assert_eq!(StatusPhase::read("Levitating"), None);
}

/// A change to the cluster between two observations.
#[derive(Clone, Debug)]
enum Disturbance {
    Nothing,
    Silent(u64),
    Well(u64),
    Absent(u64),
    Failing(u64),
    Behind(u64),
    NewTarget(bool),
    Paused(bool),
    Snapshot(SnapshotWork),
    DataDiffer,
    Later(i64),
    Agreed(bool),
}

fn what_happens() -> impl Strategy<Value = Disturbance> {
    let work = prop_oneof![
        Just(SnapshotWork::Queued("a compaction".to_owned())),
        Just(SnapshotWork::Taking),
        Just(SnapshotWork::Rejected("busy".to_owned())),
        Just(SnapshotWork::Failed("disk".to_owned())),
        Just(SnapshotWork::Taken),
        Just(SnapshotWork::Verified {
            revision: 50,
            bytes: 1,
            sha256: "ab".to_owned(),
        }),
    ];
    prop_oneof![
        4 => Just(Disturbance::Nothing),
        1 => (1..=3_u64).prop_map(Disturbance::Silent),
        3 => (1..=3_u64).prop_map(Disturbance::Well),
        1 => (1..=3_u64).prop_map(Disturbance::Absent),
        1 => (1..=3_u64).prop_map(Disturbance::Failing),
        1 => (1..=3_u64).prop_map(Disturbance::Behind),
        1 => any::<bool>().prop_map(Disturbance::NewTarget),
        1 => any::<bool>().prop_map(Disturbance::Paused),
        3 => work.prop_map(Disturbance::Snapshot),
        1 => Just(Disturbance::DataDiffer),
        2 => (1..200_i64).prop_map(Disturbance::Later),
        2 => any::<bool>().prop_map(Disturbance::Agreed),
    ]
}

fn happen(walk: &mut Walk, what: Disturbance) {
    let runs = |walk: &Walk, number| {
        let process = &walk.seen.processes[&name(number)];
        process.version().unwrap_or(walk.seen.template.version)
    };
    match what {
        Disturbance::Nothing => {}
        Disturbance::Silent(number) => walk.seen.silent(number),
        Disturbance::Well(number) => {
            let version = runs(walk, number);
            let well = seen(version).etcd.members[&name(number)].clone();
            walk.seen.etcd.members.insert(name(number), well);
            walk.seen.runs(number, version, 5);
        }
        Disturbance::Absent(number) => {
            walk.seen.silent(number);
            walk.seen.processes.insert(name(number), Process::Absent);
        }
        Disturbance::Failing(number) => {
            let failing = Process::Failing {
                incarnation: 4,
                member_template: MemberTemplate::plain(runs(walk, number)),
                exits: 2,
                last_words: "bad".to_owned(),
            };
            walk.seen.silent(number);
            walk.seen.processes.insert(name(number), failing);
        }
        Disturbance::Behind(number) => {
            if walk.seen.etcd.members[&name(number)].status().is_some() {
                walk.seen.status(number).raft_applied_index = 7;
            }
        }
        Disturbance::NewTarget(up) => {
            walk.want.target = MemberTemplate::plain(if up { NEW } else { OLD });
        }
        Disturbance::Paused(paused) => walk.want.policy.paused = paused,
        Disturbance::Snapshot(work) => {
            walk.seen.snapshot_name = walk.record.snapshot_name();
            walk.seen.snapshot = work;
        }
        Disturbance::DataDiffer => {
            let hashes = [(name(1), 1), (name(2), 2)].into();
            let hashes = Hashes::Different {
                revision: 9,
                hashes,
            };
            walk.seen.deep_reads = DeepReads::Data(hashes);
        }
        Disturbance::Later(seconds) => walk.now += SignedDuration::from_secs(seconds),
        Disturbance::Agreed(new) => {
            let minor = if new {
                Minor::new(3, 5)
            } else {
                Minor::new(3, 4)
            };
            for number in 1..=3 {
                if walk.seen.etcd.members[&name(number)].status().is_some() {
                    walk.seen.status(number).cluster_version = Some(minor);
                }
            }
        }
    }
}

/// Returns the same cluster slightly later, with all counters advanced.
fn grown(seen: &Observation) -> Observation {
    let mut seen = seen.clone();
    for number in 1..=3 {
        if seen.etcd.members[&name(number)].status().is_some() {
            let status = seen.status(number);
            status.raft_index += 1;
            status.raft_applied_index += 1;
            status.revision += 1;
            status.db_size += 1;
            status.db_size_in_use += 1;
        }
    }
    seen
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn summary_is_stable_while_nothing_changes(
        way in prop::collection::vec(what_happens(), 0..40),
    ) {
        let mut walk = up();
        for what in way {
            happen(&mut walk, what);
            let step = walk.decide();
            let Some(reported) = walk.reported.last().cloned() else { continue };
            let decision = Decision { record: walk.record.clone(), step: step.clone() };
            let grown = grown(&walk.seen);
            let again = summarize(&decision, &grown, None, Some(&reported), walk.now).unwrap();
            prop_assert_eq!(&again.status, &reported);
            prop_assert_eq!(again.event(Some(&reported)), None);
            // A repeated decision does not change the summary either.
            if !matches!(step, Step::Act(_)) {
                walk.observe_once();
                let decision = decide(&walk.want, &walk.record, &grown, walk.now);
                if decision.step == step {
                    let again = summarize(&decision, &grown, None, Some(&reported), walk.now).unwrap();
                    prop_assert_eq!(&again.status, &reported);
                    if let Some(next) = again.next_change {
                        prop_assert!(next > walk.now);
                        let just_before = next - SignedDuration::from_nanos(1);
                        let decision = decide(&walk.want, &walk.record, &grown, just_before);
                        if decision.step == step {
                            let again =
                                summarize(&decision, &grown, None, Some(&reported), just_before).unwrap();
                            prop_assert_eq!(&again.status, &reported);
                        }
                    }
                }
            }
            if let Step::Act(act @ (Act::SetTemplate(_) | Act::MoveLeader { .. })) = &step
                && walk.seen.etcd.answers().count() == 3
            {
                walk.act(act);
            }
            if let Step::Act(Act::Restart { member, .. }) = &step {
                let number = member.0[1..].parse().unwrap();
                let version = walk.seen.template.version;
                walk.seen.runs(number, version, 6);
            }
        }
    }
}
