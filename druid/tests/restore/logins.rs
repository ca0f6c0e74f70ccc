//! What a restore means for clients that log in with a password.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Login};
use tempfile::TempDir;
use test_support::etcd::{Cluster, Node, Release};
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::{Live, restored_with_defaults};
use test_support::workdir::{Workdir, druid, files, json, refused, stderr, succeed};

const TIMEOUT: Duration = Duration::from_secs(10);

fn prepare(release: Release, members: usize) -> Cluster {
    Cluster::prepare(
        &vec![release; members],
        "http",
        &["--bcrypt-cost=4".to_owned()],
    )
}

fn start(cluster: &mut Cluster) {
    cluster.spawn_all();
    cluster.await_health();
}

fn root() -> Login {
    Login::new("root".to_owned(), "secret".to_owned())
}

fn client(cluster: &Cluster, login: Option<&Login>) -> Client {
    let endpoint = cluster.nodes[0].client_url.parse().unwrap();
    Client::new(endpoint, None).unwrap().with_login(login)
}

/// Saves a snapshot as `db` in a new directory.
async fn save(cluster: &Cluster) -> TempDir {
    let mut stream = client(cluster, Some(&root()))
        .snapshot(TIMEOUT)
        .await
        .unwrap();
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next(TIMEOUT).await.unwrap() {
        bytes.extend(chunk);
    }

    let backup = tempfile::tempdir().unwrap();
    std::fs::write(backup.path().join("db"), bytes).unwrap();
    backup
}

fn restore(backup: &Path, cluster: &Cluster, node: &Node, flags: &[&str]) -> Output {
    let mut command = druid(&["restore", "--output=json", "--name", &node.name]);
    command
        .arg(backup.join("db"))
        .args(["--initial-cluster", &cluster.initial()])
        .args(["--initial-advertise-peer-urls", &node.peer_url])
        .arg("--data-dir")
        .arg(&node.data)
        .args(flags);
    succeed(&mut command)
}

/// Logs in, restores all members, and writes with the earlier token.
async fn assert_login_survives(cluster: &mut Cluster, backup: &Path, flags: &[&str]) {
    // The entries of a starting cluster must not reach the token's index by themselves.
    let writer = client(cluster, Some(&root()));
    for _ in 0..30 {
        writer.put(b"k", b"lost", None, TIMEOUT).await.unwrap();
    }
    let login = root();
    client(cluster, Some(&login))
        .revision(TIMEOUT)
        .await
        .unwrap();

    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &cluster.nodes {
        assert_eq!(stderr(&restore(backup, cluster, node, flags)), "");
    }
    start(cluster);

    let etcd = client(cluster, Some(&login));
    let written = tokio::time::timeout(TIMEOUT, etcd.put(b"k", b"new", None, 2 * TIMEOUT)).await;
    written
        .expect("the request with the earlier token hangs")
        .unwrap();
}

async fn enable_authentication(cluster: &Cluster) {
    client(cluster, None)
        .auth_enable("secret", TIMEOUT)
        .await
        .unwrap();
}

#[tokio::test]
async fn clients_log_in_again_after_each_restore_of_one_snapshot() {
    for release in [
        Release::V3_4_34,
        Release::V3_5_27,
        Release::V3_6_15,
        Release::V3_7_2,
    ] {
        let mut cluster = prepare(release, 1);
        start(&mut cluster);
        enable_authentication(&cluster).await;
        let backup = save(&cluster).await;

        for _ in 0..2 {
            assert_login_survives(&mut cluster, backup.path(), &[]).await;
        }
    }
}

#[tokio::test]
async fn separately_restored_members_share_a_higher_raft_index() {
    let mut cluster = prepare(Release::V3_5_27, 3);
    start(&mut cluster);
    enable_authentication(&cluster).await;
    let backup = save(&cluster).await;
    assert_login_survives(&mut cluster, backup.path(), &["--raft-index=9000000000000"]).await;

    // A member that is restored without the flag warns, and cannot join the others.
    cluster.nodes.iter_mut().for_each(Node::kill);
    let output = restore(backup.path(), &cluster, &cluster.nodes[0], &[]);
    for warning in ["simple token can hang", "from an earlier one"] {
        assert!(stderr(&output).contains(warning), "{output:?}");
    }
    assert_eq!(json(&output)["raft_index"], 3, "etcdutl's index");
    let cluster_id = |node: &Node| {
        DataDir::new(&node.data)
            .unwrap()
            .owner()
            .unwrap()
            .unwrap()
            .1
    };
    assert_ne!(cluster_id(&cluster.nodes[0]), cluster_id(&cluster.nodes[1]));
}

#[tokio::test]
async fn restore_keeps_the_authentication_that_only_the_replaced_data_has() {
    let mut cluster = prepare(Release::V3_5_27, 1);
    start(&mut cluster);
    let backup = save(&cluster).await;
    enable_authentication(&cluster).await;
    cluster.nodes[0].stop();

    restore(backup.path(), &cluster, &cluster.nodes[0], &[]);
    start(&mut cluster);
    assert!(
        client(&cluster, None)
            .put(b"k", b"v", None, TIMEOUT)
            .await
            .is_err()
    );
    client(&cluster, Some(&root()))
        .put(b"k", b"v", None, TIMEOUT)
        .await
        .unwrap();
}

#[tokio::test]
async fn earlier_revision_has_the_newest_password_unless_a_base_is_named() {
    const WARNING: &str = "drops 1 of etcd's users and disables authentication";
    let mut live = Live {
        etcd: prepare(Release::V3_5_27, 1),
        workdir: Workdir::new(),
    };
    start(&mut live.etcd);
    gateway::put(live.url(), "k", b"wanted");
    live.once("full");
    let base = files(&live.store())
        .into_keys()
        .find(|it| it.to_string_lossy().contains("Full-"));
    gateway::put(live.url(), "k", b"mistake");
    enable_authentication(&live.etcd).await;
    let store = live.workdir.text("store");
    succeed(&mut druid(&[
        "snapshot",
        "--once=full",
        &store,
        "--user=root:secret",
        "-e",
        live.url(),
    ]));

    // The directory is new, so only the later snapshot has the users.
    let restored = restored_with_defaults(
        live.workdir.restore_command(&["--to-revision=2"]),
        Release::V3_5_27,
    );
    assert!(
        client(&restored, None)
            .put(b"k", b"v", None, TIMEOUT)
            .await
            .is_err()
    );
    client(&restored, Some(&root()))
        .put(b"k", b"v", None, TIMEOUT)
        .await
        .unwrap();

    live.etcd.nodes[0].stop();
    let mut older = druid(&["restore", &store, "--to-revision=2", "--base"]);
    older
        .arg(base.unwrap())
        .arg("--data-dir")
        .arg(&live.etcd.nodes[0].data);
    refused(&mut older, "authentication was enabled after");
    older.arg("--accept-loss");
    assert_eq!(stderr(&succeed(&mut older)).matches(WARNING).count(), 1);
}
