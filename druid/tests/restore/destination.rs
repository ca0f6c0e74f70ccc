//! What `druid restore` replaces, and what it leaves in place.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::Path;
use std::process::Command;

use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::ptrace::{Call, Continuation, trace};
use test_support::workdir::{Workdir, druid, json, refused, stderr, succeed, tree};

use super::unprivileged;

/// Returns a restore with paths relative to the working directory.
fn restore(workdir: &Workdir, flags: &str) -> Command {
    let mut command = druid(&["restore", "store"]);
    command.args(flags.split(' ')).current_dir(workdir.path(""));
    command
}

#[test]
fn directories_that_are_not_etcds_are_refused_unchanged() {
    let workdir = Workdir::genuine();
    succeed(&mut restore(&workdir, "-d lib/etcd/default"));
    fs::create_dir_all(workdir.path("srv/member")).unwrap();
    fs::write(workdir.path("srv/member/index.html"), "page").unwrap();
    fs::create_dir_all(workdir.path("linked/member/snap")).unwrap();
    symlink(workdir.path("volume"), workdir.path("linked/member/wal")).unwrap();
    let before = tree(&workdir.path(""));
    for (flags, expected) in [
        (
            "-d lib/etcd",
            "--data-dir lib/etcd: not an etcd data directory",
        ),
        ("-d srv", "it contains \"member\""),
        ("-d store", "it contains \"v2\""),
        ("-d new/../srv", "--data-dir new/../srv: No such file"),
        (
            "-d lib/etcd/default/member/snap",
            "not an etcd data directory",
        ),
        ("-d srv/member/index.html", "index.html: Not a directory"),
        ("-d linked", "member/wal is a symbolic link"),
        (
            "-d new --wal-dir srv",
            "--wal-dir srv: not an etcd WAL directory",
        ),
        ("-d new --wal-dir new", "contains the data directory"),
        ("-d new --wal-dir new/member/log", "inside its member/"),
    ] {
        refused(&mut restore(&workdir, flags), expected);
    }
    assert!(tree(&workdir.path("")) == before);
    symlink("unmounted", workdir.path("disk")).unwrap();
    refused(&mut restore(&workdir, "-d disk/etcd"), "symbolic link");
}

#[test]
fn other_files_in_a_data_directory_stay_in_place() {
    let workdir = Workdir::genuine();
    succeed(&mut restore(&workdir, "-d lib"));
    succeed(&mut restore(&workdir, "-d lib/events"));
    let member = workdir.path("lib/member");
    // Only root can change the owner.
    let _ = chown(&member, Some(4711), None);
    let owner = member.metadata().unwrap().uid();
    let other = tree(&workdir.path("lib/events"));
    let report = json(&succeed(&mut restore(&workdir, "-d lib -o json")));
    assert!(
        report["moved_aside"]
            .as_str()
            .unwrap()
            .contains("lib/member.before-")
    );
    assert!(tree(&workdir.path("lib/events")) == other);
    assert_eq!(member.metadata().unwrap().uid(), owner);
}

#[test]
fn restore_needs_no_write_access_to_the_parent() {
    let workdir = Workdir::genuine();
    let [store, data, new] = ["store", "volume/data", "volume/new"].map(|it| workdir.text(it));
    fs::create_dir(&data).unwrap();
    let chmod =
        |mode| fs::set_permissions(workdir.path("volume"), Permissions::from_mode(mode)).unwrap();
    chmod(0o555);
    let [first, second, third] =
        [&data, &data, &new].map(|it| unprivileged(&["restore", &store, "-d", it]));
    chmod(0o755);
    assert!(
        first.status.success() && second.status.success(),
        "{first:?} {second:?}"
    );
    assert!(workdir.path("volume/data/member/snap/db").is_file());
    assert_eq!(fs::read_dir(&data).unwrap().count(), 2);
    assert!(
        stderr(&third).contains(&format!("--data-dir {new}: cannot write to")),
        "{third:?}"
    );
}

#[test]
fn wal_may_be_inside_the_data_directory_or_lost() {
    let workdir = Workdir::genuine();
    for _ in 0..2 {
        succeed(&mut restore(&workdir, "-d data --wal-dir data/log"));
        assert!(
            workdir
                .path("data/log/0000000000000000-0000000000000000.wal")
                .is_file()
        );
    }
    refused(&mut restore(&workdir, "-d data"), "if the WAL was lost");
    succeed(&mut restore(&workdir, "-d data --wal-dir data/member/wal"));
    assert_eq!(tree(&workdir.path("data/member/wal")).len(), 1);
}

#[test]
fn separate_wal_is_replaced() {
    replace_separate_wal(Release::V3_4_34);
}

#[test]
#[ignore = "slow: etcd 3.5, 3.6 and 3.7 refuse to start on a restore that has not replaced the WAL yet"]
fn separate_wal_is_replaced_on_later_versions() {
    for release in [Release::V3_5_27, Release::V3_6_15, Release::V3_7_2] {
        replace_separate_wal(release);
    }
}

fn replace_separate_wal(release: Release) {
    let workdir = Workdir::new();
    let (store, wal) = (workdir.text("store"), workdir.path("log"));
    let flag = format!("--wal-dir={}", wal.display());
    let mut cluster = Cluster::start_with(&[release], "http", std::slice::from_ref(&flag));
    let url = cluster.nodes[0].client_url.clone();
    gateway::put(&url, "precious", b"x");
    let expected = gateway::everything(&url);
    succeed(&mut druid(&["snapshot", &store, "--once=full", "-e", &url]));
    gateway::delete(&url, "precious");
    refused(&mut workdir.restore_command(&[&flag]), "holds the lock");
    cluster.nodes[0].stop();

    let node = &cluster.nodes[0];
    let mut command = druid(&["restore", &store, "-o=json", "--name", &node.name]);
    command.args(["--initial-cluster", &cluster.initial()]);
    command
        .args(["--initial-advertise-peer-urls", &node.peer_url, "-d"])
        .arg(&node.data);
    refused(&mut command, "pass the same --wal-dir");
    command.arg(&flag);

    // etcd must not start while the data is new and the WAL is old.
    let old = tree(&wal);
    let traced = trace(&command, &wal, |step| {
        if step.call == Call::Rename {
            Continuation::Kill
        } else {
            Continuation::Go
        }
    });
    assert!(traced.killed);
    cluster.spawn_all();
    cluster.nodes[0].await_end();

    let report = json(&succeed(&mut command));
    assert!(tree(Path::new(report["wal_moved_aside"].as_str().unwrap())) == old);
    cluster.spawn_all();
    cluster.await_health();
    assert_eq!(gateway::everything(&url), expected);
}
