//! Each reader of a running member's database, beside a loop of defragmentations.

use druid_etcd::data_dir::DataDir;
use druid_etcd::hashing::MIN_OFFLOADED_BYTES;
use druid_etcd::live_database::LiveReadError;
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::full;

/// A deadlock lasts until one of druid's requests times out after 30 seconds.
const DEFRAGMENTATION_TIMEOUT: Duration = Duration::from_secs(20);
/// The order of a stream and a defragmentation is a matter of chance.
const ROUNDS: usize = 3;

async fn fill(etcd: &Client) -> i64 {
    let mut revision = 0;
    for mebibytes in 0..MIN_OFFLOADED_BYTES / (1 << 20) + 4 {
        let key = mebibytes.to_be_bytes();
        revision = etcd.put(&key, &vec![7; 1 << 20], None, D).await.unwrap();
    }
    revision
}

async fn take_full(etcd: &Client, data_dir: Option<&DataDir>, revision: i64) {
    let root = tempfile::tempdir().unwrap();
    let store: Arc<dyn Store> = Arc::new(Local::new(root.path().join("store")));
    let request = full::Request {
        data_dir: data_dir.cloned(),
        // This adds a second request during the stream.
        missing_revision: Revision::new(revision),
        ..options(root.path()).full_request(&Listing::default())
    };

    let (_running, cancel) = oneshot::channel();
    let (events, _) = mpsc::channel(1);
    let taken = full::take(&request, etcd, &store, &events, cancel).await;
    let stored = content(&root, &taken.unwrap().unwrap().key);
    assert_eq!(
        snapshot_file::verify(stored.as_slice()).unwrap().revision,
        revision
    );
}

async fn no_reader_deadlocks(release: Release) {
    let cluster = Cluster::start(&[release]);
    let node = &cluster.nodes[0];
    let dir = DataDir::new(&node.data).unwrap();
    let client = || Client::new(node.client_url.parse().unwrap(), None).unwrap();
    let etcd = client().with_data_dir(dir.clone());
    let revision = fill(&etcd).await;
    let hash = etcd.hash_kv(revision, D).await.unwrap();

    let other = client();
    let defragmentations = async {
        loop {
            other.defragment(DEFRAGMENTATION_TIMEOUT).await.unwrap();
        }
    };
    let readers = async {
        for _ in 0..ROUNDS {
            take_full(&etcd, Some(&dir), revision).await;
            take_full(&etcd, None, revision).await;
            assert_eq!(etcd.hash(revision, TIMEOUT).await.unwrap(), hash);
            match etcd.scan_database(&dir, TIMEOUT).await {
                Ok(findings) => assert!(findings.is_empty(), "{findings}"),
                // The file was replaced while the stream started. The sidecar repeats such a scan.
                Err(error) => assert!(matches!(error, LiveReadError::OtherFile { .. }), "{error}"),
            }
            assert_eq!(etcd.origin(Some(&dir), TIMEOUT).await.unwrap(), None);
            assert_eq!(client().origin(None, TIMEOUT).await.unwrap(), None);
        }
    };
    tokio::select! {
        () = Box::pin(readers) => {}
        () = defragmentations => unreachable!(),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn no_reader_deadlocks_with_a_defragmentation() {
    no_reader_deadlocks(Release::V3_4_34).await;
    no_reader_deadlocks(Release::V3_5_27).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: etcd 3.6 and 3.7 take no other lock for a reader's requests"]
async fn no_reader_deadlocks_with_a_defragmentation_of_later_versions() {
    no_reader_deadlocks(Release::V3_6_15).await;
    no_reader_deadlocks(Release::V3_7_2).await;
}
