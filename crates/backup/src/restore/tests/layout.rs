//! The pages of a restored database: where the snapshotter finds the origin, and which trees etcd can change.

use druid_backup_core::origin::Origin;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::data_dir::Identity;
use test_support::etcd::Release;

use super::super::data_dir::{RestoreOptions, restore};
use super::etcd::D;
use super::forks::identity;
use super::member::Member;
use super::*;

/// Each row fills a page.
fn dense_history(last: i64) -> History {
    let value = "v".repeat(3900);
    History(
        (2..=last)
            .map(|key| put(&key.to_string(), &value))
            .collect(),
    )
}

fn restore_latest(fixture: &Fixture, identity: &Identity, dir: &DataDir) -> Replayed {
    let restored = fixture.source(&fixture.listing(), Target::Latest, |source| {
        restore(
            &source,
            identity,
            RestoreOptions::default(),
            dir,
            Timestamp::UNIX_EPOCH,
            &Unobserved,
        )
    });
    restored.unwrap().replayed
}

/// Finds the origin as released sidecars do, in the first pages of a database.
fn origin_for_released_sidecars(database: &[u8]) -> Option<Origin> {
    let mut pages = (0..10_u64).zip(database.chunks(4096));
    pages.find_map(|(number, page)| {
        let headers = page.strip_prefix(&number.to_le_bytes())?;
        let value = headers[24..].strip_prefix(b"restoredFrom")?;
        serde_json::from_slice(&value[..2048]).ok()
    })
}

/// Released sidecars search only the start of a database, however large that is.
#[test]
fn origin_precedes_the_history_even_if_no_row_changes() {
    let fixture = Fixture::new();
    fixture.full(&dense_history(100), 100, 100);
    let dir = fixture.data_dir();

    let replayed = restore_latest(&fixture, &identity(), &dir);

    let database = fs::read(dir.database()).unwrap();
    let found = origin_for_released_sidecars(&database);
    assert_eq!(found, Some(replayed.origin.unwrap()));
}

#[test]
fn origin_is_read_from_the_stream_and_from_the_file_after_a_defragmentation() {
    let fixture = Fixture::new();
    fixture.full(&dense_history(2500), 2500, 100);
    let mut restored = None;
    let member = Member::start(&fixture, Release::V3_5_27, |identity, dir| {
        let origin = restore_latest(&fixture, identity, dir).origin.unwrap();
        restored = Some((origin, dir.clone()));
    });
    let (origin, dir) = restored.unwrap();

    fixture.runtime.block_on(async {
        member.etcd.defragment(D).await.unwrap();
        let snapshot = member.etcd.full_snapshot(Some(&dir), D).await.unwrap();
        assert!(snapshot.is_from_file(), "the file must be usable");
        drop(snapshot);

        for dir in [Some(&dir), None] {
            assert_eq!(member.etcd.origin(dir, D).await.unwrap(), Some(origin));
        }
    });
}

/// A branch page has room for 123 leaves, so the small rows at the end are on the first leaf that does not fit.
#[test]
fn etcd_compacts_the_leaf_after_a_full_branch() {
    let mut history = dense_history(124);
    history
        .0
        .extend([put("last", &"v".repeat(300)), put("last", "v")]);
    let fixture = Fixture::new();
    fixture.full(&history, history.last(), 100);

    let member = Member::start(&fixture, Release::V3_5_27, |identity, dir| {
        restore_latest(&fixture, identity, dir);
    });
    fixture.runtime.block_on(async {
        member.etcd.compact(history.last(), true, D).await.unwrap();
        assert_eq!(member.state().await.1.len(), 124);
    });
}
