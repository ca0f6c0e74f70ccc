//! Rehearses every supported step: up, back and up again.
//!
//! The first version matters. 3.6 saves a raft snapshot by itself if it replays the cluster version 3.4, which hides the
//! v2 entries that stop 3.7. Idle clusters depend on the engine's own writes, so each size starts on both 3.4 and 3.5.
//! Under load, the tests cover each pair of size, write rate and first version.

use druid_rehearse::logic::report::{Outcome, Pass, Report};
use druid_upgrade::etcd::version::Version;
use scenarios::rehearsal::{NEW, OLD, nothing_was_lost, rehearse_concurrently, turn};
use test_support::docs::{arguments, example};
use test_support::etcd::Release;
use test_support::snapshotter::Live;
use test_support::workdir::{druid, succeed};
use testbed::etcd::LATEST_PATCHES;

use super::STORE;

const V3_5: Version = Version::new(3, 5, 34);
const V3_6: Version = Version::new(3, 6, 15);
const V3_7: Version = Version::new(3, 7, 2);

const FROM_3_4: &[Version] = &[OLD, V3_5, V3_6, V3_7];
const FROM_3_5: &[Version] = &[V3_5, V3_6, V3_7];

/// The write rates, per second.
const IDLE: u32 = 0;
const LIGHT_LOAD: u32 = 5;
const HEAVY_LOAD: u32 = 1000;

/// Returns a directory with these etcd versions, named as `--etcd-dir` requires.
fn binaries(versions: &[Version]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    for version in versions {
        let etcd = testbed::etcd::path(&version.to_string()).expect("that version");
        std::os::unix::fs::symlink(etcd, directory.path().join(format!("etcd-{version}")))
            .expect("a link");
    }
    directory
}

/// Returns the latest patches of 3.5, 3.6 and 3.7, whose binaries Go builds.
fn latest_patches() -> [Version; 3] {
    LATEST_PATCHES.map(|it| it.parse().unwrap())
}

/// Runs a `druid rehearse` command, which must pass.
fn passing_report(command: &str) -> Report {
    let words = arguments(command);
    let flags: Vec<_> = words.iter().skip(1).map(String::as_str).collect();
    let rehearsal = rehearse_concurrently(&flags);
    assert_eq!(rehearsal.code, 0, "{}", rehearsal.text);

    let report = rehearsal.report();
    assert_eq!(report.outcome, Outcome::Passed);
    assert_eq!(report.broken_promises(), Vec::<String>::new());
    report
}

/// Returns the versions that a member runs in an upgrade along `path` and in the rollback.
fn up_and_back(path: &[Version]) -> Vec<Version> {
    let back = path.iter().rev().skip(1);
    path.iter().chain(back).copied().collect()
}

/// Checks that every member ran these versions, and restarted once for each step.
fn assert_members_ran(report: &Report, versions: &[Version]) {
    for member in &report.members {
        assert_eq!(member.versions, versions, "{}", member.name);
    }
    for roll in &report.rolls {
        assert_eq!(roll.restarts, report.members.len() as u64, "{roll:?}");
    }
}

/// Checks the data of a rehearsal under load, and that no step caused an election besides its leadership transfer.
fn assert_undisturbed(report: &Report) {
    nothing_was_lost(report);
    assert_eq!(report.hash_kv.equal, Some(true));
    for roll in &report.rolls {
        assert!(roll.leader_changes <= 1, "{roll:?}");
    }
}

/// Upgrades a new cluster along `path`, rolls it back, and upgrades it again.
fn rehearse_path(path: &[Version], members: u8, keys: u32, rate: u32) -> Report {
    let etcds = binaries(path);
    let from = path.first().unwrap();
    let to = path.last().unwrap();
    let report = passing_report(&format!(
        "druid rehearse --from {from} --to {to} --members {members} --keys {keys} --writes-per-second {rate} --etcd-dir {}",
        etcds.path().display()
    ));

    assert_eq!(report.writes.acknowledged == 0, rate == IDLE);
    assert_members_ran(&report, &[&up_and_back(path), &path[1..]].concat());
    report
}

/// Rehearses a cluster that no client has ever written to.
fn rehearse_idle(path: &[Version], members: u8) -> Report {
    rehearse_path(path, members, 0, IDLE)
}

/// Counts the raft snapshots that the engine forced before the first rollback.
fn raft_snapshots_of_first_upgrade(report: &Report) -> usize {
    let mut rolls = report.rolls.iter();
    let rollback = rolls.find(|roll| roll.direction == Pass::Rollback).unwrap();

    report
        .log
        .iter()
        .filter(|line| line.at_ms < rollback.started_ms)
        .filter(|line| line.text.contains("force a raft snapshot"))
        .count()
}

#[test]
#[ignore = "slow: each minor version of etcd replays the WAL of a single member that 3.4 never wrote to"]
fn one_idle_member_from_3_4() {
    rehearse_idle(FROM_3_4, 1);
}

#[test]
#[ignore = "slow: etcd 3.7 panics on the v2 entries of an idle member without a raft snapshot"]
fn one_idle_member_from_3_5_saves_a_raft_snapshot_before_3_7() {
    let report = rehearse_idle(FROM_3_5, 1);
    assert_eq!(raft_snapshots_of_first_upgrade(&report), 1);
}

#[test]
#[ignore = "slow: etcd 3.5 marks idle members as removed without the probe write, which blocks 3.6"]
fn three_idle_members_from_3_4() {
    rehearse_idle(FROM_3_4, 3);
}

