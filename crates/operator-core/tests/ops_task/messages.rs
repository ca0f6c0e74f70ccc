//! Golden test of every task error, because users search for the messages and programs match the codes.
//! `UPDATE_EXPECT=1` rewrites the file.

use std::fmt::Write as _;
use std::path::Path;

use druid_backup_core::Hole;
use druid_operator_core::ops_task::replacement::ReplacementBlocker;
use druid_operator_core::ops_task::{RecoveryBlocker, TaskFailure, Unsupported};
use druid_operator_core::render::SpecError;
use jiff::SignedDuration;

/// Returns failures of the task's spec, its Etcd, and the connection to its sidecars.
fn before() -> Vec<TaskFailure> {
    let text = str::to_owned;
    vec![
        TaskFailure::EtcdMissing {
            namespace: text("ns"),
            name: text("main"),
        },
        TaskFailure::EtcdUnreadable(text("missing field")),
        TaskFailure::EtcdDeleting(text("main")),
        TaskFailure::Forbidden {
            what: text("Etcds"),
            why: text("403"),
        },
        TaskFailure::NoStore(text("main")),
        TaskFailure::NotReady {
            name: text("main"),
            status: text("False"),
            why: text(" (QuorumLost: 1 of 3)"),
        },
        TaskFailure::Hibernated(text("main")),
        TaskFailure::AccessDenied(text("etcd denies access to druid. Set spec.auth")),
        TaskFailure::Unsupported(Unsupported::Unreadable(text("missing field"))),
        TaskFailure::Unsupported(Unsupported::Unknown),
        TaskFailure::Unsupported(Unsupported::Unconfirmed),
        TaskFailure::Unsupported(Unsupported::InvalidTimeout {
            field: "podReadyTimeout",
            text: text("soon"),
        }),
        TaskFailure::Spec(SpecError::ExternalMembers),
        TaskFailure::OneMember(text("main")),
        TaskFailure::Unsupported(Unsupported::NoMaintenance),
        TaskFailure::Unsupported(Unsupported::NoCompaction("compactionAge")),
        TaskFailure::Unsupported(Unsupported::TwoTargets),
        TaskFailure::Unsupported(Unsupported::Target {
            field: "compactionAge",
            text: text("0s"),
            remedy: "create a task with a duration such as 30m or 1h30m",
        }),
        TaskFailure::Unsupported(Unsupported::Several),
        TaskFailure::Unsupported(Unsupported::SnapshotType(text("half"))),
        TaskFailure::Unsupported(Unsupported::FinalDelta),
        TaskFailure::Unsupported(Unsupported::NoEtcd),
        TaskFailure::Unsupported(Unsupported::EtcdName("other/main".to_owned())),
        TaskFailure::Port {
            name: text("main"),
            port: 70_000,
        },
        TaskFailure::CaUnnamed(text("StatefulSet ns/main does not exist")),
        TaskFailure::CaUnknown(text("get the Secret: refused")),
        TaskFailure::CaSecret {
            secret: text("ns/ca"),
            why: text("it does not exist"),
        },
        TaskFailure::CaKey {
            secret: text("ca"),
            keys: text("bundle.crt or ca.crt"),
        },
        TaskFailure::CaCertificate {
            secret: text("ns/ca"),
            why: text("no certificate found"),
        },
    ]
}

/// Returns failures of maintenance and snapshot compaction.
fn meanwhile() -> Vec<TaskFailure> {
    let text = str::to_owned;
    vec![
        TaskFailure::BackupsUnknown(text("status 503: busy")),
        TaskFailure::NothingCovered,
        TaskFailure::Uncovered {
            wanted: 81,
            covered: 80,
        },
        TaskFailure::Hole(Hole {
            from: 41,
            to: 60,
            next: text("Incr-00000061-00000080-1795355041"),
        }),
        TaskFailure::OtherHistory {
            covered: 101,
            present: 100,
        },
        TaskFailure::Ahead {
            wanted: 101,
            present: 100,
        },
        TaskFailure::AgeWithoutBackups,
        TaskFailure::NothingThatOld(SignedDuration::from_mins(90)),
        TaskFailure::JobNotCreated(text("Secret bucket is missing")),
        TaskFailure::JobTaken(text("main-compactor")),
        TaskFailure::JobUnknown {
            job: text("main-compactor"),
            why: text("get the Job: refused"),
        },
        TaskFailure::JobFailed {
            job: text("main-compactor"),
            namespace: text("ns"),
            why: text("BackoffLimitExceeded"),
        },
        TaskFailure::NotCompacted {
            newest: text("Full-00000000-00000100-1795355041"),
            began: "2026-11-24T10:00:00Z".parse().unwrap(),
        },
        TaskFailure::Unhealthy(text("main-1: it has no pod")),
        TaskFailure::Corrupt,
        TaskFailure::Members(text("Secret ns/client does not exist; create it")),
        TaskFailure::Rolling,
        TaskFailure::MixedVersions { has_begun: false },
        TaskFailure::SecondRestore("main-restore".to_owned()),
        TaskFailure::Repeated(text("ConfigMap main-druid-tasks")),
        TaskFailure::Interrupted(text("EtcdOpsTask replace-main-1")),
        TaskFailure::Step {
            step: text("Defragmenting member main-1"),
            why: text("no response within 60s"),
        },
    ]
}

