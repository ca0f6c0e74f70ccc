//! End-to-end tests of the start decision, in cases where a wrong choice would lose writes or create a second cluster.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use druid_sidecar_core::lease::START;
use druid_sidecar_core::{corruption, data_loss};
use nix::sys::signal::Signal;
use serde_json::json;

use super::histories::{await_annotation, lose_volume};
use super::leases::Leases;
use test_support::etcd::Release::V3_5_27;
use test_support::sidecar::backed::{
    ask, await_based, call, kill_after_repair, kill_all, names, put, with_store,
};
use test_support::sidecar::{Pod, Pods, get};
use test_support::wait::until;

const HEARTBEAT: [&str; 2] = [
    "--enable-member-lease-renewal=true",
    "--k8s-heartbeat-duration=1s",
];

/// Members with Leases, and no store.
pub(super) fn leased(count: usize) -> (Pods, Leases) {
    let mut pods = Pods::new(V3_5_27, count);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.write_mounted();
    let names: Vec<&str> = pods.members.iter().map(|it| it.name.as_str()).collect();
    let leases = Leases::new(&names);
    let kubeconfig = leases.kubeconfig(pods.dir.path());
    for member in &mut pods.members {
        member.kubeconfig = Some(kubeconfig.clone());
        leases.add_pod(member);
        member.server_args.extend(HEARTBEAT.map(str::to_owned));
    }
    (pods, leases)
}

pub(super) fn mount(pods: &mut Pods, count: usize) {
    pods.mount(count);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.write_mounted();
}

pub(super) fn keys(member: &Pod) -> u64 {
    let all = json!({"key": "AA==", "range_end": "AA==", "count_only": true});
    let reply = call(member, "/v3/kv/range", &all);
    reply["count"].as_str().map_or(0, |it| it.parse().unwrap())
}

pub(super) fn starts(member: &Pod) -> usize {
    member.log("etcd").matches("etcd was started").count()
}

pub(super) fn says(member: &Pod, what: &str) {
    until(&format!("{} says: {what}", member.name), || {
        member.log("server").contains(what)
    });
}