#[test]
#[ignore = "slow: etcd 3.7 starts only if each of three idle members has saved a raft snapshot"]
fn three_idle_members_from_3_5() {
    rehearse_idle(FROM_3_5, 3);
}

#[test]
#[ignore = "slow: etcd 3.5.27 replays the WAL that 3.4.34 and 3.5.34 leave in an idle cluster"]
fn idle_members_go_to_and_from_3_5_27() {
    for members in [1, 3] {
        rehearse_idle(&[OLD, NEW], members);
        rehearse_idle(&[NEW, V3_5], members);
    }
}

#[test]
#[ignore = "slow: each minor version of etcd replays a WAL with a few writes between its restarts"]
fn one_member_with_light_load_from_3_4() {
    rehearse_path(FROM_3_4, 1, 0, LIGHT_LOAD);
}

#[test]
#[ignore = "slow: a single member of etcd 3.5, 3.6 and 3.7 stops with many writes in flight"]
fn one_member_with_heavy_load_from_3_5() {
    let _turn = turn();
    rehearse_path(FROM_3_5, 1, 0, HEAVY_LOAD);
}

#[test]
#[ignore = "slow: etcd 3.6 and 3.7 upgrade and run their downgrade jobs without an extra election"]
fn three_members_with_light_load_from_3_5() {
    let _turn = turn();
    assert_undisturbed(&rehearse_path(FROM_3_5, 3, 500, LIGHT_LOAD));
}

#[test]
#[ignore = "slow: etcd replicates heavy load between each pair of adjacent minor versions"]
fn three_members_with_heavy_load_from_3_4() {
    let _turn = turn();
    rehearse_path(FROM_3_4, 3, 0, HEAVY_LOAD);
}

#[test]
#[ignore = "slow: the latest patch of each minor version of etcd upgrades and runs its downgrade job under load"]
fn three_members_go_through_the_latest_patches() {
    let path = [&[OLD], latest_patches().as_slice()].concat();
    // The first build must not hold up the other rehearsals.
    drop(binaries(&path));

    let _turn = turn();
    assert_undisturbed(&rehearse_path(&path, 3, 500, LIGHT_LOAD));
}

#[test]
#[ignore = "slow: the latest patches of etcd and the earlier ones start on each other's data"]
fn idle_members_go_to_and_from_the_latest_patches() {
    for (earlier, latest) in FROM_3_5.iter().zip(latest_patches()) {
        rehearse_idle(&[*earlier, latest], 3);
    }
}

#[test]
fn backup_is_upgraded_from_its_version_to_the_next_minor_version() {
    let etcds = binaries(FROM_3_5);
    let instead = [
        ("binaries", etcds.path().to_str().unwrap()),
        ("s3://bucket/etcd-main", STORE),
    ];
    let command = example("getting-started/rehearsal.md", "s3://", &instead);

    let _turn = turn();
    let report = passing_report(&format!("{command} --members=1 --stop-after=upgrade"));

    assert_members_ran(&report, &[V3_5, V3_6]);
    let versions = format!("--from {V3_5} --to {V3_6}");
    assert!(report.command.contains(&versions), "{}", report.command);
}

/// Rehearses on a store with only the binaries of 3.4.34 and 3.5.27, and checks the error.
fn assert_cannot_start(store: &str, parts: &[&str]) {
    let rehearsal = rehearse_concurrently(&["--from-store", store, "--members=1"]);
    assert_eq!(rehearsal.code, 1, "{}", rehearsal.text);
    for part in parts {
        assert!(rehearsal.text.contains(part), "{part}: {}", rehearsal.text);
    }
}

#[test]
fn backup_without_a_binary_or_a_version_names_the_flag_to_pass() {
    for (release, minor, parts) in [
        (Release::V3_5_27, "3.5", ["--etcd 3.6=PATH", "with --to"]),
        (Release::V3_6_15, "3.6", ["--etcd 3.6=PATH", "with --from"]),
        (Release::V3_7_2, "3.7", ["after etcd 3.7", "with --to"]),
    ] {
        let live = Live::start(release);
        live.etcd.await_cluster_version(minor);
        live.once("full");
        live.write(1);
        live.once("delta");
        let store = live.workdir.text("store");
        assert_cannot_start(&store, &parts);

        succeed(&mut druid(&["compact", &store]));
        assert_cannot_start(&store, &["cannot determine", "with --from"]);
    }
}

#[test]
#[ignore = "slow: each minor version of etcd serves the keys of a backup of etcd-backup-restore"]
fn restored_member_with_extra_keys_upgrades_through_every_minor_version_and_rolls_back() {
    let etcds = binaries(FROM_3_5);
    let instead = [
        ("--from 3.5", "--members 1 --from 3.4"),
        ("binaries", etcds.path().to_str().unwrap()),
    ];
    let command = example("getting-started/rehearsal.md", "--to 3.7", &instead);

    let report = passing_report(&format!(
        "{command} --from-store {STORE} --keys=500 --stop-after=rollback"
    ));

    assert_members_ran(&report, &up_and_back(FROM_3_4));
    assert_undisturbed(&report);
    assert!(report.steps.iter().any(|step| step.name == "fill"));
    assert_eq!(report.source.unwrap().survived.same, Some(true));

    let snapshot = report.snapshot.unwrap();
    assert!(snapshot.revision > 0 && snapshot.bytes > 0 && snapshot.sha256.len() == 64);
}
