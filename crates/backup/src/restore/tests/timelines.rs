//! Snapshot compaction in a store with two timelines.

use druid_backup_core::timeline::{Author, Placement, Reason, TimelineId};
use druid_common::clock;

use super::*;
use crate::timelines::write_record;

/// Starts a separate timeline, and stores a full snapshot and a delta of the history there.
fn start(fixture: &Fixture, reason: Reason, writer: &str, history: &History) -> TimelineId {
    let (listing, now) = (fixture.listing(), clock::now());
    let author = Author {
        origin: None,
        cluster: "1".to_owned(),
        writer: Some(writer.to_owned()),
        now,
        salt: 1,
    };
    let timeline = listing.timelines().start(
        reason,
        Some(listing.timeline().id),
        None,
        Placement::Separate,
        &author,
    );
    fixture
        .runtime
        .block_on(write_record(&fixture.location(), &timeline))
        .unwrap();
    let (directory, last, now) = (
        format!("../timelines/{}", timeline.id),
        history.last(),
        now.as_second(),
    );
    fs::create_dir(fixture.path(&directory)).unwrap();
    fixture
        .put(
            &format!("{directory}/Full-00000000-00000010-{now}"),
            &history.full(10, &[]),
        )
        .put(
            &format!("{directory}/Incr-00000011-{last:08}-{now}"),
            &history.delta(11, last),
        );
    timeline.id
}

/// Compacts a timeline, and checks that the result is its new base and has the live keys of the history.
fn assert_compacts(fixture: &Fixture, timeline: TimelineId, writer: &str, history: &History) {
    let listing = fixture.listing().select(None, Some(writer)).unwrap();
    let compacted = fixture.compact(&listing, Some(writer)).unwrap();
    let restored = fixture.source(&fixture.listing().on(timeline), Target::Latest, |it| {
        fixture.replay(&it).unwrap()
    });
    assert_eq!(restored.replayed.chain.base, compacted.object);
    assert_eq!(
        restored.rows(bucket::KEY),
        history.compacted_rows(history.last(), history.last())
    );
}

fn assert_refused(fixture: &Fixture, listing: &Listing, writer: Option<&str>, expected: &str) {
    let before = fixture.listing().all_snapshots().count();
    let refused = fixture.compact(listing, writer).unwrap_err().to_string();
    assert!(refused.contains(expected), "{refused}");
    assert_eq!(fixture.listing().all_snapshots().count(), before);
}

#[test]
fn compaction_writes_to_the_current_timeline_only() {
    let (fixture, history) = (Fixture::new(), History::diverged(8, 20));
    fixture.full(&History::puts(40), 40, clock::now().as_second() - 60);
    let outdated = fixture.listing();
    let timeline = start(&fixture, Reason::Diverged, "ns/a", &history);
    assert_compacts(&fixture, timeline, "ns/a", &history);
    for listing in [outdated, fixture.listing().on(TimelineId::INITIAL)] {
        assert_refused(&fixture, &listing, None, "was replaced by");
    }
}

#[test]
fn each_of_two_writers_compacts_its_own_timeline() {
    let (fixture, one, other) = (Fixture::new(), History::puts(20), History::diverged(8, 30));
    let first = start(&fixture, Reason::Initial, "ns/a", &one);
    let second = start(&fixture, Reason::SecondWriter, "ns/b", &other);
    assert_refused(&fixture, &fixture.listing(), None, "--timeline");
    assert_refused(
        &fixture,
        &fixture.listing().on(second),
        Some("ns/a"),
        "belongs to Etcd",
    );
    assert_compacts(&fixture, first, "ns/a", &one);
    assert_compacts(&fixture, second, "ns/b", &other);
}

#[test]
fn renamed_etcd_compacts_the_timeline_that_it_continues() {
    let (fixture, history) = (Fixture::new(), History::puts(20));
    let timeline = start(&fixture, Reason::Initial, "ns/old", &history);
    assert_compacts(&fixture, timeline, "ns/new", &history);
}
