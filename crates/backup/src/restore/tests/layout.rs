//! The pages of a restored database: where the snapshotter finds the origin, and which trees etcd can change.

use druid_backup_core::origin::{Origin, PAGE_BYTES};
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

/// The snapshotter searches only the start of a database, however large that is.
#[test]
fn origin_precedes_the_history_even_if_no_row_changes() {
    let fixture = Fixture::new();
    fixture.full(&dense_history(100), 100, 100);
    let dir = fixture.data_dir();

    let replayed = restore_latest(&fixture, &identity(), &dir);

    let database = fs::read(dir.database()).unwrap();
    let found = (0..10)
        .zip(database.chunks(PAGE_BYTES))
        .find_map(|(number, page)| Origin::in_page(number, page));
    assert_eq!(found, Some(replayed.origin.unwrap()));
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
