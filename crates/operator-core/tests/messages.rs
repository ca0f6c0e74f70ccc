//! Pins the upgrade's codes, messages and remedies, and the names that are API. `UPDATE_EXPECT=1` rewrites the golden
//! files.
//!
//! `docs/reference/codes.md` is generated from these examples, so each example must be able to occur.
#![allow(
    clippy::unwrap_used,
    clippy::too_many_lines,
    reason = "tables of examples"
)]

use std::collections::BTreeSet;

use druid_upgrade::etcd::cluster::AlarmKind;
use druid_upgrade::etcd::links::{Link, LinkState};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::version::{self, Direction, Version};
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::refusal::Refusal;
use druid_upgrade::settings::{self, Setting, Value};
use druid_upgrade::{Act, Halt, MemberProblem, Needs, Step, Wait, WaitReason};
use jiff::Timestamp;

const OLD: Version = Version::new(3, 4, 34);
const NEW: Version = Version::new(3, 5, 27);
const MEMBER_ID: MemberId = MemberId(0x8e9e_05c5_2164_694d);
const HASHES: &str = "m1 5a1c09e3, m2 b7724f10, m3 b7724f10";
const SNAPSHOT: &str = "upgrade-1-try-1";
const NOT_READY: &str = "[-]linearizable_read failed: etcdserver: request timed out";
const NOT_STARTED: &str = "its node is preparing volumes and images";

fn m1() -> MemberName {
    MemberName::from("m1")
}

fn link(state: LinkState) -> Link {
    let ends = [m1(), MemberName::from("m2")];
    Link { state, ends }
}

fn connection_error(call: &str) -> String {
    format!("{call} on https://10.0.0.1:2379: cannot connect: Connection refused (os error 111)")
}

fn crash_loop() -> MemberProblem {
    MemberProblem::Failing {
        exits: 2,
        last_words: "etcd: OOMKilled, exit code 137".to_owned(),
    }
}

/// Returns the real refusal of a version step, so that the example cannot contradict the version tables.
fn refused_step(from: &str, to: &str) -> Refusal {
    let step = version::step(from.parse().unwrap(), to.parse().unwrap());
    Refusal::VersionStepUnsupported(step.unwrap_err())
}

fn refused_key() -> Refusal {
    let step = settings::Step {
        from: OLD.minor,
        to: NEW.minor,
        has_peers: true,
    };
    let debug = Setting::key("debug", Value::Bool(true));
    settings::evaluate(&[debug], step).refusals.remove(0)
}

