//! Restores that bump the revision and start a timeline.

use std::io;
use std::sync::atomic::Ordering;

use druid_backup_core::point::Cause;
use druid_backup_core::point::fork::ForkRefusal;
use druid_backup_core::timeline::{Placement, REVISION_BUMP, Reason, TimelineId};
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Keys, Kind, Kv};
use druid_etcd_format::data_dir::{Identity, InitialCluster};
use test_support::etcd::Release;

use super::super::data_dir::{RestoreOptions, restore};
use super::super::fork::{self, Fork, ForkError, ForkLimits, Forked};
use super::super::progress::{Observer, Progress};
use super::etcd::D;
use super::member::{Member, WRITER};
use super::*;
use crate::tests::store::Failing;
use crate::timelines::{author, write_record};

pub(super) fn to(destination: &Location, reason: Reason) -> Fork<'_> {
    Fork {
        destination: Some(destination),
        reason,
        task: None,
        writer: Some(WRITER.to_owned()),
        seen: Revision::FIRST,
        reported: None,
        accepted: Loss::Refused,
        limits: ForkLimits::default(),
    }
}

impl Fixture {
    pub(super) fn data_dir(&self) -> DataDir {
        DataDir::new(&self.root.path().join("data")).unwrap()
    }

    pub(super) fn fork(&self, target: Target, fork: &Fork<'_>) -> Result<Forked, ForkError> {
        self.source(&self.listing(), target, |source| {
            fork::stage(&source, &identity(), fork, &self.data_dir(), &Unobserved)
        })
    }
}

fn fork_into(source: &RestoreSource<'_>, identity: &Identity, fork: &Fork<'_>, into: &DataDir) {
    let forked = fork::stage(source, identity, fork, into, &Unobserved).unwrap();
    forked.staged.swap_in(druid_common::clock::now()).unwrap();
}

pub(super) fn identity() -> Identity {
    let cluster = InitialCluster::parse("m=http://127.0.0.1:2380", "token").unwrap();
    cluster
        .member(&"m".into(), "http://127.0.0.1:2380")
        .unwrap()
}

pub(super) fn backed_up() -> Fixture {
    let (fixture, history) = (Fixture::new(), History::puts(20));
    fixture.full(&history, 10, 100).delta(&history, 11, 20, 200);
    fixture
}

#[test]
fn fork_becomes_current_and_keeps_the_abandoned_revisions() {
    let fixture = backed_up();
    let location = fixture.location();
    let fork = Fork {
        seen: revision(70),
        ..to(&location, Reason::PointInTime)
    };
    let forked = fixture.fork(at_revision(15), &fork).unwrap();
    assert_eq!(forked.revision.get(), 70 + REVISION_BUMP);
    let listing = fixture.listing();
    let current = listing.timeline();
    assert_eq!(Some(current.id), forked.timeline);
    assert_eq!(
        (current.parent(), current.fork_revision()),
        (Some(TimelineId::INITIAL), Some(revision(15)))
    );
    assert_eq!(fixture.restore().unwrap().revision(), forked.revision.get());
    for target in [at_revision(18), Target::Time(second(185))] {
        assert_eq!(fixture.restore_to(target).unwrap().revision(), 18);
    }
    let refused = fixture
        .restore_to(at_revision(500))
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(refused.contains(&Cause::Bumped.to_string()), "{refused}");
    assert!(
        refused.contains("are 20 (") && refused.contains("and 1000000070"),
        "{refused}"
    );
}

#[test]
fn raft_index_passes_that_of_a_restore_with_a_fast_clock() {
    const AHEAD: u64 = 1 << 52;
    let fixture = backed_up();
    let location = fixture.location();
    let fork = to(&location, Reason::PointInTime);
    let first = fixture.fork(at_revision(15), &fork).unwrap();

    let mut timeline = fixture.listing().timeline().clone();
    let origin = timeline.record.as_mut().unwrap().origin.as_mut().unwrap();
    assert_eq!(origin.raft_index, Some(first.replayed.raft_index));
    origin.raft_index = Some(AHEAD);
    fixture.runtime.block_on(async {
        let key = timeline.record_key(&location.prefix);
        location.store.delete(&key).await.unwrap();
        write_record(&location, &timeline).await.unwrap();
    });

    // The record counts in the source of a restore, and in its destination.
    let restored = fixture.source(&fixture.listing(), at_revision(15), |source| {
        restore(
            &source,
            &identity(),
            RestoreOptions::default(),
            &fixture.data_dir(),
            second(0),
            &Unobserved,
        )
    });
    assert!(restored.unwrap().replayed.raft_index > AHEAD);
    let forked = backed_up().fork(at_revision(15), &fork).unwrap();
    assert!(forked.replayed.raft_index > AHEAD);
}

