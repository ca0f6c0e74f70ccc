//! Restores, second writers and volumes that were set back, on real etcd.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use druid_backup_core::timeline::{REVISION_BUMP, Reason};
use druid_sidecar_core::adoption::ADOPT_BACKUPS;
use druid_sidecar_core::backup_report::{RESTORE, RestoreReport, STANDING};
use druid_sidecar_core::corruption;
use druid_sidecar_core::lease::{KEEP_VOLUMES, START};
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::etcd::Release;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::sidecar::backed::{
    BlockedCorruptionReport, ask, call, everything, kill_all, names, put, try_call,
};
use test_support::sidecar::{Pod, Pods, get};
use test_support::wait::until;

use super::initialization::{aside, damage, keys, leased, says, starts};
use super::leases::Leases;

const SNAPSHOT_LEASES: [&str; 2] = ["full-snapshot-revisions", "delta-snapshot-revisions"];

pub(super) fn bucket(pods: &Pods) -> PathBuf {
    pods.dir.path().join("bkp")
}

/// Members with Leases and a store, by default in a bucket of their own. They take deltas only on request.
pub(super) fn stored(count: usize, shared: Option<&Path>) -> (Pods, Leases) {
    let (mut pods, leases) = leased(count);
    let bucket = shared.map_or_else(|| bucket(&pods), Path::to_owned);
    for name in SNAPSHOT_LEASES {
        leases.forget(name);
    }
    for member in &mut pods.members {
        let home = member.home.display();
        member.store = bucket.join("p/v2");
        member.server_args.extend([
            "--storage-provider=Local".to_owned(),
            format!("--store-container={}", bucket.display()),
            "--store-prefix=p".to_owned(),
            format!("--snapstore-temp-directory={home}/temp"),
            format!("--restoration-temp-snapshots-dir={home}/temp"),
            "--delta-snapshot-period=1h".to_owned(),
            "--enable-snapshot-lease-renewal=true".to_owned(),
        ]);
    }
    (pods, leases)
}

pub(super) fn start(members: &mut [Pod]) {
    members.iter_mut().for_each(Pod::start);
    members.iter().for_each(Pod::await_ready);
}

/// Stops etcd gracefully, so that its database has every write.
pub(super) fn stop(member: &mut Pod) {
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    member.kill();
}

/// Returns the last revision.
pub(super) fn fill(member: &Pod, prefix: &str, count: usize) -> i64 {
    let revisions = (0..count).map(|it| put(member, &format!("{prefix}{it}"), "acknowledged"));
    revisions.max().unwrap()
}

pub(super) fn back_up(members: &[Pod]) {
    let takes_delta =
        |it: &Pod| get(it.sidecar, "/snapshot/delta").is_some_and(|it| it.status == 200);
    until("the leader takes a delta", || {
        members.iter().any(takes_delta)
    });
}

