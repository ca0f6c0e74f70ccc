//! Timelines and auth changes, with the snapshotter on real etcd.

use druid_backup_core::timeline::{Conflict, Reason, TimelineId, TimelineStatus};
use druid_store::location::Location;

use super::*;
use crate::snapshots::full_once;

/// Waits until the snapshotter's timeline satisfies a condition.
async fn standing(
    handle: &SnapshotterHandle,
    wanted: impl Fn(&TimelineStatus) -> bool,
) -> TimelineStatus {
    let mut standing = handle.standing();
    let found = standing.wait_for(|it| it.as_ref().is_some_and(&wanted));
    let found = tokio::time::timeout(TIMEOUT, found).await.unwrap().unwrap();
    found.clone().unwrap()
}

async fn write(etcd: &Client, handle: &SnapshotterHandle, key: &str, count: usize) {
    for _ in 0..count {
        put(etcd, key, "1").await;
    }
    let answer = handle.delta(TIMEOUT).await;
    assert!(!matches!(answer, Answer::Refused(_)), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_behind_its_store_is_backed_up_and_returns_to_v2() {
    let old = Fixture::new(Release::V3_5_27, |_| {}).await;
    old.based().await;
    write(&old.etcd, &old.handle, "both", 3).await;
    write(&old.etcd, &old.handle, "abandoned", 6).await;
    let (_, root, before) = old.stop().await;
    let cluster = Cluster::start(&[Release::V3_5_27]);
    let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
    for key in ["both", "both", "both", "new"] {
        put(&etcd, key, "1").await;
    }
    let collects = |it: &mut SnapshotterOptions| {
        it.config.collection_period = Some(SignedDuration::from_millis(200));
    };
    let new = Fixture::on(cluster, root, collects).await;
    let forked = standing(&new.handle, |it| it.conflict.is_some()).await;
    assert_eq!(
        (forked.reason, forked.fork_revision.unwrap().get()),
        (Reason::Diverged, 4)
    );
    assert!(
        matches!(forked.conflict, Some(Conflict::BehindStore { .. })),
        "{forked:?}"
    );
    write(&etcd, &new.handle, "later", 1).await;
    assert!(replay(&new.root, &new.listing().await).contains_key(b"later".as_slice()));
    assert!(matches!(
        new.handle.state().borrow().health,
        Health::Diverged(_)
    ));

    write(&etcd, &new.handle, "ahead", 10).await;
    standing(&new.handle, |it| it.reason == Reason::Resumed).await;
    write(&etcd, &new.handle, "last", 1).await;
    tokio::time::sleep(Duration::from_millis(600)).await;
    let (_, _root, after) = new.stop().await;
    assert_eq!(after.timelines().highest_shared(), Some(after.timeline()));
    assert_eq!(after.newest().unwrap().to.get(), 17);
    assert_eq!(
        after.on(TimelineId::INITIAL).snapshots(),
        before.snapshots()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn two_writers_of_one_timeline_separate_and_report_each_other() {
    let first = Fixture::new(Release::V3_5_27, |_| {}).await;
    first.based().await;
    let cluster = Cluster::start(&[Release::V3_4_34]);
    let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
    let (second, _task) = start(
        options(first.root.path()),
        always(&etcd),
        Arc::new(first.failing.clone()),
    );
    second.set_leadership(Leadership::Leader).await;
    assert_eq!(
        standing(&second, |_| true).await.timeline,
        TimelineId::INITIAL
    );
    write(&first.etcd, &first.handle, "first", 2).await;
    write(&etcd, &second, "second", 5).await;
    for (etcd, handle, key) in [
        (&etcd, &second, "second"),
        (&first.etcd, &first.handle, "first"),
    ] {
        assert!(matches!(
            handle.full(false, TIMEOUT).await,
            Answer::Taken(_)
        ));
        standing(handle, |it| {
            matches!(it.conflict, Some(Conflict::TwoWriters { .. }))
        })
        .await;
        write(etcd, handle, key, 1).await;
        let listing = handle.latest().await.unwrap().0;
        assert_eq!(
            replay(&first.root, &listing)
                .into_keys()
                .collect::<Vec<_>>(),
            [key.as_bytes()]
        );
        assert!(listing.timelines().default_for(None).is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn large_store_is_spot_checked_and_a_deleted_base_is_replaced() {
    const PAGES: usize = 20;
    let root = tempfile::tempdir().unwrap();
    let others = root.path().join("store/etcd-main/others");
    std::fs::create_dir_all(&others).unwrap();
    for name in 0..PAGES * 1000 {
        std::fs::write(others.join(name.to_string()), "").unwrap();
    }
    let it = Fixture::on(Cluster::start(&[Release::V3_5_27]), root, |it| {
        it.config.delta_period = Some(SignedDuration::from_secs(1));
        it.config.collection_period = Some(SignedDuration::from_secs(3));
    })
    .await;
    it.based().await;
    let base = it.listing().await.newest().unwrap().base.key;
    // A new leader first lists the store a few times. Two spot checks in a row must follow.
    let mut small = 0;
    let spot_checks = async {
        while small < 4 {
            put(&it.etcd, "key", "1").await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            let pages = it.failing.pages.swap(0, Ordering::SeqCst);
            small = if pages < PAGES { small + pages } else { 0 };
        }
    };
    tokio::time::timeout(4 * TIMEOUT, spot_checks)
        .await
        .unwrap();
    let mut state = it.handle.state();
    let before = state.borrow().base.clone();
    it.failing.delete(&base.to_string()).await.unwrap();
    let replaced = state.wait_for(|it| it.base.is_some() && it.base != before);
    tokio::time::timeout(TIMEOUT, replaced)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn an_archived_base_is_reported_and_replaced_at_most_twice() {
    let it = Fixture::new(Release::V3_5_27, |it| {
        it.config.delta_period = Some(SignedDuration::from_secs(1));
    })
    .await;
    it.based().await;
    it.failing.archives.store(true, Ordering::SeqCst);
    let replaced = async {
        while it.listing().await.bases().count() < 3 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, replaced).await.unwrap();
    // The next audit must not replace the base again.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut state = it.handle.state();
    let health = state.borrow().health.to_string();
    assert!(
        health.starts_with("failing") && health.contains("archived"),
        "{health}"
    );
    assert_eq!(it.listing().await.bases().count(), 3);
    it.failing.archives.store(false, Ordering::SeqCst);
    tokio::time::timeout(TIMEOUT, state.wait_for(|it| it.health.is_healthy()))
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_snapshot_restores_the_record_in_an_emptied_store() {
    let it = Fixture::new(Release::V3_5_27, |_| {}).await;
    it.based().await;
    let record = it.listing().await.timeline().record.clone().unwrap();
    std::fs::remove_dir_all(it.root.path().join("store/etcd-main")).unwrap();
    put(&it.etcd, "key", "1").await;
    taken(it.handle.full(false, TIMEOUT).await);
    assert_eq!(it.listing().await.timeline().record, Some(record));
}

#[tokio::test(flavor = "multi_thread")]
async fn single_full_snapshot_does_not_supersede_a_delta_that_arrives_during_its_survey() {
    let first = Fixture::new(Release::V3_5_27, |_| {}).await;
    first.based().await;
    write(&first.etcd, &first.handle, "first", 2).await;
    let (_, root, before) = first.stop().await;

    let second = Cluster::start(&[Release::V3_5_27]);
    let etcd = Client::new(second.nodes[0].client_url.parse().unwrap(), None).unwrap();
    for _ in 0..5 {
        put(&etcd, "second", "1").await;
    }
    let options = options(root.path());
    let mut store = Failing::new(Arc::new(Local::new(root.path().join("store"))));
    store.listed_late = Some("Incr-");
    let location = Location {
        store: Arc::new(store),
        prefix: options.prefix.clone(),
        address: "store".to_owned(),
    };

    let (_, standing) = full_once(&options, &etcd, &location, false).await.unwrap();

    assert_eq!(standing.reason, Reason::SecondWriter);
    let after = location.listing().await.unwrap().on(TimelineId::INITIAL);
    assert_eq!(after.snapshots(), before.snapshots());
}
