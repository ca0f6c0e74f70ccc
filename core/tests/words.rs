//! Everything that druid says of an upgrade, word for word: people search for these sentences, and
//! programs for the codes. `UPDATE_GOLDEN=1` rewrites the file.
#![allow(
    clippy::unwrap_used,
    clippy::too_many_lines,
    reason = "a list of everything"
)]

use std::collections::BTreeSet;

use druid_core::etcd::cluster::AlarmKind;
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::etcd::version::{Direction, KNOWN_BAD, Minor, StepRefusal, Version};
use druid_core::problem::Diagnostic as _;
use druid_core::upgrade::refusal::Refusal;
use druid_core::upgrade::{Act, Halt, MemberProblem, Needs, Step, Wait, WaitReason};
use jiff::Timestamp;

const OLD: Version = Version::new(3, 4, 34);
const NEW: Version = Version::new(3, 5, 27);

fn m1() -> MemberName {
    MemberName::from("m1")
}

fn refusals() -> Vec<Refusal> {
    let step = |step| Refusal::VersionStepUnsupported(step);
    let floor = Version::new(3, 5, 26);
    let (from, to) = (OLD, NEW);
    vec![
        step(StepRefusal::UnknownMinor(Minor::new(3, 7))),
        step(StepRefusal::SkipsMinor {
            from,
            to: Version::new(3, 6, 15),
        }),
        step(StepRefusal::KnownBad {
            to: Version::new(3, 5, 0),
            why: KNOWN_BAD[4],
        }),
        step(StepRefusal::SourceTooOld { from, to, floor }),
        step(StepRefusal::TargetTooOld { from, to, floor }),
        Refusal::VersionSkew {
            member: m1(),
            found: NEW,
            expected: OLD,
        },
        Refusal::MemberUnreachable {
            member: m1(),
            why: "refused".to_owned(),
        },
        Refusal::MemberNotReady {
            member: m1(),
            why: "no leader".to_owned(),
        },
        Refusal::MemberCountMismatch {
            listed: 3,
            given: 2,
            absent: vec!["m3".to_owned()],
        },
        Refusal::MemberCountMismatch {
            listed: 1,
            given: 2,
            absent: Vec::new(),
        },
        Refusal::LearnerPresent { member: m1() },
        Refusal::NoStableLeader {
            why: "the term changed".to_owned(),
        },
        Refusal::RaftLag {
            member: m1(),
            behind: 101,
            allowed: 100,
        },
        Refusal::AlarmActive {
            member: MemberId(0xabc),
            kind: AlarmKind::NoSpace,
        },
        Refusal::AlarmActive {
            member: MemberId::NOBODY,
            kind: AlarmKind::Corrupt,
        },
        Refusal::AlarmActive {
            member: MemberId::NOBODY,
            kind: AlarmKind::Unknown,
        },
        Refusal::HashMismatch {
            revision: 5,
            hashes: "m1 1, m2 2".to_owned(),
        },
        Refusal::QuotaHeadroom {
            member: m1(),
            db_size: 90,
            quota: 100,
        },
        Refusal::AuthEnabled,
        Refusal::DowngradeInProgress { member: m1() },
        Refusal::ConfigKeyUnsupported {
            key: "debug".to_owned(),
            why: "3.5 ignores it".to_owned(),
            remedy: "write log-level".to_owned(),
        },
        Refusal::ClusterVersionUnexpected {
            member: m1(),
            found: Some(OLD.minor),
            expected: NEW.minor,
        },
        Refusal::ClusterVersionUnexpected {
            member: m1(),
            found: None,
            expected: NEW.minor,
        },
        Refusal::SidecarCannotVerify,
        Refusal::ImageUnusable {
            version: NEW,
            why: "registry.example/druid:etcd-3.5.27 contains etcd 3.6.15".to_owned(),
        },
        Refusal::ZombieMember {
            member: m1(),
            id: MemberId(0xab),
        },
        Refusal::PromotionLost {
            member: m1(),
            id: MemberId(0xab),
        },
        Refusal::LearnerFlagLost {
            member: m1(),
            id: MemberId(0xab),
        },
        Refusal::RaftMembersDiffer { member: m1() },
        Refusal::MemberMarkedRemoved {
            member: m1(),
            id: MemberId(0xab),
        },
        Refusal::RaftSnapshotRequired { member: m1() },
        Refusal::DowngradeNotEnabled { to: NEW.minor },
        Refusal::V2Data {
            member: m1(),
            in_log: true,
        },
    ]
}

