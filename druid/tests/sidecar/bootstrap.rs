//! A new cluster from the backup store of another, on real etcd.

use std::fs;
use std::path::Path;

use druid_backup_core::timeline::{REVISION_BUMP, Reason};
use serde_json::{Value, json};
use test_support::etcd::Release;
use test_support::sidecar::backed::{call, kill_all, names, put};
use test_support::sidecar::{Pod, Pods};
use test_support::snapshotter::Live;
use test_support::workdir::{druid, succeed};

use super::histories::{back_up, bucket, fill, lose_volume, restore_report, start, stored};
use super::initialization::{Disk, keys, leased, says};

fn cluster_id(member: &Pod) -> Value {
    call(member, "/v3/cluster/member/list", &json!({}))["header"]["cluster_id"].take()
}

/// Returns a cluster whose store has five keys, at revisions 2 to 6.
fn source() -> Pods {
    let (mut pods, _leases) = stored(1, None);
    start(&mut pods.members);
    back_up(&pods.members);
    fill(&pods.members[0], "k", 5);
    back_up(&pods.members);
    pods
}

fn bootstrap_from(member: &mut Pod, bucket: &Path, target: &str) {
    let args = &mut member.server_args;
    args.retain(|it| !it.starts_with("--source-") && !it.starts_with("--bootstrap-"));
    args.push(format!("--source-store-container={}", bucket.display()));
    args.extend(
        [
            "--source-storage-provider=Local",
            "--source-store-prefix=p",
            target,
        ]
        .map(str::to_owned),
    );
}

fn assert_refused(member: &mut Pod, cause: &str) {
    let before = names(member);
    member.start_server();
    assert_eq!(member.initialise("full"), "Failed", "{cause}");
    says(member, cause);
    member.kill();
    assert!(!member.data_dir().exists());
    assert_eq!(names(member), before);
}

#[test]
fn source_is_read_once_and_left_unchanged() {
    let source = source();
    let records = || {
        fs::read_dir(bucket(&source).join("p/timelines"))
            .unwrap()
            .count()
    };
    let before = (names(&source.members[0]), records());
    let (mut pods, leases) = stored(1, None);
    bootstrap_from(
        &mut pods.members[0],
        &bucket(&source),
        "--bootstrap-revision=4",
    );
    start(&mut pods.members);
    let member = &pods.members[0];
    assert_eq!(keys(member), 3);
    assert_ne!(cluster_id(member), cluster_id(&source.members[0]));
    assert!(put(member, "own", "v") > REVISION_BUMP);
    let report = restore_report(&leases);
    assert_eq!(
        (report.reason, report.point.revision.get()),
        (Reason::Clone, 4)
    );
    back_up(&pods.members);
    // The own backups take precedence even if the Lease is lost too.
    lose_volume(&mut pods.members[0]);
    leases.forget("a-0");
    start(&mut pods.members);
    assert_eq!(keys(&pods.members[0]), 4);

    let (mut pods, leases) = leased(1);
    let member = &mut pods.members[0];
    member.server_args.push(format!(
        "--restoration-temp-snapshots-dir={}/temp",
        member.home.display()
    ));
    bootstrap_from(member, &bucket(&source), "--bootstrap-timeline=1");
    member.start();
    member.await_ready();
    assert_eq!((keys(member), restore_report(&leases).timeline), (5, None));
    lose_volume(member);
    assert_refused(member, "this member has run before");
    assert_eq!((names(&source.members[0]), records()), before);
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    let mut source = source();
    kill_all(&mut source.members[0]);
    let (from, missing) = (bucket(&source), source.dir.path().join("missing"));
    let valid = "--bootstrap-revision=4";

    let (mut beside, _beside_leases) = stored(1, Some(&from));
    let member = &mut beside.members[0];
    member.namespace = "other".to_owned();
    bootstrap_from(member, &from.join("../bkp"), valid);
    assert_refused(member, "own backup store");
    bootstrap_from(member, &missing, valid);
    assert_refused(member, "backups of another cluster");

    let (mut pods, _leases) = stored(1, None);
    pods.mounted["quota-backend-bytes"] = json!(4096);
    pods.write_mounted();
    for (from, target, cause) in [
        (&missing, valid, "no snapshots found"),
        (&from, "--bootstrap-revision=99", "revision 99"),
        (&from, "--bootstrap-time=2999-01-01T00:00:00Z", "future"),
        (&from, "--bootstrap-timeline=7", "timeline 7"),
        (&from, valid, "the quota is 4096 bytes"),
    ] {
        bootstrap_from(&mut pods.members[0], from, target);
        assert_refused(&mut pods.members[0], cause);
    }
    assert!(!missing.exists());
    pods.mount(1);
    let member = &mut pods.members[0];
    if let Some(disk) = Disk::new(member.home.join("data")) {
        assert!(disk.mount(&["-o", "remount,size=100m"]));
        assert_refused(member, "use a larger volume");
    } else {
        test_support::skip("mounting a file system is not possible here");
    }
    member.start_server();
    assert_eq!(member.initialise("full"), "Successful");
}

#[test]
fn a_snapshot_file_is_restored_unless_it_is_missing_truncated_or_too_new() {
    let live = Live::start(Release::V3_5_27);
    live.etcd.await_cluster_version("3.5");
    let snapshot = succeed(&mut druid(&[
        "snapshot",
        "--once=full",
        "-",
        "--endpoints",
        live.url(),
    ]))
    .stdout;
    let directory = live.store().join("p");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("etcd.db"), &snapshot).unwrap();
    fs::write(directory.join("short.db"), &snapshot[..snapshot.len() / 2]).unwrap();
    let (mut pods, _leases) = stored(1, None);
    let configure = |member: &mut Pod, file: &str, minor: &str| {
        bootstrap_from(
            member,
            &live.store(),
            &format!("--bootstrap-snapshot-file={file}"),
        );
        member
            .server_args
            .push(format!("--bootstrap-etcd-version={minor}"));
    };
    for (file, minor, cause) in [
        ("typo.db", "3.5", "typo.db"),
        ("short.db", "3.5", "short.db"),
        ("etcd.db", "3.4", "is from etcd 3.5"),
    ] {
        configure(&mut pods.members[0], file, minor);
        assert_refused(&mut pods.members[0], cause);
    }
    configure(&mut pods.members[0], "etcd.db", "3.5");
    start(&mut pods.members);
    assert_eq!(keys(&pods.members[0]), 300);
}
