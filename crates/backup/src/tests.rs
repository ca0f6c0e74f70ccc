//! Tests for `backup`.

mod bucket;
mod collecting;
mod corrupt_member;
mod defragmentation;
mod late_events;
pub(crate) mod store;
mod timelines;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use druid_backup_core::codec::Codec;
use druid_backup_core::delta::{Change, Decoder};
use druid_backup_core::history::LastRevision;
use druid_backup_core::leftovers::Parts;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::{Key, Kind, Prefix};
use druid_backup_core::retention::{FullSnapshotPolicy, Policy};
use druid_backup_core::snapshotter::{Answer, Config, Denial, Health};
use druid_common::schedule::CronSchedule;
use druid_etcd::{Client, Keys, Login};
use druid_etcd_format::Revision;
use druid_etcd_format::snapshot_file;
use druid_store::Store;
use druid_store::codec::{Limit, Packing, unpack};
use druid_store::local::Local;
use druid_util::backoff::Backoff;
use jiff::SignedDuration;
use tempfile::TempDir;
use test_support::etcd::{Cluster, Release};
use tokio::task::JoinHandle;

use super::capture::Etcd;
use super::snapshots::{Leadership, SnapshotterHandle, SnapshotterOptions, start};
use store::Failing;

const D: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);

struct Fixture {
    cluster: Cluster,
    etcd: Client,
    failing: Failing,
    handle: SnapshotterHandle,
    task: JoinHandle<()>,
    root: TempDir,
}

pub(crate) fn options(temporary: &Path) -> SnapshotterOptions {
    SnapshotterOptions {
        config: Config {
            delta_period: Some(SignedDuration::from_hours(1)),
            delta_limit: 10 << 20,
            collection_period: None,
            backoff: Backoff {
                first: SignedDuration::from_millis(200),
                limit: SignedDuration::from_secs(1),
            },
        },
        schedule: CronSchedule::parse("0 0 1 1 *", druid_common::clock::now()).unwrap(),
        prefix: Prefix::parse("etcd-main").unwrap(),
        packing: Packing::Gzip,
        threads: 2,
        temporary: temporary.to_owned(),
        snapshot_timeout: Duration::from_mins(1),
        retention: Policy {
            fulls: FullSnapshotPolicy::Exponential,
            deltas: SignedDuration::ZERO,
            window: SignedDuration::ZERO,
        },
        parts: Parts::Copied,
        writer: None,
        data_dir: None,
    }
}

fn always(etcd: &Client) -> Etcd {
    let etcd = etcd.clone();
    Arc::new(move || etcd.clone())
}

impl Fixture {
    async fn new(release: Release, change: impl FnOnce(&mut SnapshotterOptions)) -> Self {
        let cluster = Cluster::start(&[release]);
        Self::on(cluster, tempfile::tempdir().unwrap(), change).await
    }

    async fn on(
        cluster: Cluster,
        root: TempDir,
        change: impl FnOnce(&mut SnapshotterOptions),
    ) -> Self {
        let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
        Self::through(cluster, etcd, root, change).await
    }

    async fn through(
        cluster: Cluster,
        etcd: Client,
        root: TempDir,
        change: impl FnOnce(&mut SnapshotterOptions),
    ) -> Self {
        let inner = Local::new(root.path().join("store"));
        let failing = Failing::new(Arc::new(inner));
        let mut options = options(root.path());
        change(&mut options);
        let (handle, task) = start(options, always(&etcd), Arc::new(failing.clone()));
        handle.set_leadership(Leadership::Leader).await;
        Self {
            cluster,
            etcd,
            failing,
            handle,
            task,
            root,
        }
    }

    async fn listing(&self) -> Listing {
        self.handle.latest().await.unwrap().0
    }

    /// Waits for the first full snapshot.
    async fn based(&self) {
        let mut state = self.handle.state();
        let based = state.wait_for(|it| it.base.is_some());
        tokio::time::timeout(TIMEOUT, based).await.unwrap().unwrap();
    }