fn problems() -> Vec<MemberProblem> {
    vec![
        MemberProblem::Absent,
        MemberProblem::Failing {
            exits: 2,
            last_words: "fatal".to_owned(),
        },
        MemberProblem::NotStarted("no volume".to_owned()),
        MemberProblem::Silent("refused".to_owned()),
        MemberProblem::Learner,
        MemberProblem::NotListed,
        MemberProblem::NotReady("no leader".to_owned()),
        MemberProblem::NoLeader,
        MemberProblem::Behind(101),
        MemberProblem::OtherVersion(OLD),
        MemberProblem::NoWrites("no space".to_owned()),
        MemberProblem::TargetChanged,
    ]
}

fn whys() -> Vec<WaitReason> {
    let s1 = || "s1".to_owned();
    vec![
        WaitReason::Paused,
        WaitReason::PausedAfter {
            replaced: 1,
            members: 3,
        },
        WaitReason::HeldLast { member: m1() },
        WaitReason::PreflightUnknown(vec!["auth".to_owned(), "alarms".to_owned()]),
        WaitReason::SnapshotQueued {
            name: s1(),
            what: "Waits behind EtcdOpsTask t1".to_owned(),
        },
        WaitReason::SnapshotTaking(s1()),
        WaitReason::SnapshotVerifying(s1()),
        WaitReason::SnapshotRejected {
            name: s1(),
            why: "busy".to_owned(),
        },
        WaitReason::GoingDown { member: m1() },
        WaitReason::NotStarted {
            member: m1(),
            what: "no volume".to_owned(),
        },
        WaitReason::ComingUp {
            member: m1(),
            version: NEW,
            problem: MemberProblem::NoLeader,
        },
        WaitReason::Unhealthy {
            member: m1(),
            problem: MemberProblem::NoLeader,
        },
        WaitReason::NotComparable("compacted".to_owned()),
        WaitReason::MembershipUnknown("refused".to_owned()),
        WaitReason::MembershipDiffers {
            listed: 4,
            expected: 3,
        },
        WaitReason::AlarmsUnknown("refused".to_owned()),
        WaitReason::AlarmActive(AlarmKind::NoSpace),
        WaitReason::NoLeader,
        WaitReason::NoSuccessor,
        WaitReason::Preparing("kubelet mounts the new configuration".to_owned()),
        WaitReason::DataNotReady {
            member: m1(),
            expected: OLD.minor,
        },
        WaitReason::ClusterVersion {
            member: m1(),
            found: Some(OLD.minor),
            expected: NEW.minor,
        },
        WaitReason::ClusterVersion {
            member: m1(),
            found: None,
            expected: NEW.minor,
        },
    ]
}

fn halts() -> Vec<Halt> {
    let problem = MemberProblem::NoLeader;
    vec![
        Halt::SnapshotFailed {
            failures: 3,
            last: "disk full".to_owned(),
        },
        Halt::PutBack {
            member: m1(),
            version: NEW,
            back: OLD,
            problem: problem.clone(),
        },
        Halt::StaysDown {
            member: m1(),
            problem: problem.clone(),
        },
        Halt::PutBackFailed {
            member: m1(),
            version: OLD,
            problem,
        },
        Halt::HashMismatch {
            revision: 5,
            hashes: "m1 1, m2 2".to_owned(),
        },
        Halt::Corrupt,
        Halt::RestartLimit {
            member: m1(),
            restarts: 5,
        },
    ]
}

fn steps() -> Vec<Step> {
    let act = Step::Act;
    let now = Timestamp::UNIX_EPOCH;
    let wait = |overdue| {
        Step::Wait(Wait {
            why: WaitReason::NoLeader,
            since: now,
            deadline: Some(now),
            overdue,
        })
    };
    vec![
        Step::Done,
        Step::Observe(Needs::Nothing),
        Step::Observe(Needs::Preflight),
        Step::Observe(Needs::Member(m1())),
        Step::Observe(Needs::Data),
        act(Act::TakeSnapshot("s1".to_owned())),
        act(Act::VerifySnapshot("s1".to_owned())),
        act(Act::SetTemplate(NEW)),
        act(Act::StartDowngradeJob(NEW.minor)),
        act(Act::CancelDowngradeJob),
        act(Act::ForceRaftSnapshot),
        act(Act::MoveLeader {
            from: m1(),
            to: MemberName::from("m2"),
        }),
        act(Act::Restart {
            member: m1(),
            incarnation: 1,
        }),
        wait(false),
        wait(true),
        Step::Refuse(vec![
            Refusal::AuthEnabled,
            Refusal::LearnerPresent { member: m1() },
        ]),
        Step::Halt(Halt::Corrupt),
    ]
}

