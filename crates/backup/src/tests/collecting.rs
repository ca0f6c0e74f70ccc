//! Garbage collection on a directory.

use std::num::NonZeroUsize;

use druid_store::StoreError;
use druid_store::location::Location;
use jiff::Timestamp;

use super::*;
use crate::collect::{CollectedKind, CollectionSummary, Collector};

const FULL: &[u8] =
    include_bytes!("../../../../druid/tests/data/store/v2/Full-00000000-00000101-1795355041.gz");
const DAY: i64 = 86_400;

fn now() -> Timestamp {
    "2026-03-01T12:00:00Z".parse().unwrap()
}

/// Creates eight full snapshots a day apart, each with a delta snapshot.
fn store() -> (TempDir, Failing) {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("p/v2");
    std::fs::create_dir_all(&directory).unwrap();
    for day in 1..=8 {
        let time = now().as_second() - (8 - day) * DAY;
        let (last, next) = (day * 10, day * 10 + 1);
        let full = format!("Full-00000000-{last:08}-{time}.gz");
        std::fs::write(directory.join(full), FULL).unwrap();
        let delta = format!("Incr-{next:08}-{:08}-{}.gz", next + 1, time + 60);
        std::fs::write(directory.join(delta), b"x").unwrap();
    }
    let failing = Failing::new(Arc::new(Local::new(root.path().to_owned())));
    (root, failing)
}

async fn round(store: &Failing) -> CollectionSummary {
    try_round(store).await.unwrap()
}

async fn try_round(store: &Failing) -> Result<CollectionSummary, StoreError> {
    collector().run(&location(store), now()).await
}

fn collector() -> Collector {
    let policy = Policy {
        fulls: FullSnapshotPolicy::LimitBased(NonZeroUsize::new(2).unwrap()),
        deltas: SignedDuration::ZERO,
        window: SignedDuration::ZERO,
    };
    Collector::new(policy, Parts::Copied, std::env::temp_dir())
}

fn location(store: &Failing) -> Location {
    Location {
        store: Arc::new(store.clone()),
        prefix: Prefix::parse("p").unwrap(),
        address: String::new(),
    }
}

async fn left(store: &Failing) -> usize {
    store.list("p/").await.unwrap().len()
}

#[tokio::test]
async fn expired_snapshots_are_deleted_and_counted() {
    let (_root, store) = store();
    let deleted = round(&store).await;
    let counted = [(CollectedKind::Full, 6), (CollectedKind::Delta, 7)];
    assert_eq!(deleted.deleted, BTreeMap::from(counted));
    assert_eq!((deleted.error, left(&store).await), (None, 3));
    assert_eq!(round(&store).await, CollectionSummary::default());
}

#[tokio::test]
async fn collection_stops_after_five_errors_and_resumes_in_the_next_round() {
    let (_root, store) = store();
    store.deletions.store(-1, Ordering::SeqCst);
    let failed = round(&store).await;
    assert_eq!(failed.failed, BTreeMap::from([(CollectedKind::Delta, 5)]));
    assert!(failed.error.is_some() && failed.deleted.is_empty());
    assert_eq!(store.deletions.load(Ordering::SeqCst), -6);
    store.deletions.store(4, Ordering::SeqCst);
    let some = round(&store).await;
    assert_eq!(some.failed, BTreeMap::from([(CollectedKind::Delta, 4)]));
    assert_eq!(some.deleted.values().sum::<u64>(), 9);
    round(&store).await;
    assert_eq!(left(&store).await, 3);
}

#[tokio::test]
async fn immutable_objects_are_skipped() {
    let (_root, mut store) = store();
    store.immutable = Some(("Full-", now() + SignedDuration::from_secs(1)));
    let skipped = round(&store).await;
    assert_eq!((skipped.immutable, skipped.error.clone()), (6, None));
    assert_eq!(skipped.deleted, BTreeMap::from([(CollectedKind::Delta, 7)]));
    store.immutable = Some(("Full-", now()));
    assert_eq!(round(&store).await.immutable, 0);
    assert_eq!(left(&store).await, 3);
}

#[tokio::test]
async fn excluded_snapshots_do_not_displace_the_chain_that_a_restore_needs() {
    let (_root, mut store) = store();
    store.excluded = Some(vec!["Full-"]);
    assert_eq!(round(&store).await, CollectionSummary::default());

    store.excluded = Some(vec!["-00000010-", "-00000070-", "-00000080-"]);
    round(&store).await;
    assert_eq!(last_revisions(&store).await, [50, 60, 62, 70, 72, 80, 82]);
}

async fn last_revisions(store: &Failing) -> Vec<u32> {
    let listed = store.list("p/v2/").await.unwrap();
    let revisions = listed.iter().map(|it| it.key.split('-').nth(2).unwrap());
    let mut revisions: Vec<u32> = revisions.map(|it| it.parse().unwrap()).collect();
    revisions.sort_unstable();
    revisions
}