    async fn stop(self) -> (Cluster, TempDir, Listing) {
        self.handle.stop(TIMEOUT).await;
        tokio::time::timeout(TIMEOUT, self.task)
            .await
            .unwrap()
            .unwrap();
        let listed = self.failing.list("etcd-main/").await.unwrap();
        let listed = listed.iter().map(|it| (it.key.as_str(), it.bytes));
        let listing = Listing::read(&Prefix::parse("etcd-main").unwrap(), listed);
        (self.cluster, self.root, listing)
    }
}

/// Replays the deltas of a chain and returns the last value of each key.
fn replay(root: &TempDir, listing: &Listing) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
    let chain = listing.newest().unwrap();
    let mut keys = BTreeMap::new();
    let base = content(root, &chain.base.key);
    let summary = snapshot_file::verify(base.as_slice()).unwrap();
    assert!(summary.revision >= chain.base.key.name.last().get());
    let mut preceding = None;
    for delta in &chain.deltas {
        let mut last_revision = LastRevision::default();
        let bytes = content(root, &delta.object.key);
        let mut decoder = Decoder::new(Decoder::LIMIT);
        decoder.feed(&bytes);
        while let Some(event) = decoder.next_event().unwrap() {
            let value = match event.change {
                Change::Put { value, .. } => Some(value.to_vec()),
                Change::Delete => None,
            };
            keys.insert(event.key.to_vec(), value);
            last_revision.push(&event);
        }
        let Kind::Delta { start } = delta.object.key.name.kind() else {
            panic!("a delta");
        };
        let last = delta.object.key.name.last();
        let summary = decoder.finish().unwrap();
        summary.check(start, last).unwrap();

        // Revision 1 has no events.
        assert_eq!(summary.continues.is_some(), start.get() > 2, "{start}");
        assert!(
            preceding.is_none() || preceding == summary.continues,
            "{start}"
        );
        preceding = last_revision.fingerprint();
    }
    keys
}

fn content(root: &TempDir, key: &Key) -> Vec<u8> {
    let packed = std::fs::read(root.path().join("store").join(key.to_string())).unwrap();
    let limit = Limit {
        bytes: 1 << 30,
        ratio: 2000,
    };
    let mut bytes = Vec::new();
    let mut unpacked = unpack(Codec::Gzip, packed.as_slice(), limit);
    unpacked.read_to_end(&mut bytes).unwrap();
    bytes
}

fn taken(answer: Answer) -> Key {
    match answer {
        Answer::Taken(object) => object.key,
        other @ (Answer::Nothing | Answer::Refused(_)) => panic!("{other:?}"),
    }
}

async fn put(etcd: &Client, key: &str, value: &str) -> i64 {
    etcd.put(key.as_bytes(), value.as_bytes(), None, D)
        .await
        .unwrap()
}

async fn everything_acknowledged_is_in_the_chain(release: Release) {
    let fixture = Fixture::new(release, |_| {}).await;
    put(&fixture.etcd, "before", "1").await;
    fixture.based().await;
    let lease = fixture.etcd.lease_grant(60, D).await.unwrap();
    for i in 0..50 {
        let key = format!("k{}", i % 20);
        fixture
            .etcd
            .put(key.as_bytes(), b"v", Some(lease), D)
            .await
            .unwrap();
    }
    let first = taken(fixture.handle.delta(TIMEOUT).await);
    assert_eq!(fixture.handle.delta(TIMEOUT).await, Answer::Nothing);
    fixture.etcd.delete(Keys::Prefix(b"k1"), D).await.unwrap();
    let pairs = [
        (b"t1".to_vec(), b"x".to_vec()),
        (b"t2".to_vec(), b"y".to_vec()),
    ];
    let last = fixture.etcd.txn_put(&pairs, D).await.unwrap();
    let second = taken(fixture.handle.delta(TIMEOUT).await);
    assert_eq!(second.name.last().get(), last);
    assert_eq!(
        second.name.kind(),
        Kind::Delta {
            start: first.name.last().next()
        }
    );

    // Take a full snapshot under write load. The chain continues from that snapshot.
    let (full, ()) = tokio::join!(fixture.handle.full(false, TIMEOUT), async {
        for i in 0..40 {
            put(&fixture.etcd, "during", &i.to_string()).await;
        }
    });
    let full = taken(full);
    let last = put(&fixture.etcd, "after", "2").await;
    let (_cluster, root, listing) = fixture.stop().await;
    let chain = listing.newest().unwrap();
    assert_eq!((chain.base.key, chain.to.get()), (full, last));
    let keys = replay(&root, &listing);
    assert_eq!(keys[b"after".as_slice()].as_deref(), Some(&b"2"[..]));
    // The chain from the older base also reaches the last revision.
    let oldest = listing.bases().last().unwrap();
    let chain = listing.chain(oldest, oldest.key.name.last()).unwrap();
    assert_eq!(chain.to.get(), last);
}

