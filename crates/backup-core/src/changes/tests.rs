use druid_etcd_format::Revision;
use druid_util::lines::is_command;
use jiff::Timestamp;
use proptest::prelude::*;

use super::*;
use crate::delta::{Change, Event};
use crate::listing::Listing;
use crate::names::Prefix;
use crate::restorable::ReadSoFar;
use crate::timeline::{Author, Placement, Reason, TimelineId};

fn revision(number: i64) -> Revision {
    Revision::new(number).unwrap()
}

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Lists snapshots by their first and last revision. Each revision takes 100 seconds.
fn listing(snapshots: &[(i64, i64)]) -> Listing {
    let key = |(start, last): &(i64, i64)| {
        let kind = if *start == 0 { "Full" } else { "Incr" };
        format!("v2/{kind}-{start:08}-{last:08}-{last}00")
    };
    let keys: Vec<String> = snapshots.iter().map(key).collect();
    Listing::read(
        &Prefix::default(),
        keys.iter().map(|it| (it.as_str(), Some(1))),
    )
}

/// Returns the revisions that are read and the notes, if the delta that ends at `corrupt` is corrupt.
fn walked(mut walk: Walk, corrupt: i64) -> (Vec<(i64, i64)>, Vec<Note>) {
    let mut read = Vec::new();
    while let Some(slice) = walk.next_slice() {
        if slice.object.key.name.last().get() == corrupt {
            walk.damaged(&slice, "cut".to_owned());
        } else {
            read.push((slice.revisions.start().get(), slice.revisions.end().get()));
        }
    }
    (read, walk.finish())
}

#[test]
fn overlaps_are_read_once_and_replace_a_corrupt_delta() {
    let walk = Walk::new(&listing(&[(0, 1), (2, 5), (2, 7), (6, 9)]), None);
    assert_eq!(walked(walk.clone(), 0), (vec![(2, 7), (8, 9)], vec![]));
    let (read, notes) = walked(walk, 7);
    assert_eq!(read, [(2, 5), (6, 9)]);
    assert!(matches!(notes[..], [Note::Damaged { .. }]), "{notes:?}");
}

#[test]
fn only_gaps_that_no_full_snapshot_explains_are_holes() {
    let listing = listing(&[(0, 3), (6, 7), (0, 9), (10, 11), (14, 15), (0, 20)]);
    let collected = |first, last| Note::Collected { first, last };
    let hole = Note::Hole {
        first: 12,
        last: 13,
        next: "v2/Incr-00000014-00000015-1500".to_owned(),
    };
    let expected = [collected(2, 5), collected(8, 9), hole, collected(16, 20)];
    assert_eq!(walked(Walk::new(&listing, None), 0).1, expected);
    let recent = walked(Walk::new(&listing, Some(time(1400))), 0);
    assert_eq!(recent, (vec![(10, 11), (14, 15)], expected[2..].to_vec()));
}

#[test]
fn revision_range_reads_only_its_deltas_and_reports_only_its_holes() {
    let listing = listing(&[(0, 1), (2, 5), (6, 9), (14, 15)]);
    let walk = |from, to| {
        let range = Walk::new(&listing, None).between(Revision::new(from), Revision::new(to));
        walked(range, 0)
    };

    assert_eq!(walk(6, 8), (vec![(7, 8)], vec![]));
    assert_eq!(walk(13, 99), (vec![(14, 15)], vec![]));
    assert!(matches!(walk(9, 11).1[..], [Note::Hole { first: 10, .. }]));
}

/// Returns a store whose cluster was restored to revision 3, and bumped to revision 100.
fn restored_listing() -> Listing {
    let listing = listing(&[(0, 1), (2, 5), (6, 9), (0, 100), (101, 102)]);
    let author = Author {
        origin: None,
        cluster: "c".to_owned(),
        writer: None,
        now: time(9000),
        salt: 1,
    };
    let (parent, placement) = (
        Some(TimelineId::INITIAL),
        Placement::Shared {
            first: revision(100),
        },
    );
    let child = listing.timelines().start(
        Reason::PointInTime,
        parent,
        Some(revision(3)),
        placement,
        &author,
    );
    listing.with_timelines([child])
}

#[test]
fn earlier_states_skip_the_revisions_that_a_restore_has_abandoned() {
    let listing = &restored_listing();
    let ancestry = Ancestry {
        listing,
        timeline: listing.timeline().id,
    };
    let on_parent = |number| Position {
        timeline: TimelineId::INITIAL,
        revision: revision(number),
    };

    assert_eq!(
        ancestry.state_before(revision(102)).unwrap().revision,
        revision(101)
    );
    assert_eq!(ancestry.state_before(revision(100)), Some(on_parent(3)));
    assert_eq!(ancestry.state_before(revision(1)), None);

    assert_eq!(ancestry.gap(revision(3), revision(100)), None);
    assert_eq!(
        ancestry.gap(revision(3), revision(102)),
        Some(revision(101)..=revision(101))
    );

    assert_eq!(ancestry.last_revision_until(on_parent(2)), revision(2));
    assert_eq!(ancestry.last_revision_until(on_parent(8)), revision(3));
}

