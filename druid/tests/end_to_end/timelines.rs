//! End-to-end tests of forked backup stores and of auth changes, with the backup commands and real etcd.

use std::fs;
use std::path::Path;

use serde_json::json;
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::{Live, assert_same, restored, restored_by};
use test_support::wait::until;
use test_support::workdir::{druid, files, succeed, verified};

const RELEASE: Release = Release::V3_5_27;

fn url(cluster: &Cluster) -> &str {
    &cluster.nodes[0].client_url
}

/// Restores the objects that etcd-backup-restore selects: it lists the keys that contain `v1` or `v2`, sorts them by
/// last revision and time, and takes the last full snapshot and everything after it.
fn restored_by_upstream_rules(store: &Path) -> Cluster {
    let objects = files(store).into_iter();
    let objects = objects.map(|(key, bytes)| (key.to_str().unwrap().to_owned(), bytes));
    let mut objects: Vec<_> = objects
        .filter(|(key, _)| key.contains("v1") || key.contains("v2"))
        .collect();
    objects.sort_by_key(|(key, _)| {
        let numbers = key.split(['-', '.']).skip(2).take(2);
        numbers.map(|it| it.parse().unwrap()).collect::<Vec<i64>>()
    });
    let base = objects
        .iter()
        .rposition(|(key, _)| key.contains("Full"))
        .unwrap();
    let selected = tempfile::tempdir().unwrap();
    fs::create_dir(selected.path().join("v2")).unwrap();
    for (key, bytes) in &objects[base..] {
        fs::write(selected.path().join(key), bytes).unwrap();
    }
    restored(selected.path(), RELEASE)
}

#[test]
fn manual_rollback_forks_the_store_and_keeps_both_histories() {
    let mut live = Live::start(RELEASE);
    let store = live.workdir.text("store");
    let restore = |flags: &[&str]| {
        restored_by(
            druid(&[&["restore", store.as_str()], flags].concat()),
            RELEASE,
        )
    };
    live.once("full");
    let fork = live.write(3);
    let abandoned = live.write(20);
    live.once("delta");

    let original = std::mem::replace(
        &mut live.etcd,
        restore(&["--to-revision", &fork.to_string()]),
    );
    live.once("delta");
    let last = gateway::put(live.url(), "after-rollback", b"1");
    live.once("delta");
    assert_eq!(verified(&live.store())["restore"]["revision"], last);
    assert_same(&live.etcd, &restore(&[]), last);
    assert_same(&original, &restore(&["--timeline=1"]), abandoned);

    live.etcd = restore(&["--bump-revision=1000000000", "--mark-compacted"]);
    for key in ["in-full", "in-delta"] {
        gateway::put(live.url(), key, b"1");
        live.once("delta");
    }
    let upstream = restored_by_upstream_rules(&live.store());
    assert_eq!(
        gateway::everything(url(&upstream)),
        gateway::everything(live.url())
    );
}

#[test]
fn change_of_users_triggers_a_full_snapshot() {
    for release in [Release::V3_4_34, RELEASE] {
        let live = Live::start(release);
        let users = || {
            gateway::call(
                url(&restored(&live.store(), release)),
                "/v3/auth/user/list",
                &json!({}),
            )
        };
        let running = live.running(&["--delta-snapshot-period=1s"]);
        let taken = |count| {
            until("a full snapshot is taken", || {
                running.log().matches("full snapshot taken").count() == count
            });
        };
        taken(1);
        gateway::call(
            live.url(),
            "/v3/auth/user/add",
            &json!({"name": "former", "password": "x"}),
        );
        taken(2);
        running.stop();
        assert_eq!(users()["users"], json!(["former"]));

        // A change while no snapshotter runs is detected too, and only once.
        gateway::call(
            live.url(),
            "/v3/auth/user/delete",
            &json!({"name": "former"}),
        );
        live.write(1);
        live.once("delta");
        assert!(users()["users"].is_null());
        assert_eq!(
            succeed(&mut live.snapshot(&["--once=delta"])).stdout,
            b"no changes\n"
        );
    }
}