#[test]
fn every_sentence_is_the_agreed_one() {
    let mut text = String::new();
    let mut line = |words: String| text.push_str(&(words + "\n"));
    for refusal in refusals() {
        let report = refusal.problem();
        let member = report.member.clone().unwrap_or_default();
        line(format!("refusal {} [{member}] {}", report, report.remedy));
        assert_eq!(report.code, refusal.code());
    }
    for problem in problems() {
        line(format!("trouble m1 {problem}"));
    }
    for why in whys() {
        line(format!(
            "wait {} for a person: {}: {why}",
            why.code(),
            why.is_for_a_person()
        ));
    }
    for halt in halts() {
        line(format!("halt {}: {halt} [{}]", halt.code(), halt.remedy()));
    }
    for step in steps() {
        line(format!("step {step}"));
    }
    line(format!(
        "{} {} {}",
        Direction::Upgrade,
        Direction::Downgrade,
        Direction::Same
    ));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/words.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap_or_default();
    assert_eq!(text, golden, "UPDATE_GOLDEN=1 rewrites {path}");
}

/// Names that people, scripts and stored objects have. A line of the golden file is never removed: what a name
/// is replaced by is read beside it.
#[test]
fn no_name_that_others_rely_on_goes() {
    use druid_core::api::names;
    use druid_core::operator::images::ImageVector;
    use druid_core::operator::webhook::certificate;
    use druid_core::sidecar::{lease, recovery};

    let mut lines: BTreeSet<String> = [
        ("finalizer", names::FINALIZER),
        ("finalizer", names::OPS_TASK_FINALIZER),
        ("annotation", names::OPERATION),
        ("annotation", names::LEGACY_OPERATION),
        ("annotation", names::SUSPEND_RECONCILE),
        ("annotation", names::DISABLE_PROTECTION),
        ("annotation", names::DISABLE_RUNTIME_COMPONENTS),
        ("annotation", names::ALLOW_UNHEALTHY_EVICTION),
        ("annotation", names::ACKNOWLEDGE_HALT),
        ("annotation", names::REPAIR),
        ("annotation", names::EXCLUDE_FROM_ROLLOUT),
        ("annotation", names::MOVED_FROM),
        ("annotation", names::CONFIRM_RECOVERY),
        ("annotation", names::ACCEPT_LOSS),
        ("annotation", names::SKIP_UPDATE_SNAPSHOT),
        ("annotation", lease::START),
        ("annotation", names::WEBHOOK_CERTIFICATE),
        ("annotation", names::CONFIG_CHECKSUM),
        ("annotation", names::PEER_TLS_ENABLED),
        ("annotation", recovery::INSTRUCTION),
        ("annotation", recovery::REPORT),
        ("secret", certificate::SECRET),
        ("webhook", certificate::CONFIGURATION),
    ]
    .map(|(what, name)| format!("{what} {name}"))
    .into();
    lines.extend(ImageVector::names().map(|it| format!("image {it}")));
    lines.extend(ImageVector::FIELDS.map(|it| format!("image field {it}")));
    grows("names.txt", &lines);
}

/// A golden file that nothing may be missing from: `UPDATE_GOLDEN=1` adds to it, and removes nothing.
fn grows(name: &str, lines: &BTreeSet<String>) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    let golden: BTreeSet<String> = golden.lines().map(str::to_owned).collect();
    let gone: Vec<_> = golden.difference(lines).collect();
    assert!(gone.is_empty(), "gone: {gone:?}");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let all: Vec<_> = lines.iter().map(String::as_str).collect();
        std::fs::write(&path, all.join("\n") + "\n").unwrap();
    } else {
        assert_eq!(&golden, lines, "UPDATE_GOLDEN=1 adds what is new to {path}");
    }
}