fn refusals() -> Vec<Refusal> {
    vec![
        refused_step("3.3.27", "3.4.34"),
        refused_step("3.4.34", "3.6.15"),
        refused_step("3.5.27", "3.5.19"),
        refused_step("3.5.27", "3.6.15"),
        refused_step("3.4.34", "3.5.25"),
        Refusal::VersionSkew {
            member: m1(),
            found: NEW,
            expected: OLD,
        },
        Refusal::MemberUnreachable {
            member: m1(),
            why: connection_error("Status"),
        },
        Refusal::MemberNotReady {
            member: m1(),
            why: NOT_READY.to_owned(),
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
            why: "an election took place during the preflight (raft term 4 -> 5)".to_owned(),
        },
        Refusal::RaftLag {
            member: m1(),
            behind: 101,
            allowed: 100,
        },
        Refusal::AlarmActive {
            member: MEMBER_ID,
            kind: AlarmKind::NoSpace,
        },
        Refusal::AlarmActive {
            member: MemberId::NONE,
            kind: AlarmKind::Corrupt,
        },
        Refusal::AlarmActive {
            member: MemberId::NONE,
            kind: AlarmKind::Unknown,
        },
        Refusal::HashMismatch {
            revision: 48_211,
            hashes: HASHES.to_owned(),
        },
        Refusal::QuotaHeadroom {
            member: m1(),
            db_size: 7 << 30,
            quota: 8 << 30,
        },
        Refusal::AuthEnabled,
        Refusal::UsersExist,
        Refusal::DowngradeInProgress { member: m1() },
        refused_key(),
        Refusal::ForceNewCluster {
            key: "--force-new-cluster".to_owned(),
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
        Refusal::MemberDatabaseCorrupt {
            member: m1(),
            findings: "the record of revision 7 cannot be decoded".to_owned(),
        },
        Refusal::SidecarCannotVerify,
        Refusal::ImageUnusable {
            version: NEW,
            why: "registry.example/druid:etcd-3.5.27 contains etcd 3.6.15".to_owned(),
        },
        Refusal::ZombieMember {
            member: m1(),
            id: MEMBER_ID,
        },
        Refusal::PromotionLost {
            member: m1(),
            id: MEMBER_ID,
        },
        Refusal::LearnerFlagLost {
            member: m1(),
            id: MEMBER_ID,
        },
        Refusal::RaftMembersDiffer { member: m1() },
        Refusal::MemberMarkedRemoved {
            member: m1(),
            id: MEMBER_ID,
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
        crash_loop(),
        MemberProblem::NotStarted(NOT_STARTED.to_owned()),
        MemberProblem::Silent(connection_error("Status")),
        MemberProblem::Learner,
        MemberProblem::NotListed,
        MemberProblem::NotReady(NOT_READY.to_owned()),
        MemberProblem::NoLeader,
        MemberProblem::Behind(101),
        MemberProblem::OtherVersion(OLD),
        MemberProblem::NoWrites(connection_error("Txn")),
        MemberProblem::TargetChanged,
    ]
}

fn wait_reasons() -> Vec<WaitReason> {
    let snapshot = || SNAPSHOT.to_owned();
    vec![
        WaitReason::Paused,
        WaitReason::PausedAfter {
            replaced: 1,
            members: 3,
        },
        WaitReason::HeldLast { member: m1() },
        WaitReason::PreflightUnknown(vec!["m1 does not report its database quota".to_owned()]),
        WaitReason::SnapshotQueued {
            name: snapshot(),
            what: "Waiting for EtcdOpsTask defragment, which is in progress".to_owned(),
        },
        WaitReason::SnapshotTaking(snapshot()),
        WaitReason::SnapshotVerifying(snapshot()),
        WaitReason::SnapshotRejected {
            name: snapshot(),
            why: "EtcdOpsTask main-upgrade-1-try-1 already exists and is not owned by this Etcd; delete it".to_owned(),
        },
        WaitReason::SnapshotBackoff {
            name: snapshot(),
            why: "no space left on device".to_owned(),
        },
        WaitReason::GoingDown { member: m1() },
        WaitReason::NotStarted {
            member: m1(),
            what: NOT_STARTED.to_owned(),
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
        WaitReason::Comparing("hashing main-1 (1 of 3)".to_owned()),
        WaitReason::NotComparable("the members have different compact revisions".to_owned()),
        WaitReason::MembershipUnknown(connection_error("MemberList")),
        WaitReason::MembershipDiffers {
            listed: 4,
            expected: 3,
        },
        WaitReason::AlarmsUnknown(connection_error("Alarm")),
        WaitReason::AlarmActive(AlarmKind::NoSpace),
        WaitReason::NoLeader,
        WaitReason::NoSuccessor,
        WaitReason::LinkDown(link(LinkState::Down)),
        WaitReason::LinkSettling(link(LinkState::Unconfirmed)),
        WaitReason::Preparing("the image check is starting".to_owned()),
        WaitReason::DataNotReady {
            member: m1(),
            expected: NEW.minor,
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
    let problem = crash_loop();
    vec![
        Halt::SnapshotFailed {
            failures: 3,
            last: "the snapshot timed out".to_owned(),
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
            revision: 48_211,
            hashes: HASHES.to_owned(),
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
        act(Act::TakeSnapshot(SNAPSHOT.to_owned())),
        act(Act::VerifySnapshot(SNAPSHOT.to_owned())),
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
fn messages_match_the_golden_file() {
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
    for why in wait_reasons() {
        line(format!(
            "wait {} for a person: {}: {why}",
            why.code(),
            why.is_requested_pause()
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
    expect_test::expect_file![path].assert_eq(&text);
}

/// Users, scripts and stored objects depend on these names. Never remove a line from the golden file: a replaced name
/// must keep working beside its successor.
#[test]
fn no_api_name_is_removed() {
    use druid_api::names;
    use druid_operator_core::images::ImageVector;
    use druid_operator_core::webhook::certificate;
    use druid_sidecar_core::{lease, recovery};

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
        ("annotation", names::ABANDON_MOVE),
        ("annotation", names::RETIRED),
        ("annotation", names::MOVE_TARGET),
        ("annotation", names::OWNER_UID),
        ("annotation", names::CONFIRM_RECOVERY),
        ("annotation", names::ACCEPT_LOSS),
        ("annotation", names::SKIP_UPDATE_SNAPSHOT),
        ("annotation", lease::START),
        ("annotation", names::WEBHOOK_CERTIFICATE),
        ("annotation", names::CONFIG_CHECKSUM),
        ("annotation", names::PEER_TLS_ENABLED),
        ("annotation", recovery::INSTRUCTION),
        ("annotation", recovery::REPORT),
        ("annotation", recovery::STAGE),
        ("secret", certificate::SECRET),
        ("webhook", certificate::CONFIGURATION),
    ]
    .map(|(what, name)| format!("{what} {name}"))
    .into();
    lines.extend(ImageVector::names().map(|it| format!("image {it}")));
    lines.extend(ImageVector::FIELDS.map(|it| format!("image field {it}")));
    assert_append_only("names.txt", &lines);
}

/// Compares with an append-only golden file. `UPDATE_EXPECT=1` adds lines and never removes any.
fn assert_append_only(name: &str, lines: &BTreeSet<String>) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    let golden: BTreeSet<String> = golden.lines().map(str::to_owned).collect();
    let removed: Vec<_> = golden.difference(lines).collect();
    assert!(removed.is_empty(), "removed names: {removed:?}");
    let all: Vec<_> = lines.iter().map(String::as_str).collect();
    expect_test::expect_file![path].assert_eq(&(all.join("\n") + "\n"));
}
