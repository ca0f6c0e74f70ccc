//! Takes full snapshots from the database files of real members.

use std::process::Command;

use druid_etcd_format::Revision;
use druid_etcd_format::offline_hash::hash_kv;
use druid_etcd_format::snapshot_file::{Database, verify};
use test_support::etcd::{Cluster, Node, Release};
use test_support::wait::until_async;

use super::*;
use crate::Keys;
use crate::live_database::{MIN_PAUSED_BYTES, OtherFile};

const D: Duration = Duration::from_secs(30);

fn client(node: &Node) -> Client {
    Client::remote(node.client_url.parse().unwrap(), None).unwrap()
}

fn data_dir(node: &Node) -> DataDir {
    DataDir::new(&node.data).unwrap()
}

/// Makes the database large enough to be copied.
async fn fill(node: &Node) -> Client {
    let etcd = client(node);
    for batch in 0..12_u8 {
        let pairs: Vec<_> = (0..100)
            .map(|key| (vec![batch, key], vec![key; 9000]))
            .collect();
        etcd.txn_put(&pairs, D).await.unwrap();
    }
    await_size(&etcd).await;
    etcd
}

/// The reported size includes only committed transactions.
async fn await_size(etcd: &Client) {
    until_async("the database has grown", async || {
        etcd.status(D).await.unwrap().db_size >= MIN_PAUSED_BYTES
    })
    .await;
}

async fn from_file(etcd: &Client, node: &Node) -> FullSnapshot {
    let snapshot = etcd.full_snapshot(Some(&data_dir(node)), D).await.unwrap();
    assert!(snapshot.is_from_file(), "{:?}", node.release);
    snapshot
}

async fn read_to_end(mut snapshot: FullSnapshot) -> Result<Vec<u8>, FullSnapshotError> {
    let mut checksum = snapshot.checksum();
    let mut bytes = Vec::new();
    while let Some(chunk) = snapshot.next().await? {
        checksum.feed(&chunk);
        bytes.extend_from_slice(&chunk);
    }

    bytes.extend(checksum.finish().unwrap());
    Ok(bytes)
}

/// Returns the `HashKV` at the last revision of a snapshot that has passed its checksum and the scan.
fn verified_hash(snapshot: &[u8]) -> (i64, u32) {
    let revision = verify(snapshot).unwrap().revision;
    let hash = hash_kv(Database::of(snapshot), Revision::new(revision).unwrap());
    (revision, hash.unwrap().unwrap().hash)
}

/// Every deletion and compaction is committed at once, so this frees and reuses pages.
async fn churn(etcd: &Client, round: u8) {
    for key in 0..50 {
        etcd.put(&[round, key], &[round; 9000], None, D)
            .await
            .unwrap();
        let (_, revision) = etcd
            .delete(Keys::One(&[11, round * 50 + key]), D)
            .await
            .unwrap();
        if key % 10 == 9 {
            etcd.compact(revision, true, D).await.unwrap();
        }
    }
    etcd.put(b"last", &[round], None, D).await.unwrap();
}

async fn copy_is_the_snapshot_of_its_transaction(release: Release) {
    let mut cluster = Cluster::start(&[release]);
    let node = &cluster.nodes[0];
    let etcd = fill(node).await;

    // No page changes in an idle member, so even the free pages are equal.
    let file = MemberFile::open(&etcd, &data_dir(node), D).await.unwrap();
    let (copied, streamed) = file.copy_and_stream().await;
    assert!(copied == streamed[..streamed.len() - 32], "{release:?}");

    for round in 0..2 {
        let revision = etcd.put(b"before", &[round], None, D).await.unwrap();
        let expected = (revision, etcd.hash_kv(revision, D).await.unwrap().hash);
        let snapshot = from_file(&etcd, node).await;
        churn(&etcd, round).await;

        // The defragmentation waits for the transaction, and then replaces the file.
        let (copied, defragmented) = tokio::join!(read_to_end(snapshot), etcd.defragment(D));
        defragmented.unwrap();
        assert_eq!(verified_hash(&copied.unwrap()), expected, "{release:?}");
    }

    // The next etcd reuses the pages of the transaction.
    let snapshot = from_file(&etcd, node).await;
    cluster.nodes[0].kill();
    cluster.restart(0, release);
    churn(&client(&cluster.nodes[0]), 2).await;
    let result = read_to_end(snapshot).await.map(drop);
    assert!(
        matches!(result, Err(FullSnapshotError::File(_))),
        "{release:?}: {result:?}"
    );
}