pub(super) fn lose_volume(member: &mut Pod) {
    kill_all(member);
    fs::remove_dir_all(member.data_dir()).unwrap();
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

fn snapshot_volume(member: &Pod) {
    copy(&member.data_dir(), &member.home.join("snapshot"));
}

fn set_back(member: &mut Pod) {
    lose_volume(member);
    copy(&member.home.join("snapshot"), &member.data_dir());
}

/// A symbolic link to itself makes the store fail instead of appearing empty.
fn while_the_store_fails(pods: &mut Pods, act: impl FnOnce(&mut [Pod])) {
    let (bucket, away) = (bucket(pods), pods.dir.path().join("away"));
    fs::rename(&bucket, &away).unwrap();
    symlink(&bucket, &bucket).unwrap();
    act(&mut pods.members);
    fs::remove_file(&bucket).unwrap();
    fs::rename(&away, &bucket).unwrap();
}

pub(super) fn await_annotation(leases: &Leases, member: &str, name: &str, text: &str) {
    until(&format!("{name} of {member} contains {text}"), || {
        leases.annotation(member, name).contains(text)
    });
}

pub(super) fn restore_report(leases: &Leases) -> RestoreReport {
    await_annotation(leases, "a-0", RESTORE, "bumpedTo");
    serde_json::from_str(&leases.annotation("a-0", RESTORE)).unwrap()
}

fn await_snapshot_leases(leases: &Leases, revisions: [i64; 2]) {
    let holder = |name| leases.of(name)["spec"]["holderIdentity"].take();
    until(&format!("the snapshot Leases are at {revisions:?}"), || {
        SNAPSHOT_LEASES.map(holder) == revisions.map(|it| json!(it.to_string()))
    });
}

#[test]
fn restore_reuses_no_revision_and_is_reported() {
    let (mut pods, leases) = stored(1, None);
    start(&mut pods.members);
    let backed_up = fill(&pods.members[0], "a", 5);
    back_up(&pods.members);
    let member = &mut pods.members[0];
    let seen = fill(member, "lost", 5);
    lose_volume(member);
    member.start_server();
    assert_eq!(member.initialise("full"), "Successful");
    let bumped = backed_up + REVISION_BUMP;
    let full = format!("Full-00000000-{bumped}-");
    assert!(names(member).iter().any(|it| it.starts_with(&full)));

    // The report outlasts the sidecar, and the restore is not repeated.
    member.kill();
    start(&mut pods.members);
    let report = restore_report(&leases);
    assert_eq!(report.reason, Reason::Restore);
    assert_eq!(
        (report.point.revision.get(), report.bumped_to.get()),
        (backed_up, bumped)
    );
    await_annotation(
        &leases,
        "a-0",
        STANDING,
        &report.timeline.unwrap().to_string(),
    );
    let member = &pods.members[0];
    assert_eq!(put(member, "new", "v"), bumped + 1);
    let old_read = try_call(
        member,
        "/v3/kv/range",
        &json!({"key": "AA==", "revision": seen}),
    );
    assert!(
        old_read.to_string().contains("has been compacted"),
        "{old_read}"
    );
    back_up(&pods.members);
    // The operator compacts by the difference, which must not include the bump.
    await_snapshot_leases(&leases, [bumped, bumped + 1]);
}

#[test]
fn two_writers_keep_and_restore_their_own_data() {
    let (mut old, _old_leases) = stored(1, None);
    start(&mut old.members);
    fill(&old.members[0], "both", 2);
    back_up(&old.members);
    let (mut new, leases) = stored(1, Some(&bucket(&old)));
    new.members[0].namespace = "new".to_owned();
    leases.annotate("a-0", ADOPT_BACKUPS, "ns/a");
    start(&mut new.members);
    for (pods, prefix, count) in [(&new, "own", 3), (&old, "foreign", 9)] {
        fill(&pods.members[0], prefix, count);
        back_up(&pods.members);
    }
    await_annotation(&leases, "a-0", STANDING, "timeline");
    for pods in [&mut new, &mut old] {
        let expected = everything(&pods.members[0]);
        stop(&mut pods.members[0]);
        start(&mut pods.members);
        assert_eq!(everything(&pods.members[0]), expected);
        assert!(aside(&pods.members[0]).is_empty());
    }
    await_annotation(&leases, "a-0", STANDING, "TwoWriters");

    let (mut third, _third_leases) = stored(1, Some(&bucket(&old)));
    let third = &mut third.members[0];
    third.namespace = "third".to_owned();
    third.start_server();
    assert_eq!(third.initialise("full"), "Failed");
    says(third, "more than one cluster writes");
    // The second restore must not take the first one's new timeline for the only one.
    for pods in [&mut old, &mut new] {
        let expected = everything(&pods.members[0]);
        lose_volume(&mut pods.members[0]);
        start(&mut pods.members);
        assert_eq!(everything(&pods.members[0]), expected);
    }
}

/// Returns stopped members whose volumes are at revision 3, while the store reaches revision 13.
fn older_than_the_store(count: usize) -> (Pods, Leases) {
    let (mut pods, leases) = stored(count, None);
    start(&mut pods.members);
    back_up(&pods.members);
    fill(&pods.members[0], "old", 2);
    assert!(pods.members.iter().all(|it| keys(it) == 2));
    for member in &mut pods.members {
        kill_all(member);
        snapshot_volume(member);
    }
    start(&mut pods.members);
    back_up(&pods.members);
    assert_eq!(fill(&pods.members[0], "later", 10), 13);
    back_up(&pods.members);
    ask(
        pods.members.iter().find(|it| it.leads()).unwrap(),
        "/snapshot/full",
    );
    await_snapshot_leases(&leases, [13, 13]);
    pods.members.iter_mut().for_each(set_back);
    (pods, leases)
}

#[test]
fn single_member_older_than_the_store_restores_it_also_across_a_restore() {
    let (mut pods, _leases) = older_than_the_store(1);
    start(&mut pods.members);
    assert_eq!(keys(&pods.members[0]), 12);
    put(&pods.members[0], "after-the-restore", "v");
    back_up(&pods.members);
    set_back(&mut pods.members[0]);
    start(&mut pods.members);
    assert_eq!(keys(&pods.members[0]), 13);
}

/// Sends every kind of write, each depending on the earlier ones. The keys `a` to `d` and the values are in Base64.
fn write_dependent_requests(member: &Pod, last_value: &str) {
    let [a, b, c, d] = ["YQ==", "Yg==", "Yw==", "ZA=="];
    let put = |key| json!({"request_put": {"key": key, "value": key}});
    let when = |compare| json!({"compare": [compare], "success": [put(d)]});
    let nested = json!({"request_txn": when(json!({"key": c, "target": "VERSION", "version": 0}))});
    for (route, request) in [
        ("lease/grant", json!({"ID": 7, "TTL": 600})),
        (
            "kv/put",
            json!({"key": a, "lease": 7, "ignore_value": true}),
        ),
        (
            "kv/txn",
            when(json!({"key": a, "target": "VALUE", "value": a})),
        ),
        (
            "kv/txn",
            when(json!({"key": a, "target": "LEASE", "lease": 7})),
        ),
        (
            "kv/txn",
            when(
                json!({"key": a, "range_end": c, "target": "MOD", "result": "GREATER", "mod_revision": 3}),
            ),
        ),
        (
            "kv/txn",
            json!({"compare": [{"key": b, "target": "CREATE"}], "failure": [put(c), nested]}),
        ),
        ("lease/revoke", json!({"ID": 7})),
        ("kv/deleterange", json!({"key": a})),
        ("kv/deleterange", json!({"key": a, "range_end": d})),
        ("kv/put", json!({"key": d, "value": last_value})),
        (
            "kv/txn",
            when(json!({"key": b, "target": "VERSION", "result": "NOT_EQUAL"})),
        ),
    ] {
        call(member, &format!("/v3/{route}"), &request);
    }
}

#[test]
fn backup_replaces_writes_in_the_wal_only_if_it_has_them() {
    let (mut pods, _leases) = stored(1, None);
    start(&mut pods.members);
    put(&pods.members[0], "a", "a");
    put(&pods.members[0], "b", "b");
    back_up(&pods.members);
    let member = &mut pods.members[0];
    stop(member);
    snapshot_volume(member);
    // Two copies of the volume diverge in their WALs, and only the second is backed up.
    let volumes = ["eA==", "eQ=="].map(|value| {
        set_back(member);
        start(std::slice::from_mut(member));
        back_up(std::slice::from_ref(member));
        write_dependent_requests(member, value);
        let volume = member.home.join(value);
        copy(&member.data_dir(), &volume);
        let database = "member/snap/db";
        copy(
            &member.home.join("snapshot").join(database),
            &volume.join(database),
        );
        volume
    });
    fill(member, "later", 10);
    back_up(std::slice::from_ref(member));
    for (volume, expected) in volumes.iter().zip([("Failed", 0), ("Successful", 1)]) {
        lose_volume(member);
        copy(volume, &member.data_dir());
        member.start_server();
        let result = member.initialise("full");
        assert_eq!(
            (result.as_str(), aside(member).len()),
            expected,
            "{}",
            member.log("server")
        );
    }
}

#[test]
fn members_older_than_the_store_wait_until_the_user_keeps_the_volumes() {
    let (mut pods, leases) = older_than_the_store(3);
    let backups = names(&pods.members[0]);
    pods.members.iter_mut().for_each(Pod::start);
    for member in &pods.members {
        await_annotation(&leases, &member.name, START, &format!("{KEEP_VOLUMES}=13"));
        assert_eq!(starts(member), 2);
        assert_eq!(ask(member, "/member/history?reaches=3")["reaches"], true);
        assert_eq!(ask(member, "/member/history?reaches=13")["reaches"], false);
    }
    // An outage of the store does not make the choice.
    while_the_store_fails(&mut pods, |_| std::thread::sleep(Duration::from_secs(1)));
    assert!(pods.members.iter().all(|it| starts(it) == 2));
    for member in &pods.members {
        leases.annotate(&member.name, KEEP_VOLUMES, "13");
    }
    pods.members.iter().for_each(Pod::await_ready);
    assert_eq!(keys(&pods.members[0]), 2);
    await_snapshot_leases(&leases, [3, 3]);
    let leader = pods.members.iter().find(|it| it.leads()).unwrap();
    await_annotation(&leases, &leader.name, STANDING, "BehindStore");
    assert_eq!(leases.annotation(&leader.name, KEEP_VOLUMES), "");
    assert_eq!(names(leader), backups);
    let refused = leader.ask("/snapshot/full?final=true");
    assert!(
        refused.status == 500 && refused.body.contains("outside v2/"),
        "{}",
        refused.body
    );
}

#[test]
#[ignore = "slow: three etcd members form a quorum on old volumes while their store is unreachable"]
fn unreachable_store_blocks_members_only_if_the_leases_are_ahead() {
    let (mut pods, leases) = older_than_the_store(3);
    while_the_store_fails(&mut pods, |members| {
        members.iter_mut().for_each(Pod::start);
        for member in &mut *members {
            await_annotation(&leases, &member.name, START, &format!("{KEEP_VOLUMES}=13"));
            member.kill();
        }
        leases.forget(SNAPSHOT_LEASES[0]);
        start(members);
    });
    await_snapshot_leases(&leases, [3, 3]);
    // The members are current on their new timeline.
    pods.members.iter_mut().for_each(kill_all);
    start(&mut pods.members);
}

#[test]
#[ignore = "slow: raft catches up a follower whose volume is behind the backup from a single peer"]
fn lagging_follower_forms_a_quorum_with_one_current_peer() {
    let (mut pods, _leases) = stored(3, None);
    start(&mut pods.members);
    fill(&pods.members[2], "old", 2);
    stop(&mut pods.members[2]);
    fill(&pods.members[0], "later", 3);
    back_up(&pods.members);
    pods.members.iter_mut().for_each(kill_all);
    pods.members[2].start();
    says(
        &pods.members[2],
        "waiting for members that have the later writes",
    );
    start(&mut pods.members[..1]);
    pods.members[2].await_ready();
    assert_eq!(keys(&pods.members[2]), 5);
}

/// Returns three members. The last was set back under the same leader, and its etcd has exited.
fn follower_set_back(release: Release) -> Pods {
    let (mut pods, _leases) = leased(3);
    for member in &mut pods.members {
        member.binary = release.path();
    }
    start(&mut pods.members);
    let member = &mut pods.members[2];
    stop(member);
    snapshot_volume(member);
    member.start();
    member.await_ready();
    fill(member, "later", 10);
    set_back(member);
    member.start();
    assert!(!member.etcd_ended().success());
    pods
}

fn await_rejoin(member: &Pod, times: usize) {
    until("the member has rejoined", || {
        member.log("server").matches("joined as a learner").count() == times
    });
    member.await_ready();
    assert_eq!((keys(member), aside(member).len()), (10, times));
}

#[test]
fn member_that_was_set_back_rejoins() {
    let mut pods = follower_set_back(V3_5_27);
    pods.members[2].start_etcd();
    await_rejoin(&pods.members[2], 1);
}

#[test]
#[ignore = "slow: etcd 3.4, 3.6 and 3.7 each exit on a volume that was set back, and admit the member again"]
fn member_that_was_set_back_to_its_former_id_rejoins() {
    for release in [V3_4_34, Release::V3_6_15, Release::V3_7_2] {
        let mut pods = follower_set_back(release);
        let member = &mut pods.members[2];
        member.start_etcd();
        await_rejoin(member, 1);
        set_back(member);
        member.start();
        await_rejoin(member, 2);
    }
}

#[test]
#[ignore = "slow: raft catches up a member that was set back once the leader has lost its quorum"]
fn member_that_was_set_back_stays_if_quorum_needs_it() {
    let mut pods = follower_set_back(V3_5_27);
    kill_all(&mut pods.members[1]);
    let member = &mut pods.members[2];
    member.start_etcd();
    member.await_ready();
    assert_eq!((keys(member), aside(member).len()), (10, 0));
    let list = call(member, "/v3/cluster/member/list", &json!({}));
    assert_eq!(list["members"].as_array().unwrap().len(), 3);
}

#[test]
#[ignore = "slow: etcd admits a member with a corrupt WAL as a learner, so no backup is restored"]
fn member_with_a_store_and_a_corrupt_wal_rejoins() {
    let (mut pods, leases) = stored(3, None);
    start(&mut pods.members);
    fill(&pods.members[2], "k", 10);
    kill_all(&mut pods.members[2]);
    back_up(&pods.members);
    let member = &mut pods.members[2];
    damage(member);

    // The report follows the join, which could have failed. The next attempt finds no corrupt data, but still reports it.
    let blocked = BlockedCorruptionReport::new(member);
    member.start();
    blocked.kill_there(member);
    assert!(member.log("server").contains("joined as a learner"));

    member.start();
    await_rejoin(member, 1);
    await_annotation(&leases, &member.name, corruption::REPORT, "Rejoin");
}

#[test]
fn members_that_missed_the_order_to_join_stop_with_or_without_quorum() {
    let (mut pods, leases) = leased(3);
    start(&mut pods.members);
    kill_all(&mut pods.members[0]);
    for member in &mut pods.members[1..] {
        leases.order(&member.name, Some("Join"));
        member.etcd_ended();
    }
    leases.go_away(true);
    let member = &mut pods.members[1];
    member.start_etcd();
    says(member, "is on hold for a recovery");
    assert_eq!(starts(member), 1);
}

#[test]
fn single_member_starts_without_its_store_only_if_the_leases_show_that_it_is_current() {
    fn is_refused(members: &mut [Pod]) {
        members[0].start_server();
        assert_eq!(members[0].initialise("full"), "Failed");
        members[0].kill();
    }
    let (mut pods, leases) = older_than_the_store(1);
    while_the_store_fails(&mut pods, is_refused);
    let holder = || leases.of("a-0")["spec"]["holderIdentity"].take();
    let before = holder();
    start(&mut pods.members);
    let last = put(&pods.members[0], "backed-up", "v");
    back_up(&pods.members);
    await_snapshot_leases(&leases, [last - 1, last]);
    until("the Lease has the restored cluster", || holder() != before);
    put(&pods.members[0], "not-backed-up", "v");
    kill_all(&mut pods.members[0]);
    while_the_store_fails(&mut pods, start);
    assert_eq!(keys(&pods.members[0]), 14);
    back_up(&pods.members);
    await_snapshot_leases(&leases, [last - 1, last + 1]);
    kill_all(&mut pods.members[0]);
    leases.forget(SNAPSHOT_LEASES[1]);
    while_the_store_fails(&mut pods, is_refused);
}
