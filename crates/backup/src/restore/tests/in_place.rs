//! Restores that build the database in the downloaded file, and the trees that etcd must be able to change afterward.

use std::num::NonZeroU64;
use std::os::unix::fs::MetadataExt as _;

use druid_etcd::Keys;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::bolt::{Reader, WriteError};
use druid_etcd_format::data_dir::Identity;
use test_support::etcd::Release;

use super::super::data_dir::{RestoreOptions, restore};
use super::super::progress::BesideEtcd;
use super::etcd::D;
use super::forks::identity;
use super::member::Member;
use super::*;

const LAST: i64 = 61;
const FULL: &str = "Full-00000000-00000061-100";
/// The content of a free page, which only a restore in place keeps.
const FREE_PAGE_MARK: &[u8] = b"this row was deleted";

/// Each row fills a page.
fn dense_history(last: i64) -> History {
    let value = "v".repeat(3900);
    History(
        (2..=last)
            .map(|key| put(&key.to_string(), &value))
            .collect(),
    )
}

/// Returns a snapshot at [`LAST`] with about `free_bytes` in free pages, and optionally a NOSPACE alarm.
fn snapshot(free_bytes: usize, has_alarm: bool) -> Vec<u8> {
    let deleted = Rows::from([(FREE_PAGE_MARK.to_vec(), vec![0; free_bytes])]);
    let mut file = History::snapshot(dense_history(LAST).rows(LAST), &[], deleted);
    file.truncate(file.len() - 32);

    let mut reader = Reader::open::<WriteError>(file.as_slice()).unwrap();
    let mut writer = Writer::extending::<_, WriteError>(&mut reader, bucket::KEY).unwrap();
    if has_alarm {
        writer.bucket(bucket::ALARM).unwrap();
        writer.row(&[0x08, 1, 0x10, 1], b"").unwrap();
    }

    let metas = writer.finish().metas;
    file[..metas.len()].copy_from_slice(&metas);
    file.append(writer.out());
    file.extend(Sha256::digest(&file));
    file
}

fn restore_into(
    fixture: &Fixture,
    target: Target,
    options: RestoreOptions,
    identity: &Identity,
    dir: &DataDir,
) -> Replayed {
    // With this observer, a temporary file is truncated when it is dropped.
    let progress = BesideEtcd(&Unobserved);
    let restored = fixture.source(&fixture.listing(), target, |source| {
        restore(
            &source,
            identity,
            options,
            dir,
            Timestamp::UNIX_EPOCH,
            &progress,
        )
    });
    restored.unwrap().replayed
}

fn restore_latest(fixture: &Fixture, release: Release) -> Member {
    Member::start(fixture, release, |identity, dir| {
        restore_into(
            fixture,
            Target::Latest,
            RestoreOptions::default(),
            identity,
            dir,
        );
    })
}

/// Restores the fixture, checks the result, and returns whether it is the downloaded file.
fn is_restored_in_place(fixture: &Fixture, target: Target, options: RestoreOptions) -> bool {
    let dir = fixture.data_dir();
    let replayed = restore_into(fixture, target, options, &identity(), &dir);

    let file = File::open(dir.database()).unwrap();
    let metadata = file.metadata().unwrap();
    assert_eq!(metadata.mode() & 0o777, 0o600);
    assert_eq!(metadata.len(), replayed.bytes);

    let last = replayed.chain.to.get();
    let mut rows = RestoredDatabase { replayed, file }.rows(bucket::KEY);
    if options.bump.is_some() {
        rows.pop_last();
    }
    assert!(rows == dense_history(last).rows(last));

    let bytes = fs::read(dir.database()).unwrap();
    bytes
        .windows(FREE_PAGE_MARK.len())
        .any(|window| window == FREE_PAGE_MARK)
}