#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn copy_equals_the_stream_during_writes_compactions_and_defragmentations() {
    copy_is_the_snapshot_of_its_transaction(Release::V3_4_34).await;
    copy_is_the_snapshot_of_its_transaction(Release::V3_5_27).await;
}

#[tokio::test]
#[ignore = "slow: the snapshots of etcd 3.6 and 3.7 can be copied from their database files"]
async fn copy_equals_the_stream_of_later_versions() {
    copy_is_the_snapshot_of_its_transaction(Release::V3_6_15).await;
    copy_is_the_snapshot_of_its_transaction(Release::V3_7_2).await;
}

/// To the metrics, the other stream looks like a paused one that a proxy has buffered to its end.
#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn copy_fails_if_the_completed_stream_could_be_its_own() {
    let cluster = Cluster::start(&[Release::V3_5_27]);
    let node = &cluster.nodes[0];
    let etcd = fill(node).await;

    let snapshot = from_file(&etcd, node).await;
    let other = etcd.full_snapshot(None, D).await.unwrap();
    read_to_end(other).await.unwrap();

    let result = read_to_end(snapshot).await.map(drop);
    assert!(
        matches!(
            result,
            Err(FullSnapshotError::File(LiveReadError::MayHaveEnded))
        ),
        "{result:?}"
    );
}

/// Also checks that the snapshot falls back to the stream.
async fn doubt_about(dir: &DataDir, etcd: &Client) -> LiveReadError {
    let snapshot = etcd.full_snapshot(Some(dir), D).await.unwrap();
    assert!(!snapshot.is_from_file());
    let (revision, hash) = verified_hash(&read_to_end(snapshot).await.unwrap());
    assert_eq!(hash, etcd.hash_kv(revision, D).await.unwrap().hash);

    MemberFile::open(etcd, dir, D).await.map(drop).unwrap_err()
}

fn is_other_file(error: &LiveReadError, expected: OtherFile) -> bool {
    matches!(error, LiveReadError::OtherFile { reason, .. } if *reason == expected)
}

#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn file_of_another_member_or_a_missing_file_selects_the_stream() {
    let cluster = Cluster::start(&[Release::V3_5_27; 2]);
    let etcd = fill(&cluster.nodes[0]).await;
    let own_id = etcd.status(D).await.unwrap().id;

    let doubt = doubt_about(&data_dir(&cluster.nodes[1]), &etcd).await;
    assert!(is_other_file(&doubt, OtherFile::Owner(own_id)), "{doubt}");

    let missing = DataDir::new(&cluster.nodes[0].data.join("missing")).unwrap();
    let doubt = doubt_about(&missing, &etcd).await;
    assert!(matches!(doubt, LiveReadError::File { .. }), "{doubt}");
}

#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn outdated_or_diverged_copy_of_the_directory_selects_the_stream() {
    // Later versions commit a transaction for every snapshot, which outdates a copy at once.
    let cluster = Cluster::start(&[Release::V3_4_34]);
    let node = &cluster.nodes[0];
    let etcd = fill(node).await;
    etcd.put(b"last", b"only on the member", None, D)
        .await
        .unwrap();

    // A snapshot commits the last write.
    drop(from_file(&etcd, node).await);
    let parent = tempfile::tempdir().unwrap();
    let [diverged, outdated] = ["diverged", "outdated"].map(|name| {
        let path = parent.path().join(name);
        let copied = Command::new("cp")
            .arg("-r")
            .args([&node.data, &path])
            .status();
        assert!(copied.unwrap().success());
        path
    });

    test_support::etcd::alter_database(&diverged, "only on the member");
    let doubt = doubt_about(&DataDir::new(&diverged).unwrap(), &etcd).await;
    assert!(is_other_file(&doubt, OtherFile::LastChange), "{doubt}");

    etcd.put(b"later", b"write", None, D).await.unwrap();
    let doubt = doubt_about(&DataDir::new(&outdated).unwrap(), &etcd).await;
    assert!(is_other_file(&doubt, OtherFile::Transaction), "{doubt}");
}