#[test]
fn failed_fork_keeps_the_data_directory_and_can_be_repeated() {
    let (fixture, clone) = (backed_up(), Fixture::new());
    let location = clone.location();
    let fork = to(&location, Reason::Clone);
    let without_store = Fork {
        destination: None,
        ..fork.clone()
    };
    fixture.source(&fixture.listing(), at_revision(12), |source| {
        fork_into(&source, &identity(), &without_store, &fixture.data_dir());
    });
    let database = || fs::read(fixture.data_dir().database()).unwrap();
    let before = database();
    let failure = |target, fork: &Fork<'_>| {
        let error = fixture.fork(target, fork).unwrap_err();
        assert!(database() == before, "{error}");
        error
    };
    assert!(matches!(
        failure(at_revision(21), &fork),
        ForkError::Restore(_)
    ));
    let small = Fork {
        limits: ForkLimits {
            bytes: Some(4096),
            version: None,
        },
        ..fork.clone()
    };
    assert!(matches!(
        failure(Target::Latest, &small),
        ForkError::TooLarge { .. }
    ));
    let store = Failing::new(Arc::clone(&location.store));
    store.writes.store(-1, Ordering::SeqCst);
    let failing = Location {
        store: Arc::new(store),
        ..clone.location()
    };
    assert!(matches!(
        failure(Target::Latest, &to(&failing, Reason::Clone)),
        ForkError::Store(_)
    ));
    assert_eq!(clone.listing().timelines(), Listing::default().timelines());

    // A file in place of the snapshot directory admits the record, but not the snapshot.
    let directory = clone.root.path().join("store/p/v2");
    fs::remove_dir(&directory).unwrap();
    fs::write(&directory, "").unwrap();
    assert!(matches!(
        failure(Target::Latest, &fork),
        ForkError::Upload(_)
    ));
    fs::remove_file(&directory).unwrap();
    // The second round repeats a restore that crashed after its upload.
    for _ in 0..2 {
        let forked = fixture.fork(Target::Latest, &fork).unwrap();
        assert_eq!(clone.restore().unwrap().revision(), forked.revision.get());
    }
}

/// Starts a timeline in `v2/` when the upload of a restore begins, like a cluster for which that restore has timed out.
struct CompetingCluster<'a>(&'a Fixture);

impl Observer for CompetingCluster<'_> {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        if !matches!(progress, Progress::Stage("uploading the full snapshot", _)) {
            return Ok(());
        }

        let Self(fixture) = self;
        let author = author(identity().cluster().id(), None, None);
        let placement = Placement::Shared {
            first: revision(21),
        };
        let listing = fixture.listing();
        let timeline = listing
            .timelines()
            .start(Reason::Diverged, None, None, placement, &author);

        fixture.full(&History::diverged(15, 30), 30, 300);
        let written = fixture
            .runtime
            .block_on(write_record(&fixture.location(), &timeline));
        written.map_err(io::Error::other)
    }
}

#[test]
fn fork_withdraws_a_snapshot_that_another_timeline_has_claimed() {
    let fixture = backed_up();
    let location = fixture.location();
    let fork = to(&location, Reason::PointInTime);

    let result = fixture.source(&fixture.listing(), at_revision(15), |source| {
        let competitor = CompetingCluster(&fixture);
        fork::stage(
            &source,
            &identity(),
            &fork,
            &fixture.data_dir(),
            &competitor,
        )
    });

    assert_eq!(fixture.restore().unwrap().revision(), 30);
    assert!(matches!(
        result,
        Err(ForkError::Refused(ForkRefusal::Overtaken))
    ));
    fixture.fork(at_revision(25), &fork).unwrap();
}

#[test]
fn clone_refuses_its_source_and_a_store_in_use() {
    let (fixture, used) = (backed_up(), backed_up());
    for destination in [&fixture, &used] {
        let before = destination.listing();
        let error = fixture
            .fork(Target::Latest, &to(&destination.location(), Reason::Clone))
            .unwrap_err();
        assert!(
            matches!(error, ForkError::Refused(ForkRefusal::InUse { .. })),
            "{error}"
        );
        assert_eq!(destination.listing().timelines(), before.timelines());
        assert!(!fixture.data_dir().database().exists());
    }
}

