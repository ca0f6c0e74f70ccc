//! The shortcuts of a restore: how often it reads its input, a build before the store changes, and a database in place.

use std::cell::Cell;
use std::io;
use std::os::unix::fs::FileExt as _;

use druid_backup_core::restorable::Refusal;
use druid_backup_core::timeline::{REVISION_BUMP, Reason, TimelineId};
use druid_store::one_file::OneFile;

use super::super::data_dir::RestoreDirError;
use super::super::fork::{self, Built, Fork, ForkError};
use super::super::progress::{Observer, Progress};
use super::forks::{backed_up, identity, to};
use super::*;

#[derive(Default)]
struct Downloads {
    full: Cell<usize>,
    deltas: Cell<usize>,
}

impl Observer for Downloads {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        match progress {
            Progress::Base(_) => self.full.update(|count| count + 1),
            Progress::Delta(..) => self.deltas.update(|count| count + 1),
            Progress::Damaged(..) | Progress::Stage(..) | Progress::Bytes(_) => {}
        }
        Ok(())
    }
}

/// The values are long enough for an outline to omit them.
fn long_values(letter: char, last: i64) -> History {
    let value = letter.to_string().repeat(3000);
    History(
        (2..=last)
            .map(|at| put(&format!("k{}", at % 7), &value))
            .collect(),
    )
}

#[test]
fn restore_and_test_restore_download_each_snapshot_once_and_agree() {
    let (fixture, history) = (Fixture::new(), long_values('a', 30));
    // The first delta overlaps the full snapshot, so their values are compared.
    fixture
        .full(&history, 10, 100)
        .delta(&history, 8, 20, 200)
        .delta(&history, 21, 30, 300);
    let plan = Plan::without_members().compacted(None);
    let downloads = Downloads::default();

    fixture.source(&fixture.listing(), Target::Latest, |source| {
        let file = tempfile::tempfile().unwrap();
        let restored = database::replay(&source, &plan, &file, source.spool, &downloads).unwrap();
        assert_eq!((restored.report.revision, restored.rows), (revision(30), 7));
        assert_eq!(
            database::test(&source, &plan, &downloads).unwrap(),
            restored
        );
    });
    assert_eq!((downloads.full.get(), downloads.deltas.get()), (2, 4));
}

#[test]
fn test_restore_finds_a_history_that_differs_only_in_its_values() {
    let fixture = Fixture::new();
    fixture
        .full(&long_values('a', 10), 10, 100)
        .delta(&long_values('b', 20), 8, 20, 200);

    // The fixture compares each restore with its test restore.
    let refusal = fixture.restore().map(drop).unwrap_err();
    assert!(
        matches!(refusal, RestoreError::Refused(Refusal::TwoHistories { .. })),
        "{refusal}"
    );
}

fn build(fixture: &Fixture, fork: &Fork<'_>) -> Built {
    fixture.source(&fixture.listing(), at_revision(15), |source| {
        fork::build(&source, &identity(), fork, &fixture.data_dir(), &Unobserved).unwrap()
    })
}

fn resume(
    fixture: &Fixture,
    fork: &Fork<'_>,
    built: &Built,
) -> Result<Option<TimelineId>, ForkError> {
    fixture.source(&fixture.listing(), at_revision(15), |source| {
        fork::resume(&source, fork, &built.staged, &built.data, &Unobserved)
    })
}

#[test]
fn build_writes_nothing_to_the_store_and_is_resumed_after_later_writes() {
    let fixture = backed_up();
    let location = fixture.location();
    let fork = to(&location, Reason::PointInTime);

    let before = fixture.listing();
    let built = build(&fixture, &fork);
    assert_eq!(fixture.listing(), before);

    fixture.delta(&History::puts(30), 21, 30, 300);
    assert!(built.data.is_current(&fixture.listing(), revision(40)));
    let timeline = resume(&fixture, &fork, &built).unwrap();

    let listing = fixture.listing();
    assert_eq!(Some(listing.timeline().id), timeline);
    assert_eq!(listing.timeline().fork_revision(), Some(revision(15)));
    assert_eq!(fixture.restore().unwrap().revision(), 20 + REVISION_BUMP);
    assert_eq!(fixture.restore_to(at_revision(30)).unwrap().revision(), 30);
}

#[test]
fn build_is_outdated_by_a_high_revision_another_restore_or_a_deleted_base() {
    let fixture = backed_up();
    let location = fixture.location();
    let fork = to(&location, Reason::PointInTime);
    let data = build(&fixture, &fork).data;
    assert!(!data.is_current(&fixture.listing(), revision(REVISION_BUMP)));

    fixture.fork(at_revision(12), &fork).unwrap();
    assert!(!data.is_current(&fixture.listing(), Revision::FIRST));

    let collected = Fixture::new();
    collected.full(&History::puts(20), 20, 300);
    assert!(!data.is_current(&collected.listing(), Revision::FIRST));
}

#[test]
fn database_that_is_corrupted_after_its_build_is_not_uploaded() {
    let fixture = backed_up();
    let location = fixture.location();
    let fork = to(&location, Reason::PointInTime);
    let built = build(&fixture, &fork);

    let database = File::options()
        .write(true)
        .open(built.staged.database())
        .unwrap();
    let last_page = database.metadata().unwrap().len() - PageSize::DEFAULT.bytes();
    database.write_all_at(&[0xff; 16], last_page).unwrap();

    let without_store = Fork {
        destination: None,
        ..fork.clone()
    };
    for fork in [fork, without_store] {
        let result = resume(&fixture, &fork, &built);
        assert!(
            matches!(
                result,
                Err(ForkError::Restore(RestoreDirError::ReadBack(_)))
            ),
            "{result:?}"
        );
    }
    assert_eq!(fixture.listing().all_snapshots().count(), 2);
}

#[test]
fn database_of_a_member_is_read_in_place_and_stays_unchanged() {
    let (fixture, history) = (Fixture::new(), long_values('a', 20));
    fixture.full(&history, 20, 100);
    let mut database = history.full(20, &[]);
    database.truncate(database.len() - Sha256::output_size());
    let path = fixture.root.path().join("db");
    fs::write(&path, &database).unwrap();

    let location = Location::one_file(OneFile::in_place(&path).unwrap(), &path);
    let listing = fixture.runtime.block_on(location.listing()).unwrap();
    let downloads = Downloads::default();
    let file = tempfile::tempfile().unwrap();
    let replayed = fixture.source(&listing, Target::Latest, |source| {
        let source = RestoreSource {
            location: &location,
            ..source
        };
        database::replay(
            &source,
            &Plan::without_members(),
            &file,
            source.spool,
            &downloads,
        )
        .unwrap()
    });

    let restored = RestoredDatabase { replayed, file };
    assert_eq!(
        restored.rows(bucket::KEY),
        fixture.restore().unwrap().rows(bucket::KEY)
    );
    assert_eq!(downloads.full.get(), 0);
    assert_eq!(fs::read(&path).unwrap(), database);
}