#[tokio::test(flavor = "multi_thread")]
async fn chain_contains_all_acknowledged_writes_on_3_4() {
    everything_acknowledged_is_in_the_chain(Release::V3_4_34).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chain_contains_all_acknowledged_writes_on_3_5() {
    everything_acknowledged_is_in_the_chain(Release::V3_5_27).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_writes_are_uploaded_at_shutdown() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    let mut last = 0;
    for i in 0..200 {
        last = put(&fixture.etcd, &format!("k{i}"), "x").await;
    }
    let (_cluster, root, listing) = fixture.stop().await;
    assert_eq!(listing.newest().unwrap().to.get(), last);
    assert_eq!(replay(&root, &listing).len(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_store_is_retried_with_backoff_and_without_data_loss() {
    let fixture = Fixture::new(Release::V3_5_27, |options| {
        options.config.delta_limit = 4000;
    })
    .await;
    fixture.based().await;
    fixture.failing.writes.store(-1, Ordering::SeqCst);
    let before = fixture.failing.attempts.load(Ordering::SeqCst);
    let began = std::time::Instant::now();
    let mut last = 0;
    for i in 0..300 {
        last = put(&fixture.etcd, &format!("k{i}"), &"x".repeat(100)).await;
    }
    match fixture.handle.delta(TIMEOUT).await {
        Answer::Refused(Denial::Failed(why)) => assert!(why.contains("503"), "{why}"),
        other @ (Answer::Taken(_) | Answer::Nothing | Answer::Refused(_)) => panic!("{other:?}"),
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let tries = fixture.failing.attempts.load(Ordering::SeqCst) - before;
    // The backoff grows to at least 500 ms, but the first delays are shorter.
    let most = 6 + 2 * began.elapsed().as_secs();
    assert!((2..=most.try_into().unwrap()).contains(&tries), "{tries}");
    let state = fixture.handle.state().borrow().clone();
    assert!(
        matches!(&state.health, Health::Failing { message: why } if why.contains("503")),
        "{state:?}"
    );
    fixture.failing.writes.store(0, Ordering::SeqCst);
    let (_cluster, root, listing) = fixture.stop().await;
    assert_eq!(listing.newest().unwrap().to.get(), last);
    assert_eq!(replay(&root, &listing).len(), 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_full_snapshot_leaves_nothing_and_is_retried() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    put(&fixture.etcd, "a", "1").await;
    // Fail all uploads, including the delta snapshot that the full snapshot triggers.
    fixture.failing.writes.store(-1, Ordering::SeqCst);
    match fixture.handle.full(false, TIMEOUT).await {
        Answer::Refused(Denial::Failed(why)) => assert!(why.contains("503"), "{why}"),
        other @ (Answer::Taken(_) | Answer::Nothing | Answer::Refused(_)) => panic!("{other:?}"),
    }
    assert_eq!(fixture.listing().await.bases().count(), 1);
    fixture.failing.writes.store(0, Ordering::SeqCst);
    let full = taken(fixture.handle.full(false, TIMEOUT).await);
    assert_eq!(full.name.last().get(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_final_snapshot_is_not_repeated_at_the_same_revision() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    put(&fixture.etcd, "a", "1").await;
    let first = taken(fixture.handle.full(true, TIMEOUT).await);
    assert!(first.name.is_final());
    assert_eq!(taken(fixture.handle.full(true, TIMEOUT).await), first);
    // The watch continues after a skipped snapshot.
    put(&fixture.etcd, "a", "2").await;
    let delta = taken(fixture.handle.delta(TIMEOUT).await);
    assert_eq!(delta.name.last().get(), 3);
    put(&fixture.etcd, "a", "3").await;
    let second = taken(fixture.handle.full(true, TIMEOUT).await);
    assert_eq!(second.name.last().get(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_watch_triggers_a_full_snapshot() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    put(&fixture.etcd, "a", "1").await;
    let (cluster, root, _) = fixture.stop().await;
    let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
    for i in 0..10 {
        put(&etcd, "b", &i.to_string()).await;
    }
    let last = put(&etcd, "c", "1").await;
    etcd.compact(last, true, D).await.unwrap();
    let fixture = Fixture::on(cluster, root, |_| {}).await;
    let mut state = fixture.handle.state();
    let again = state.wait_for(|it| it.covered.is_some_and(|it| it.get() >= last));
    tokio::time::timeout(TIMEOUT, again).await.unwrap().unwrap();
    assert_eq!(fixture.listing().await.bases().count(), 2);
    let last = put(&fixture.etcd, "d", "1").await;
    let (_cluster, _root, listing) = fixture.stop().await;
    let chain = listing.newest().unwrap();
    assert_eq!((chain.to.get(), chain.deltas.len()), (last, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_resumes_without_a_gap_after_an_etcd_restart() {
    let mut fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    put(&fixture.etcd, "a", "1").await;
    taken(fixture.handle.delta(TIMEOUT).await);
    put(&fixture.etcd, "a", "2").await;
    fixture.cluster.nodes[0].kill();
    match fixture.handle.delta(Duration::from_secs(2)).await {
        Answer::Refused(Denial::TimedOut { .. } | Denial::Failed(_)) => {}
        other @ (Answer::Taken(_) | Answer::Nothing | Answer::Refused(_)) => panic!("{other:?}"),
    }
    fixture.cluster.restart(0, Release::V3_5_27);
    let last = put(&fixture.etcd, "a", "3").await;
    // The canceled request may already have stored the delta.
    let answer = fixture.handle.delta(TIMEOUT).await;
    assert!(!matches!(answer, Answer::Refused(_)), "{answer:?}");
    let stored = fixture.listing().await;
    let (_, deltas) = stored.tail();
    assert_eq!(deltas.last().unwrap().key.name.last().get(), last);
    let (_cluster, root, listing) = fixture.stop().await;
    assert_eq!(listing.bases().count(), 1);
    assert_eq!(
        replay(&root, &listing)[b"a".as_slice()].as_deref(),
        Some(&b"3"[..])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_takes_no_snapshots() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    fixture.handle.set_leadership(Leadership::Follower).await;
    let answer = fixture.handle.full(false, TIMEOUT).await;
    assert_eq!(answer, Answer::Refused(Denial::NotLeader));
    let (_cluster, _root, listing) = fixture.stop().await;
    assert_eq!(listing.snapshots().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_with_users_is_backed_up_with_name_and_password() {
    let cluster = Cluster::start(&[Release::V3_5_27]);
    let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
    put(&etcd, "a", "1").await;
    etcd.auth_enable("secret", D).await.unwrap();
    let login = Login::new("root".to_owned(), "secret".to_owned());
    let etcd = etcd.with_login(Some(&login));
    let fixture = Fixture::through(cluster, etcd, tempfile::tempdir().unwrap(), |_| {}).await;
    fixture.based().await;
    // This client shares its authentication state with the driver's client.
    put(&fixture.etcd, "a", "2").await;
    let delta = taken(fixture.handle.delta(TIMEOUT).await);
    assert_eq!(delta.name.last().get(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn spool_is_split_at_a_full_snapshot() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    put(&fixture.etcd, "a", "1").await;
    let last = put(&fixture.etcd, "a", "2").await;
    // No further writes or delta requests follow.
    let full = taken(fixture.handle.full(false, TIMEOUT).await);
    let mut state = fixture.handle.state();
    let cut = state.wait_for(|it| it.newest_delta.is_some());
    tokio::time::timeout(TIMEOUT, cut).await.unwrap().unwrap();
    let listing = fixture.listing().await;
    let delta = listing.snapshots().iter().map(|it| &it.key.name);
    let mut delta = delta.filter(|it| it.kind() != Kind::Full);
    let delta = delta.next().unwrap();
    assert_eq!((delta.last().get(), full.name.last().get()), (last, last));
    assert!(delta.created() < full.name.created());
}

#[tokio::test(flavor = "multi_thread")]
async fn chain_is_extended_only_by_the_same_history() {
    let fixture = Fixture::new(Release::V3_5_27, |_| {}).await;
    fixture.based().await;
    for i in 0..5 {
        put(&fixture.etcd, "a", &i.to_string()).await;
    }
    let (cluster, root, _) = fixture.stop().await;
    let fixture = Fixture::on(cluster, root, |_| {}).await;
    fixture.based().await;
    put(&fixture.etcd, "a", "more").await;
    let (_, root, before) = fixture.stop().await;
    assert_eq!(before.bases().count(), 1);

    // A different history that reaches a higher revision.
    let cluster = Cluster::start(&[Release::V3_5_27]);
    let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
    for i in 0..10 {
        put(&etcd, "b", &i.to_string()).await;
    }
    let fixture = Fixture::on(cluster, root, |_| {}).await;
    let last = put(&fixture.etcd, "b", "last").await;
    let mut state = fixture.handle.state();
    let all = state.wait_for(|it| it.covered.is_some_and(|it| it.get() >= last - 1));
    tokio::time::timeout(TIMEOUT, all).await.unwrap().unwrap();
    let (_cluster, _root, listing) = fixture.stop().await;
    let chain = listing.newest().unwrap();
    assert_eq!(chain.to.get(), last);
    assert!(chain.base.key.name.last().get() >= last - 1, "{chain:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn value_that_no_delta_can_hold_goes_into_a_full_snapshot() {
    let flags = ["--max-request-bytes=33554432".to_owned()];
    let cluster = Cluster::start_with(&[Release::V3_5_27], "http", &flags);
    let fixture = Fixture::on(cluster, tempfile::tempdir().unwrap(), |_| {}).await;
    fixture.based().await;

    let pairs = [
        (b"small".to_vec(), Vec::new()),
        (b"large".to_vec(), vec![0; 25 << 20]),
    ];
    fixture.etcd.txn_put(&pairs, TIMEOUT).await.unwrap();
    let large = fixture.etcd.revision(D).await.unwrap();
    let mut state = fixture.handle.state();
    let stored = state.wait_for(|it| it.covered >= Revision::new(large));
    drop(tokio::time::timeout(TIMEOUT, stored).await.unwrap());
    put(&fixture.etcd, "after", "1").await;

    let (_cluster, root, listing) = fixture.stop().await;
    assert_eq!(listing.newest().unwrap().from.get(), large);
    assert_eq!(
        Vec::from_iter(replay(&root, &listing).into_keys()),
        [b"after"]
    );
}

mod timing {
    use super::*;

    /// If the watch needs over 30 s to deliver the deletion, the snapshotter falls back to a full snapshot.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: must run alone"]
    async fn mass_deletion_is_stored_as_a_delta() {
        // The deletion exceeds the usual message size.
        let it = Fixture::new(Release::V3_4_34, |_| {}).await;
        it.based().await;
        for batch in 0..800_u32 {
            let keys =
                (0..125).map(|key| (format!("/jobs/{batch}/{key:0170}").into_bytes(), Vec::new()));
            it.etcd
                .txn_put(&keys.collect::<Vec<_>>(), TIMEOUT)
                .await
                .unwrap();
        }
        // A busy etcd reports a timeout after 7 s, and still applies the deletion.
        let deleted = async {
            while let Err(error) = it.etcd.delete(Keys::Prefix(b"/jobs/"), TIMEOUT).await {
                assert!(
                    matches!(error.kind, druid_etcd::Kind::RequestTimedOut(_)),
                    "{error}"
                );
            }
        };
        tokio::time::timeout(Duration::from_mins(2), deleted)
            .await
            .unwrap();
        let last = put(&it.etcd, "after", "1").await;
        it.handle.delta(Duration::from_mins(1)).await;
        let (_, _root, listing) = it.stop().await;
        assert_eq!(
            (listing.bases().count(), listing.newest().unwrap().to.get()),
            (1, last)
        );
    }
}