#[test]
fn member_resumed_with_three_replicas_keeps_its_data_and_the_others_join() {
    let (mut pods, leases) = leased(3);
    mount(&mut pods, 1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    for n in 0..20 {
        put(member, &format!("k{n}"), "v");
    }
    until("its Lease says so", || leases.has_holder("a-0"));
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    member.kill();
    mount(&mut pods, 3);
    // Two of three are a majority, and the one with the data comes late.
    for at in [1, 2] {
        pods.members[at].start();
        says(&pods.members[at], "member a-0, which has run before");
        assert_eq!(starts(&pods.members[at]), 0);
    }
    pods.members[0].start();
    pods.members.iter().for_each(Pod::await_ready);
    for member in &pods.members {
        assert_eq!(keys(member), 20, "{}", member.name);
        let list = call(member, "/v3/cluster/member/list", &json!({}));
        assert_eq!(list["members"].as_array().unwrap().len(), 3, "{list}");
    }
}

#[test]
fn member_without_its_volume_waits_for_its_lease_and_rejoins_with_a_new_id() {
    let (mut pods, leases) = leased(3);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    put(&pods.members[0], "k", "v");
    until("the Leases say so", || {
        pods.members.iter().all(|it| leases.has_holder(&it.name))
    });
    pods.members.iter_mut().for_each(Pod::kill);
    let member = &mut pods.members[2];
    fs::remove_dir_all(member.data_dir()).unwrap();
    leases.go_away(true);
    let before = starts(member);
    member.start();
    says(
        member,
        "cannot read its Lease to check whether it has run before",
    );
    // A member with data does not wait for the API server.
    pods.members[0].start();
    until("the first runs", || starts(&pods.members[0]) == 2);
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(starts(&pods.members[2]), before);
    pods.members[1].start();
    // A pod that cannot read its Lease may have been replaced, and must not remove its successor.
    says(&pods.members[2], "to check whether it was replaced");
    leases.go_away(false);
    pods.members.iter().for_each(Pod::await_ready);
    let log = pods.members[2].log("server");
    assert!(log.contains("action=Rejoin"), "{log}");
    assert_eq!(keys(&pods.members[2]), 1);
}

#[test]
fn hold_is_no_longer_reported_when_it_ends_without_a_quorum() {
    let (mut pods, leases) = leased(3);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    pods.members.iter_mut().for_each(Pod::kill);

    leases.order("a-0", Some("Hold"));
    pods.members[0].start();
    await_annotation(&leases, "a-0", START, "on hold");

    leases.order("a-0", None);
    until("the start message is removed", || {
        leases.of("a-0")["metadata"]["annotations"][START].is_null()
    });
}

#[test]
fn hold_survives_a_sidecar_restart() {
    let (mut pods, leases) = leased(1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    member.kill();
    leases.order("a-0", Some("Hold"));
    member.start();
    says(member, "is on hold while the cluster is being recovered");
    member.kill();
    leases.go_away(true);
    member.start();
    says(member, "is on hold for a recovery");
    assert_eq!(starts(member), 1);
    leases.order("a-0", None);
    leases.go_away(false);
    member.await_ready();
    // The hold has ended, so an unreadable Lease no longer blocks the start.
    member.kill();
    leases.go_away(true);
    member.start();
    member.await_ready();
}

/// A small file system of its own.
pub(super) struct Disk(PathBuf);

impl Disk {
    /// Returns `None` without permission to mount.
    pub(super) fn new(at: PathBuf) -> Option<Self> {
        let disk = Self(at);
        let options = ["-t", "tmpfs", "-o", "size=200m", "tmpfs"];
        disk.mount(&options).then_some(disk)
    }

    pub(super) fn mount(&self, options: &[&str]) -> bool {
        let mounted = Command::new("mount").args(options).arg(&self.0).output();
        mounted.is_ok_and(|it| it.status.success())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // An etcd may still run there.
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}

#[test]
fn full_or_read_only_volume_is_reported_and_retried() {
    let mut pods = with_store(V3_5_27, &HEARTBEAT);
    let leases = Leases::new(&["a-0"]);
    pods.members[0].kubeconfig = Some(leases.kubeconfig(pods.dir.path()));
    let member = &mut pods.members[0];
    let volume = member.home.join("data");
    let Some(disk) = Disk::new(volume.clone()) else {
        test_support::skip("mounting a file system is not possible here");
        return;
    };
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "k", "v");
    ask(member, "/snapshot/delta");
    kill_all(member);
    let store = names(member);

    // There is a backup, but no space to restore it.
    fs::remove_dir_all(member.data_dir()).unwrap();
    let filler = volume.join("filler");
    let full = fs::write(&filler, vec![0; 250 << 20]).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    member.start();
    let instruction = |what: &str| {
        until(&format!("its Lease says: {what}"), || {
            let lease = leases.of("a-0");
            let reply = &lease["metadata"]["annotations"]["druid.gardener.cloud/start"];
            reply.as_str().is_some_and(|it| it.contains(what))
        });
    };
    instruction("No space left on device");
    assert_eq!(names(member), store);
    fs::remove_file(filler).unwrap();
    member.await_ready();
    assert_eq!(keys(member), 1);

    kill_all(member);
    assert!(disk.mount(&["-o", "remount,ro"]));
    member.start();
    instruction("Read-only file system");
    assert!(disk.mount(&["-o", "remount,rw"]));
    member.await_ready();
    assert_eq!(keys(member), 1);
    assert!(aside(member).is_empty());
    until("the start message is cleared", || {
        leases.of("a-0")["metadata"]["annotations"]["druid.gardener.cloud/start"].is_null()
    });
}

#[test]
fn a_store_with_newer_backups_of_another_cluster_replaces_nothing() {
    let mut others = with_store(V3_5_27, &[]);
    let other = &mut others.members[0];
    other.start();
    other.await_ready();
    await_based(other);
    for n in 0..40 {
        put(other, &format!("other-{n}"), "v");
    }
    ask(other, "/snapshot/delta");
    other.kill();
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    for n in 0..20 {
        put(member, &format!("k{n}"), "v");
    }
    // The latest writes are only in the WAL.
    std::thread::sleep(Duration::from_millis(300));
    kill_all(member);
    fs::remove_dir_all(&member.store).unwrap();
    fs::rename(&other.store, &member.store).unwrap();
    let store = names(member);
    member.start();
    member.await_ready();
    assert_eq!(keys(member), 20);
    assert!(aside(member).is_empty());
    until("it leads", || member.leads());
    until("the conflict is reported", || {
        member
            .ask("/backup/healthz")
            .body
            .contains("this cluster is backed up on timeline")
    });
    assert_eq!(names(member), store);
    // Its own backups are there again.
    fs::remove_dir_all(&member.store).unwrap();
    until("there is a backup of it", || {
        get(member.sidecar, "/snapshot/full").unwrap().status == 200
    });
}

/// Returns the directories that were moved aside.
pub(super) fn aside(member: &Pod) -> Vec<PathBuf> {
    let parent = member.data_dir().parent().unwrap().to_owned();
    let paths = fs::read_dir(parent).unwrap().map(|it| it.unwrap().path());
    paths
        .filter(|it| it.to_str().unwrap().contains(".before-"))
        .collect()
}

/// Corrupts one byte in the middle of the WAL.
pub(super) fn damage(member: &Pod) {
    let wal = fs::read_dir(member.data_dir().join("member/wal")).unwrap();
    let mut segments = wal.map(|it| it.unwrap().path());
    let segment = segments.find(|it| it.extension().is_some_and(|it| it == "wal"));
    let segment = segment.unwrap();
    let bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(12).position(|it| it == b"acknowledged");
    let file = OpenOptions::new().write(true).open(segment).unwrap();
    file.write_all_at(b"X", at.unwrap() as u64).unwrap();
}

#[test]
fn corrupt_wal_loses_no_write_with_an_older_backup_or_none() {
    for stored in [false, true] {
        let (mut pods, leases) = if stored {
            (with_store(V3_5_27, &[]), None)
        } else {
            let (pods, leases) = leased(1);
            (pods, Some(leases))
        };
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();
        for n in 0..200 {
            put(member, &format!("k{n}"), "acknowledged");
            if n == 100 {
                // The damaged records must be in the database, which etcd commits every 100 ms.
                std::thread::sleep(Duration::from_millis(500));
            }
        }
        // The latest writes may be only in the WAL.
        member.kill();
        damage(member);
        member.start();
        member.await_ready();
        assert_eq!(keys(member), 200, "with a store: {stored}");
        assert!(member.log("server").contains("action=Rebuild"));
        assert!(member.log("server").contains("may be lost; cause: WAL"));
        if let Some(leases) = &leases {
            await_annotation(leases, "a-0", corruption::REPORT, "WalRebuild");
        }
        let aside = aside(member);
        assert!(aside.len() == 1 && aside[0].join("member/snap/db").exists());
        put(member, "more", "v");
    }
}

#[test]
fn repair_of_corrupt_data_is_reported_after_a_kill_of_the_sidecar() {
    for repair in ["WalRebuild", "Restore"] {
        let mut pods = with_store(V3_5_27, &[]);
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();
        await_based(member);
        for n in 0..200 {
            put(member, &format!("k{n}"), "acknowledged");
        }
        kill_all(member);
        if repair == "WalRebuild" {
            damage(member);
        } else {
            fs::write(member.data_dir().join("member/snap/db"), vec![7; 40_000]).unwrap();
        }

        member.start();
        kill_after_repair(member);
        member.start();
        member.await_ready();

        let report = member.data_dir().join("member/corruption_report");
        let report = fs::read_to_string(report).unwrap();
        assert!(report.contains(repair), "{report}");
    }
}

#[test]
fn total_data_loss_requires_manual_intervention() {
    let (mut pods, _leases) = leased(1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    put(member, "k", "v");
    member.kill();
    let database = member.data_dir().join("member/snap/db");
    fs::write(&database, vec![7; 40_000]).unwrap();
    member.start_server();
    assert_eq!(member.initialise("full"), "Failed");
    assert!(member.log("server").contains("there is no backup"));
    assert_eq!(fs::read(&database).unwrap(), vec![7; 40_000]);
    assert!(aside(member).is_empty());
}

#[test]
fn disposable_member_starts_empty_and_reports_each_loss() {
    let (mut pods, leases) = leased(1);
    leases.annotate("a-0", data_loss::DISPOSABLE, "true");
    let report = || leases.annotation("a-0", data_loss::REPORT);
    let start_empty_and_write = |member: &mut Pod| {
        member.start();
        member.await_ready();
        assert_eq!(keys(member), 0);
        put(member, "k", "v");
    };

    let member = &mut pods.members[0];
    start_empty_and_write(member);
    until("the Lease is renewed", || leases.has_holder("a-0"));
    assert_eq!(report(), "");

    lose_volume(member);
    start_empty_and_write(member);
    assert!(report().contains(r#""corruption":null"#), "{}", report());

    kill_all(member);
    let garbage = vec![7; 40_000];
    fs::write(member.data_dir().join("member/snap/db"), &garbage).unwrap();
    start_empty_and_write(member);
    assert!(report().contains(r#""corruption":""#), "{}", report());
    assert_eq!(
        fs::read(aside(member)[0].join("member/snap/db")).unwrap(),
        garbage
    );
}

#[test]
fn duplicate_member_name_is_refused() {
    let (mut pods, _leases) = leased(3);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    put(&pods.members[0], "k", "v");
    // A second pod with another volume and the name a-2.
    let twin = &mut pods.members[2];
    let lived = twin.data_dir();
    let port = twin.sidecar;
    let (mut server, etcd) = (twin.server.take().unwrap(), twin.etcd.take());
    server.kill().unwrap();
    server.wait().unwrap();
    let away = lived.with_file_name("of-the-first");
    fs::rename(&lived, &away).unwrap();
    twin.start_server();
    assert_eq!(twin.initialise("full"), "Failed");
    says(twin, "another member with the same name is running");
    assert!(get(port, "/healthz").is_some());
    twin.etcd = etcd;
    assert!(twin.is_ready());
    assert_eq!(keys(&pods.members[0]), 1);
}

#[test]
fn volume_of_another_cluster_is_left_unchanged() {
    let (mut pods, _leases) = leased(3);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    let (mut others, _others_leases) = leased(1);
    others.members[0].start();
    others.members[0].await_ready();
    others.members[0].kill();
    let member = &mut pods.members[2];
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    let (own, foreign) = (member.home.join("own"), others.members[0].data_dir());
    fs::rename(member.data_dir(), &own).unwrap();
    fs::rename(&foreign, member.data_dir()).unwrap();
    let before = starts(member);
    member.start_etcd();
    says(
        member,
        "the data directory belongs to a different member or cluster",
    );
    assert_eq!(starts(member), before);
    fs::rename(member.data_dir(), &foreign).unwrap();
    fs::rename(&own, member.data_dir()).unwrap();
    member.await_ready();
    assert!(aside(member).is_empty());
}