#[test]
fn ancestors_are_read_up_to_the_fork_and_a_bump_is_no_gap() {
    let listing = restored_listing();
    let (read, notes) = walked(Walk::new(&listing, None), 0);
    assert_eq!(read, [(2, 3), (101, 102)]);
    assert!(matches!(notes[..], [Note::Fork { .. }]), "{notes:?}");
    let abandoned = Walk::new(&listing.on(TimelineId::INITIAL), None);
    assert_eq!(walked(abandoned, 0), (vec![(2, 5), (6, 9)], vec![]));
}

/// Applies a filter to deletions, each a revision, a second and a key.
fn deletions(mut filter: Filter, events: &[(i64, i64, &str)]) -> Vec<Entry> {
    let entry = |(number, second, key): &(i64, i64, &str)| {
        let event = Event {
            key: key.as_bytes(),
            revision: revision(*number),
            change: Change::Delete,
            time: time(*second),
            is_late: false,
        };
        filter.apply(TimelineId::INITIAL, &event)
    };
    events.iter().filter_map(entry).collect()
}

#[test]
fn period_is_a_range_of_whole_revisions() {
    let filter = Filter::new(Period {
        since: Some(time(10)),
        until: Some(time(20)),
        ..Period::default()
    });
    let events = [
        (2, 9, "a"),
        (2, 10, "b"),
        (3, 10, "c"),
        (4, 5, "d"),
        (5, 15, ""),
        (6, 20, "e"),
        (6, 21, "f"),
        (7, 21, "g"),
        (8, 19, "h"),
    ];
    let keys: String = deletions(filter, &events)
        .iter()
        .map(|it| it.key.to_string())
        .collect();
    assert_eq!(keys, "cdef");
}

#[test]
fn pause_ends_a_burst_and_the_largest_bursts_are_kept() {
    let mut events = vec![
        (2, 0, "/x"),
        (3, 11, "/ns/a"),
        (4, 21, "/ns/b"),
        (4, 21, "/ns/c"),
    ];
    events.extend((10..70).flat_map(|it| [(it, it * 20, "/a"), (it, it * 20, "/b")]));
    let mut found = Bursts::new(2);
    for entry in deletions(Filter::new(Period::default()), &events) {
        found.push(&entry, None);
    }
    let (found, omitted) = found.finish();
    assert_eq!((found.len(), omitted), (bursts::MAX_BURSTS, 11));
    assert_eq!(
        (found[0].deletions, found[0].restore_revision),
        (3, revision(2))
    );
    assert_eq!(found[0].prefix.to_string(), "/ns/");
}

#[test]
fn surge_above_steady_deletions_is_its_own_burst() {
    let mut events = Vec::new();
    for second in 0..600 {
        let count = match second {
            301 => 3,
            302 => 300,
            _ => 1,
        };
        for _ in 0..count {
            events.push((i64::try_from(events.len()).unwrap() + 2, second, "/a"));
        }
    }
    let mut found = Bursts::new(5);
    for entry in deletions(Filter::new(Period::default()), &events) {
        found.push(&entry, None);
    }
    let surge = &found.finish().0[1];
    assert_eq!(
        (surge.started.as_second(), surge.ended.as_second()),
        (300, 303)
    );
}

#[test]
fn backup_ends_when_its_last_intact_revision_was_first_stored() {
    let keys = [
        "v2/Incr-00000002-00000005-500",
        "v2/Full-00000000-00000005-800",
        "v2/Incr-00000006-00000009-900",
    ];
    let listing = Listing::read(&Prefix::default(), keys.map(|key| (key, Some(1))));
    let end = |number, second| {
        Some(BackupEnd {
            revision: revision(number),
            time: Some(time(second)),
        })
    };

    let mut known = ReadSoFar::default();
    assert_eq!(BackupEnd::from_listing(&listing, &known), end(9, 900));

    let last = listing.snapshots().last().unwrap();
    known.damaged.insert(last.key.clone(), "cut".to_owned());
    assert_eq!(BackupEnd::from_listing(&listing, &known), end(5, 500));
}

#[test]
fn note_names_the_latest_ranges_of_late_changes() {
    let note = |late: &[i64]| {
        let events: Vec<_> = (2..20).map(|number| (number, 0, "key")).collect();
        let mut changes = LateChanges::default();
        for mut entry in deletions(Filter::new(Period::default()), &events) {
            entry.is_late = late.contains(&entry.revision.get());
            changes.push(&entry);
        }
        changes.note()
    };

    assert_eq!(note(&[]), None);
    for (late, expected) in [
        (&[3][..], "revision 3 late"),
        (&[3, 5, 6, 7], "revisions 3, 5 to 7 late"),
        (
            &[2, 4, 6, 8, 10, 12],
            "revisions 4, 6, 8, 10, 12 and some earlier ones late",
        ),
    ] {
        let note = note(late).unwrap();
        assert!(note.contains(expected), "{note}");
    }
}

#[test]
fn text_stays_readable() {
    assert_eq!(
        Escaped("ä\n\\\u{202e}".into()).to_string(),
        r"ä\x0a\\\xe2\x80\xae"
    );
    assert_eq!(unescape(br"a\b\xzz\\x41\x41\"), br"a\b\xzz\x41A\");
}

proptest! {
    #[test]
    fn escaping_is_safe_and_reversible(bytes in any::<Vec<u8>>()) {
        let text = Escaped(bytes.clone()).to_string();
        prop_assert!(!text.contains(is_command));
        prop_assert_eq!(unescape(text.as_bytes()), bytes);
    }
}