#[tokio::test]
async fn the_only_chain_that_is_not_excluded_is_kept_if_no_tag_is_readable() {
    let (_root, mut store) = store();
    store.excluded = Some(vec!["-00000070-", "-00000080-"]);
    store.unreadable_tags = vec!["v2/"];

    for days_without_backups in [0, 100] {
        let later = now() + SignedDuration::from_secs(days_without_backups * DAY);
        collector().run(&location(&store), later).await.unwrap();

        assert_eq!(left(&store).await, 16);
    }
}

#[tokio::test]
async fn collection_continues_35_days_behind_if_no_tag_is_readable() {
    let (root, mut store) = store();
    store.unreadable_tags = vec!["v2/"];
    let later = now() + SignedDuration::from_secs(34 * DAY);
    let newest = format!("p/v2/Full-00000000-00000090-{}.gz", later.as_second());
    std::fs::write(root.path().join(newest), FULL).unwrap();

    collector().run(&location(&store), later).await.unwrap();

    assert_eq!(
        last_revisions(&store).await,
        [50, 60, 62, 70, 72, 80, 82, 90]
    );
}

#[tokio::test]
async fn snapshots_with_unreadable_tags_do_not_displace_a_chain_that_is_known_to_be_usable() {
    let (_root, mut store) = store();
    store.unreadable_tags = vec!["-00000010-", "-00000070-", "-00000080-"];

    round(&store).await;

    assert_eq!(last_revisions(&store).await, [50, 60, 62, 70, 72, 80, 82]);
}

#[tokio::test]
async fn a_snapshot_stays_excluded_when_its_tags_become_unreadable() {
    let (_root, mut store) = store();
    let mut collector = collector();
    store.excluded = Some(vec!["-00000070-", "-00000080-"]);
    collector.run(&location(&store), now()).await.unwrap();

    store.unreadable_tags = vec!["v2/"];
    collector.run(&location(&store), now()).await.unwrap();

    assert_eq!(last_revisions(&store).await, [50, 60, 62, 70, 72, 80, 82]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_collection_ends_with_an_error() {
    let (_root, mut store) = store();
    store.hangs = true;

    let ended = tokio::time::timeout(Duration::from_hours(1), try_round(&store)).await;

    assert!(ended.unwrap().unwrap_err().kind.is_transient());
}

#[tokio::test]
async fn snapshot_of_a_failed_restore_is_kept_until_the_newest_chain_is_intact() {
    const BUMPED: u32 = 1_000_000_072;
    let (root, store) = store();
    let restored_at = now() - SignedDuration::from_hours(2);
    let record = serde_json::json!({
        "reason": "Restore", "parent": "1", "forkRevision": 72, "created": restored_at,
    });
    let records = root.path().join("p/timelines");
    std::fs::create_dir(&records).unwrap();
    std::fs::write(
        records.join(format!("2-9f3c01ab.from-{BUMPED}.json")),
        record.to_string(),
    )
    .unwrap();
    let snapshot = format!("p/v2/Full-00000000-{BUMPED}-{}.gz", restored_at.as_second());
    std::fs::write(root.path().join(snapshot), FULL).unwrap();

    // The newest delta is corrupt.
    round(&store).await;
    assert_eq!(last_revisions(&store).await, [70, 80, 82, BUMPED]);

    let delta = format!("p/v2/Incr-00000081-00000082-{}.gz", now().as_second() + 60);
    store.delete(&delta).await.unwrap();
    round(&store).await;
    assert_eq!(last_revisions(&store).await, [70, 80]);
}

#[tokio::test]
async fn nothing_is_deleted_while_the_marks_are_unavailable() {
    let (_root, mut store) = store();
    store.excluded = None;
    try_round(&store).await.unwrap_err();
    assert_eq!(left(&store).await, 16);
}

#[tokio::test]
async fn marks_are_not_requested_if_nothing_has_expired() {
    let (_root, mut store) = store();
    round(&store).await;
    store.excluded = None;
    assert_eq!(round(&store).await, CollectionSummary::default());
}

#[tokio::test]
async fn chain_is_kept_until_an_intact_full_snapshot_supersedes_it() {
    let (root, store) = store();
    let newest = format!("p/v2/Full-00000000-00000080-{}.gz", now().as_second());
    std::fs::write(root.path().join(&newest), &FULL[..300]).unwrap();
    assert_eq!(
        round(&store).await.corrupt_base.unwrap().0.to_string(),
        newest
    );
    // Two intact full snapshots and the corrupt one remain, with the deltas after the last intact one.
    assert_eq!(left(&store).await, 5);
}