/// Returns the blockers of a recovery.
fn without_quorum() -> Vec<TaskFailure> {
    let text = str::to_owned;
    let member = |name: &str| druid_upgrade::etcd::member::MemberName(name.to_owned());
    let obstacles = [
        RecoveryBlocker::QuorumNotLost(member("main-1")),
        RecoveryBlocker::Unreached(text("main-0, main-1")),
        RecoveryBlocker::NoBackup,
        RecoveryBlocker::Unverified(text(
            "main-0: status 500: none of the 3 full snapshots can be used",
        )),
        RecoveryBlocker::NotStopped(text("main-1, main-2")),
        RecoveryBlocker::NoDataReport(text("main-2")),
        RecoveryBlocker::TwoClusters(member("main-0"), member("main-2")),
        RecoveryBlocker::NoData,
        RecoveryBlocker::DivergedSeed(member("main-1")),
        RecoveryBlocker::IncompleteBackup(druid_backup_core::restorable::DataLoss {
            id: "Full-00000000-00000120-1700000000".parse().unwrap(),
            description: text("the full snapshot is corrupt (revisions 81 to 88 are missing)"),
        }),
        RecoveryBlocker::NotRestarted(text("main-0")),
        RecoveryBlocker::BrokenDisk {
            member: member("main-0"),
            why: text("Read-only file system"),
        },
        RecoveryBlocker::RunsOnLostPvc(member("main-0")),
        RecoveryBlocker::OutsideMembers(text("next-0, next-1")),
        RecoveryBlocker::RivalTask(text("next-recover")),
        RecoveryBlocker::TwoBackups,
        RecoveryBlocker::SeedTimeout(text("main-0 to serve")),
        RecoveryBlocker::JoinTimeout(text("main-2 to join as a voting member")),
        RecoveryBlocker::HashMismatch(81),
        RecoveryBlocker::UnknownHistory {
            member: member("main-0"),
            why: text("revision 81 cannot be compared with timeline 1"),
        },
        RecoveryBlocker::RestoreRefused(text(
            "main-2 has no running pod; check the Events of its pod",
        )),
        RecoveryBlocker::RestoreFailed {
            member: member("main-0"),
            why: text("the disk is full"),
        },
    ];
    let mut all: Vec<_> = obstacles.into_iter().map(TaskFailure::Recovery).collect();
    all.push(TaskFailure::Object {
        what: text("patching Lease main-0"),
        why: text("refused"),
    });
    all
}

/// Returns the failures of a member replacement.
fn replacement() -> Vec<TaskFailure> {
    let text = str::to_owned;
    let refusals = [
        ReplacementBlocker::NoSuchMember {
            name: text("main-7"),
            pods: ["main-0", "main-1", "main-2"].map(text).into(),
        },
        ReplacementBlocker::OnlyMember("main-0".into()),
        ReplacementBlocker::AlreadyReplaced("main-1".into()),
        ReplacementBlocker::MembersUnknown(text("no member responds")),
        ReplacementBlocker::NoQuorum {
            serving: 1,
            needed: 2,
            down: vec![text("main-2 is not ready")],
        },
        ReplacementBlocker::PeerDown("main-2".into()),
        ReplacementBlocker::Moving("next-0".into()),
        ReplacementBlocker::LastOnVersion("3.5".parse().unwrap()),
        ReplacementBlocker::NotComparable(text("the members have different compact revisions")),
        ReplacementBlocker::NoAgreement,
    ];
    let mut all = Vec::from(refusals.map(TaskFailure::ReplacementRefused));
    all.extend([
        TaskFailure::ReplacementFailed(ReplacementBlocker::NewMemberDiffers),
        TaskFailure::ReplacementFailed(ReplacementBlocker::TimedOut(text("pod main-1 to get a node and a volume"))),
        TaskFailure::CaRotationRefused(text("the Etcd does not use spec.tls.managed; rotate your own CAs in their Secrets (docs/guides/tls.md)")),
        TaskFailure::CaRotationFailed(text("the Etcd is hibernated; fix the cause, and create a new task, which continues the rotation")),
        TaskFailure::BackupMismatch(text("the restored backup differs from the cluster at revision 42")),
        TaskFailure::BackupNotRestorable(text("the backup store has no snapshot")),
        TaskFailure::Inconclusive { cause: druid_backup_core::verification::Cause::Unavailable, why: text("the backup store does not respond") },
        TaskFailure::ReplacementStep { step: text("Deleting the PVC"), why: text("refused") },
    ]);
    all
}

/// Returns failures of sidecar requests.
fn after() -> Vec<TaskFailure> {
    let text = str::to_owned;
    vec![
        TaskFailure::Request(text("invalid uri character")),
        TaskFailure::Unreached(text(
            "http://main-client.ns:8080/snapshot/full: Connection refused",
        )),
        TaskFailure::TimedOut(SignedDuration::from_secs(900)),
        TaskFailure::NotTaken {
            status: 500,
            text: text("no space left"),
        },
        TaskFailure::NotTaken {
            status: 405,
            text: String::new(),
        },
        TaskFailure::UnexpectedResponse {
            wanted: "full",
            text: text("<html>"),
        },
    ]
}

#[test]
fn every_failure_matches_its_golden_message() {
    let mut text = String::new();
    for problem in [
        before(),
        meanwhile(),
        without_quorum(),
        replacement(),
        after(),
    ]
    .concat()
    {
        let again = if problem.is_transient() {
            "again"
        } else {
            "final"
        };
        let (code, message) = (problem.code(), problem.message());
        writeln!(text, "{code} {again}: {message}: {problem}").unwrap();
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/task-words.txt");
    expect_test::expect_file![path].assert_eq(&text);
}
