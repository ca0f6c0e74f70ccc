//! Scans the databases of real members while they write.

use std::process::Command;

use test_support::damage::Damage;
use test_support::etcd::{Cluster, Release};
use test_support::wait::until_async;

use super::*;
use crate::Keys;

const D: Duration = Duration::from_secs(30);

async fn scan_finds_only_real_corruption(value_bytes: usize, reads_file: bool) {
    let cluster = Cluster::start(&[Release::V3_4_34]);
    let node = &cluster.nodes[0];
    let etcd = Client::new(node.client_url.parse().unwrap(), None).unwrap();
    let dir = DataDir::new(&node.data).unwrap();
    assert_eq!(
        etcd.scan_database(&dir, D).await.unwrap(),
        Findings::default()
    );

    for batch in 0..12_u8 {
        let pairs: Vec<_> = (0..100)
            .map(|key| (vec![batch, key], vec![key; value_bytes]))
            .collect();
        etcd.txn_put(&pairs, D).await.unwrap();
    }
    until_async("the database has the expected size", async || {
        let status = etcd.status(D).await.unwrap();
        let transaction = Transaction::begin(&etcd, &status, &dir, D).await.unwrap();
        reads_file == (transaction.database_bytes() >= MIN_PAUSED_BYTES)
    })
    .await;

    // Every deletion is committed at once, so these writes keep freeing and reusing pages.
    let writes = async {
        for key in (0..=u8::MAX).cycle() {
            etcd.put(&[b'w', key], &[key; 100], None, D).await.unwrap();
            etcd.delete(Keys::One(&[b'w', key / 2]), D).await.unwrap();
        }
    };
    tokio::select! {
        findings = etcd.scan_database(&dir, D) => assert_eq!(findings.unwrap(), Findings::default()),
        () = writes => unreachable!(),
    }

    // A transaction that was left open would block this. It also commits the last write.
    etcd.defragment(D).await.unwrap();
    Damage::Record.apply(&dir.database());
    let findings = etcd.scan_database(&dir, D).await.unwrap();
    assert!(findings.preventing_start(None).is_some(), "{findings:?}");
}

#[tokio::test]
async fn small_database_is_scanned_from_the_stream() {
    scan_finds_only_real_corruption(100, false).await;
}

#[tokio::test]
async fn large_database_is_scanned_in_its_file() {
    scan_finds_only_real_corruption(9000, true).await;
}

/// etcd 3.4.34 gives a database from the leader its final name while it still serves streams from the previous one.
#[tokio::test]
async fn file_that_the_member_has_not_opened_is_not_scanned() {
    let cluster = Cluster::start(&[Release::V3_4_34]);
    let node = &cluster.nodes[0];
    let etcd = Client::new(node.client_url.parse().unwrap(), None).unwrap();
    let dir = DataDir::new(&node.data).unwrap();
    etcd.scan_database(&dir, D).await.unwrap();

    let received = dir.database().with_file_name("received");
    let copied = Command::new("cp")
        .args([&dir.database(), &received])
        .status();
    assert!(copied.unwrap().success());
    etcd.put(b"key", b"value", None, D).await.unwrap();
    std::fs::rename(received, dir.database()).unwrap();

    let scanned = etcd.scan_database(&dir, D).await;
    assert!(
        matches!(
            scanned,
            Err(LiveReadError::OtherFile {
                reason: OtherFile::Transaction,
                ..
            })
        ),
        "{scanned:?}"
    );
}
