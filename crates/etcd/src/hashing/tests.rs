//! Compares each method with the `HashKV` of real etcd.

use test_support::etcd::{Cluster, Node, Release, hashes_in_etcd, http_get};
use test_support::wait::until_async;

use super::*;
use crate::Keys;

const D: Duration = Duration::from_secs(30);

/// Returns a client for a member whose database is large enough to be hashed outside etcd.
async fn filled(node: &Node) -> Client {
    let etcd = Client::new(node.client_url.parse().unwrap(), None).unwrap();
    for batch in 0..12_u8 {
        let pairs: Vec<_> = (0..100)
            .map(|it| (vec![batch, it], vec![it; 9000]))
            .collect();
        etcd.txn_put(&pairs, D).await.unwrap();
    }
    // The reported size includes only committed transactions.
    until_async("the database has grown", async || {
        etcd.status(D).await.unwrap().db_size >= MIN_OFFLOADED_BYTES
    })
    .await;
    etcd
}

fn metrics(node: &Node) -> String {
    http_get(&node.client_url, "/metrics").unwrap()
}

async fn file_has_the_hash_of_etcd(release: Release) {
    let cluster = Cluster::start(&[release]);
    let node = &cluster.nodes[0];
    let etcd = filled(node).await;
    let local = etcd
        .clone()
        .with_data_dir(DataDir::new(&node.data).unwrap());
    for round in 0..4 {
        let revision = etcd.put(&[round, 1], b"changed", None, D).await.unwrap();
        let expected = etcd.hash_kv(revision, D).await.unwrap();
        // Every deletion is committed at once, so these writes keep freeing and reusing pages.
        let writes = async {
            for key in (0..=u8::MAX).cycle() {
                etcd.put(&[b'w', key], &[key; 3000], None, D).await.unwrap();
                etcd.delete(Keys::One(&[b'w', key / 2]), D).await.unwrap();
            }
        };
        tokio::select! {
            found = local.hash(revision, D) => assert_eq!(found.unwrap().hash, expected.hash, "{release:?}"),
            () = writes => unreachable!(),
        }
        assert_eq!(
            local.hash(0, D).await.unwrap().compact_revision,
            expected.compact_revision
        );
        let (_, deletion) = etcd.delete(Keys::One(&[round, 2]), D).await.unwrap();
        etcd.compact(deletion, round % 2 == 0, D).await.unwrap();
        assert_eq!(
            local.hash(revision, D).await.unwrap_err().kind,
            Kind::Compacted(None)
        );
    }
    assert_eq!(hashes_in_etcd(&metrics(node)), 4);
    // A transaction that was left open would block this.
    etcd.defragment(D).await.unwrap();
    assert_eq!(local.hash(0, D).await, etcd.hash_kv(0, D).await);
}

#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn file_has_the_hash_of_etcd_during_writes_and_compactions() {
    file_has_the_hash_of_etcd(Release::V3_4_34).await;
    file_has_the_hash_of_etcd(Release::V3_5_27).await;
}

#[tokio::test]
#[ignore = "slow: etcd 3.6 and 3.7 compute the same hash as druid does from their database files"]
async fn file_has_the_hash_of_later_versions() {
    file_has_the_hash_of_etcd(Release::V3_6_15).await;
    file_has_the_hash_of_etcd(Release::V3_7_2).await;
}

#[tokio::test]
async fn etcd_loads_its_database_before_it_replaces_an_unusable_hasher() {
    let cluster = Cluster::start(&[Release::V3_4_34]);
    let node = &cluster.nodes[0];
    let etcd = filled(node).await;
    let expected = etcd.hash_kv(0, D).await.unwrap();
    let without_route = etcd
        .clone()
        .with_sidecar(HttpClient::plain().unwrap(), node.client_url.clone());
    for client in [
        without_route,
        etcd.clone()
            .with_data_dir(DataDir::new(&node.data.join("missing")).unwrap()),
        etcd,
    ] {
        assert_eq!(client.hash(0, D).await.unwrap(), expected);
    }
    assert!(metrics(node).contains("\netcd_mvcc_hash_duration_seconds_count 3\n"));
}

#[tokio::test]
async fn hash_that_runs_in_etcd_is_detected() {
    let cluster = Cluster::start(&[Release::V3_4_34]);
    let etcd = filled(&cluster.nodes[0]).await;
    assert_eq!(etcd.http.is_serving(&["Hash"], D).await, Ok(false));
    let hashes = (0..8).map(|_| async { while etcd.hash_kv(0, D).await.is_ok() {} });
    let detected = async { while !etcd.http.is_serving(&["Hash"], D).await.unwrap() {} };
    tokio::select! {
        _ = futures_util::future::join_all(hashes) => panic!("HashKV failed"),
        detected = timeout(D, detected) => detected.unwrap(),
    }
    // Abandoned calls end too.
    etcd.hash(0, D).await.unwrap();
}

fn snapshot_streams(node: &Node) -> u64 {
    let metrics = metrics(node);
    let started = metrics.lines().find(|line| {
        line.starts_with("grpc_server_started_total") && line.contains(r#"method="Snapshot""#)
    });
    started
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_searched_for_the_origin_once_per_process_and_only_without_the_file() {
    let mut cluster = Cluster::start(&[Release::V3_5_27]);
    let node = &cluster.nodes[0];
    let etcd = filled(node).await;

    // This stream only holds the transaction open.
    let dir = DataDir::new(&node.data).unwrap();
    assert_eq!(etcd.origin(Some(&dir), D).await.unwrap(), None);
    assert_eq!(snapshot_streams(node), 1);

    for _ in 0..2 {
        assert_eq!(etcd.origin(None, D).await.unwrap(), None);
        assert_eq!(snapshot_streams(node), 2);
    }

    cluster.restart(0, Release::V3_5_27);
    until_async("the client has reconnected", async || {
        etcd.origin(None, D).await.is_ok()
    })
    .await;
    assert_eq!(snapshot_streams(&cluster.nodes[0]), 1);
}