/// Starts etcd on a fork, and checks its keys and that no watch resumes from an earlier revision.
fn start_fork(
    fixture: &Fixture,
    release: Release,
    target: Target,
    (old, keys): &(i64, Vec<Kv>),
) -> Member {
    let (listing, location) = (fixture.listing(), fixture.location());
    let bumped = listing.timeline().last().unwrap().get() + REVISION_BUMP;
    let member = Member::start(fixture, release, |identity, into| {
        fixture.source(&listing, target, |source| {
            fork_into(&source, identity, &to(&location, Reason::PointInTime), into);
        });
    });
    fixture.runtime.block_on(async {
        assert_eq!(member.state().await, (bumped, keys.clone()), "{release:?}");
        for start in [old + 1, bumped - 1] {
            let mut watch = member.etcd.watch(b"", start, D).await.unwrap();
            let error = watch.next(D).await.unwrap_err();
            assert!(
                matches!(error.kind, Kind::Compacted(_)),
                "{release:?}: {error:?}"
            );
        }
    });
    member
}

/// Backs up a write and then a mistake. Returns the state after each.
async fn make_mistake(fixture: &Fixture, member: Member, key: &[u8]) -> [(i64, Vec<Kv>); 2] {
    let snapshotter = member.back_up(fixture).await;
    member.etcd.put(key, b"1", None, D).await.unwrap();
    let before = member.state().await;
    member.etcd.delete(Keys::One(key), D).await.unwrap();
    snapshotter.stop().await;
    [before, member.state().await]
}

fn fork_repeatedly(release: Release) {
    let fixture = Fixture::new();
    let mistake = |member, key: &[u8]| {
        fixture
            .runtime
            .block_on(make_mistake(&fixture, member, key))
    };
    let [before, _] = mistake(Member::start(&fixture, release, |_, _| ()), b"a");
    let [before, abandoned] = mistake(
        start_fork(&fixture, release, at_revision(before.0), &before),
        b"b",
    );
    // The base of this restore still has the row and the pending compaction of the first bump.
    let [_, latest] = mistake(
        start_fork(&fixture, release, at_revision(before.0), &before),
        b"c",
    );
    fixture.compact(&fixture.listing(), Some(WRITER)).unwrap();
    drop(start_fork(&fixture, release, Target::Latest, &latest));

    let mut member = start_fork(&fixture, release, at_revision(abandoned.0), &abandoned);
    let state = fixture.runtime.block_on(member.state());
    member.cluster.restart(0, release);
    member.cluster.await_health();
    assert_eq!(
        fixture.runtime.block_on(member.state()),
        state,
        "{release:?}"
    );
    // Each snapshotter has continued the timeline of its fork.
    assert_eq!(fixture.listing().timelines().all().len(), 5);
}

#[test]
fn credentials_that_cannot_write_records_restore_the_latest_backup_and_back_it_up() {
    let fixture = Fixture::new();
    let mut store = Failing::new(fixture.location().store);
    store.denies_records = true;
    let location = Location {
        store: Arc::new(store),
        ..fixture.location()
    };
    let write_and_back_up = |member: Member, key: &[u8]| {
        fixture.runtime.block_on(async {
            let snapshotter = member.back_up_to(&fixture, location.clone()).await;
            member.etcd.put(key, b"1", None, D).await.unwrap();
            snapshotter.stop().await;
            member.state().await
        })
    };
    let restore = |identity: &Identity, into: &DataDir| {
        fixture.source(&fixture.listing(), Target::Latest, |source| {
            let fork = to(&location, Reason::Restore);
            fork_into(&source, identity, &fork, into);
        });
    };

    write_and_back_up(Member::start(&fixture, Release::V3_5_27, |_, _| ()), b"a");
    write_and_back_up(Member::start(&fixture, Release::V3_5_27, restore), b"b");
    let (revision, keys) =
        write_and_back_up(Member::start(&fixture, Release::V3_5_27, restore), b"c");

    assert_eq!(keys.len(), 3);
    assert!(revision > 2 * REVISION_BUMP);
    assert_eq!(fixture.restore().unwrap().revision(), revision);

    // An earlier point abandons writes, which only a record protects.
    let earlier = fixture.fork(at_revision(2), &to(&location, Reason::Restore));
    assert!(matches!(earlier, Err(ForkError::Store(_))));
}

#[test]
fn bumped_backup_can_be_restored_compacted_and_bumped_again() {
    fork_repeatedly(Release::V3_5_27);
}

#[test]
#[ignore = "slow: etcd 3.4, 3.6 and 3.7 start on a database whose revision was bumped repeatedly"]
fn repeated_bumps_work_on_the_other_minor_versions() {
    for release in [Release::V3_4_34, Release::V3_6_15, Release::V3_7_2] {
        fork_repeatedly(release);
    }
}
