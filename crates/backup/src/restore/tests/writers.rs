//! Two snapshotters write to one store concurrently, as happens when two members both act as leader.

use std::time::Duration;

use druid_backup_core::snapshotter::{Answer, Denial};
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Keys};
use druid_etcd_format::data_dir::InitialCluster;
use jiff::SignedDuration;
use tokio::task::JoinHandle;

use super::super::data_dir::{RestoreOptions, restore};
use super::etcd::{D, TIMEOUT, always, client, keys};
use super::*;
use crate::snapshots::{self, Leadership, SnapshotterHandle};
use crate::tests::options;
use test_support::etcd::{Cluster, Node, Release};

/// Starts a snapshotter that acts as leader.
async fn writer(etcd: &Client, root: &TempDir, name: &str) -> (SnapshotterHandle, JoinHandle<()>) {
    let temporary = root.path().join(name);
    fs::create_dir_all(&temporary).unwrap();
    let mut options = options(&temporary);
    options.config.delta_limit = 3000;
    options.config.collection_period = Some(SignedDuration::from_millis(300));
    let store = Arc::new(Local::new(root.path().join("store")));
    let (handle, task) = snapshots::start(options, always(etcd), store);
    handle.set_leadership(Leadership::Leader).await;
    (handle, task)
}

fn not_refused(answer: &Answer) {
    match answer {
        Answer::Taken(_) | Answer::Nothing | Answer::Refused(Denial::NotLeader) => {}
        Answer::Refused(denial) => panic!("{denial}"),
    }
}

/// Both writers can store a delta under the same name. If it shrinks between a listing and a read, that attempt fails.
async fn retry_once(request: impl AsyncFn() -> Answer) -> Answer {
    match request().await {
        Answer::Refused(denial) if denial.to_string().contains("bytes in the listing") => {
            request().await
        }
        answer @ (Answer::Taken(_) | Answer::Nothing | Answer::Refused(_)) => answer,
    }
}

async fn write(etcd: &Client, round: usize) {
    for n in 0..150 {
        let (key, value) = (format!("k{}", n % 30), vec![b'v'; round + n]);
        etcd.put(key.as_bytes(), &value, None, D).await.unwrap();
    }
    etcd.delete(Keys::Prefix(b"k1"), D).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writers_leave_a_complete_store() {
    let mut cluster = Cluster::start(&[Release::V3_5_27; 3]);
    let (first, second) = (client(&cluster.nodes[0]), client(&cluster.nodes[1]));
    let root = tempfile::tempdir().unwrap();
    let (old, old_task) = writer(&first, &root, "old").await;
    let (new, new_task) = writer(&second, &root, "new").await;
    let both = async |handle: &SnapshotterHandle| {
        for round in 0..4 {
            not_refused(&retry_once(async || handle.delta(TIMEOUT).await).await);
            if round % 2 == 0 {
                not_refused(&retry_once(async || handle.full(false, TIMEOUT).await).await);
            }
        }
    };
    tokio::join!(
        write(&first, 0),
        write(&second, 200),
        both(&old),
        both(&new)
    );
    // The first snapshotter loses leadership during a full snapshot.
    let deposed = async {
        tokio::time::sleep(Duration::from_millis(5)).await;
        old.set_leadership(Leadership::Follower).await;
    };
    let (answer, ()) = tokio::join!(retry_once(async || old.full(false, TIMEOUT).await), deposed);
    not_refused(&answer);
    write(&second, 400).await;
    let last = second.put(b"last", b"1", None, D).await.unwrap();
    for (handle, task) in [(old, old_task), (new, new_task)] {
        handle.stop(TIMEOUT).await;
        tokio::time::timeout(TIMEOUT, task).await.unwrap().unwrap();
    }
    let (expected, hash) = (keys(&second).await, second.hash_kv(last, D).await.unwrap());
    cluster.nodes.iter_mut().for_each(Node::kill);

    let mut again = Cluster::prepare(&[Release::V3_5_27], "http", &[]);
    let known = tokio::task::block_in_place(|| restored(&root, &again));
    assert_eq!(known.damaged, BTreeMap::new());
    again.spawn_all();
    again.await_health();
    let etcd = client(&again.nodes[0]);
    assert_eq!(keys(&etcd).await, expected);
    assert_eq!(etcd.hash_kv(last, D).await.unwrap().hash, hash.hash);
}

/// Restores the only member and reads all data again.
fn restored(root: &TempDir, cluster: &Cluster) -> ReadSoFar {
    let location = Location {
        store: Arc::new(Local::new(root.path().join("store"))),
        prefix: Prefix::parse("etcd-main").unwrap(),
        address: "the test's".to_owned(),
    };
    let runtime = tokio::runtime::Handle::current();
    let listing = runtime.block_on(location.listing()).unwrap();
    let source = RestoreSource {
        runtime: &runtime,
        location: &location,
        listing: &listing,
        base_choice: BaseChoice::Newest,
        target: Target::Latest,
        loss: Loss::Refused,
        users: Users::Newest { replaced: None },
        spool: root.path(),
    };
    let node = &cluster.nodes[0];
    let whole = InitialCluster::parse(&cluster.initial(), cluster.token()).unwrap();
    let identity = whole.member(&node.name.as_str().into(), &node.peer_url);
    let dir = DataDir::new(&node.data).unwrap();
    let now = Timestamp::UNIX_EPOCH;
    let options = RestoreOptions::default();
    let result = restore(&source, &identity.unwrap(), options, &dir, now, &Unobserved);
    result.map_err(|it| it.to_string()).unwrap();
    survey::survey(&runtime, &location, &listing, root.path(), &Unobserved).unwrap()
}