#[test]
fn only_a_dense_snapshot_without_an_alarm_is_restored_in_place() {
    for (free_bytes, has_alarm, expected) in
        [(0, false, true), (100_000, false, false), (0, true, false)]
    {
        let fixture = Fixture::new();
        fixture.put(FULL, &snapshot(free_bytes, has_alarm));

        let can_link = fixture
            .data_dir()
            .begin()
            .unwrap()
            .can_adopt_from(fixture.root.path());
        if !can_link.unwrap() {
            return test_support::skip("the temporary directory does not support O_TMPFILE");
        }

        let found = is_restored_in_place(&fixture, Target::Latest, RestoreOptions::default());
        assert_eq!(
            found, expected,
            "{free_bytes} free bytes, alarm: {has_alarm}"
        );
    }
}

/// etcd's quota counts free pages too, so a snapshot just below the quota must not grow with its size.
#[test]
fn restore_in_place_adds_only_the_small_buckets() {
    let fixture = Fixture::new();
    fixture.full(&dense_history(2000), 2000, 100);

    let replayed = restore_into(
        &fixture,
        Target::Latest,
        RestoreOptions::default(),
        &identity(),
        &fixture.data_dir(),
    );

    assert!(
        replayed.bytes <= replayed.base.bytes + 2 * 4096,
        "{replayed:?}"
    );
    assert_eq!(replayed.bytes_added_by_deltas(), 0);
}

#[test]
fn file_from_another_directory_is_never_adopted() {
    let fixture = Fixture::new();
    let other = tempfile::tempdir_in(fixture.root.path()).unwrap();

    let building = fixture.data_dir().begin().unwrap();
    assert!(!building.can_adopt_from(other.path()).unwrap());
}

#[test]
fn restore_that_adds_or_omits_rows_writes_a_new_file() {
    let default = RestoreOptions::default();
    let bumped = RestoreOptions {
        bump: NonZeroU64::new(1000),
        ..default
    };
    let without_users = RestoreOptions {
        omits_users: true,
        ..default
    };

    for (last, options) in [
        (LAST - 1, default),
        (LAST + 1, default),
        (LAST, bumped),
        (LAST, without_users),
    ] {
        let fixture = Fixture::new();
        fixture.put(FULL, &snapshot(0, false));
        fixture.delta(&dense_history(LAST + 1), LAST + 1, LAST + 1, 200);

        assert!(
            !is_restored_in_place(&fixture, at_revision(last), options),
            "{last}, {options:?}"
        );
    }
}

#[test]
fn etcd_serves_and_changes_its_own_dense_snapshot() {
    for release in [Release::V3_4_34, Release::V3_5_27] {
        let fixture = Fixture::new();
        let original = Member::start(&fixture, release, |_, _| {});
        let expected = fixture.runtime.block_on(async {
            for batch in 0..4 {
                let pairs: Vec<_> = (0..100)
                    .map(|key| (vec![b'k', batch, key], vec![key; 3900]))
                    .collect();
                original.etcd.txn_put(&pairs, D).await.unwrap();
            }
            original.back_up(&fixture).await.stop().await;
            original.state().await
        });

        let restored = restore_latest(&fixture, release);
        fixture.runtime.block_on(async {
            assert!(restored.state().await == expected);
            let etcd = &restored.etcd;
            assert_eq!(
                etcd.hash_kv(0, D).await.unwrap(),
                original.etcd.hash_kv(0, D).await.unwrap()
            );

            etcd.delete(Keys::Prefix(b"k\x01"), D).await.unwrap();
            let last = etcd.put(b"new", b"", None, D).await.unwrap();
            etcd.compact(last, true, D).await.unwrap();
            assert_eq!(restored.state().await.1.len(), 301);
        });
    }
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

    let member = restore_latest(&fixture, Release::V3_5_27);
    fixture.runtime.block_on(async {
        member.etcd.compact(history.last(), true, D).await.unwrap();
        assert_eq!(member.state().await.1.len(), 124);
    });
}
