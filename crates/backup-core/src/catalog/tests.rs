use std::collections::BTreeMap;

use super::*;
use crate::names::Prefix;
use crate::timeline::Timeline;

const FULL: &str = "p/v2/Full-00000000-00000100-1000.gz";
const FIRST_DELTA: &str = "p/v2/Incr-00000101-00000110-2000.gz";
const SECOND_DELTA: &str = "p/v2/Incr-00000111-00000120-3000.gz";
const THIRD_DELTA: &str = "p/v2/Incr-00000121-00000130-4000.gz";
const CHAIN: [&str; 4] = [FULL, FIRST_DELTA, SECOND_DELTA, THIRD_DELTA];

fn listing(keys: &[&str]) -> Listing {
    Listing::read(
        &Prefix::parse("p").unwrap(),
        keys.iter().map(|key| (*key, Some(10))),
    )
}

fn summary(listing: &Listing) -> Catalog {
    Catalog::new(
        listing,
        &ReadSoFar::default(),
        Ok(TimelineId::INITIAL),
        Detail::Summary,
    )
}

fn counts(catalog: &Catalog) -> Vec<usize> {
    catalog.timelines[0]
        .snapshots
        .iter()
        .map(|entry| entry.count)
        .collect()
}

#[test]
fn only_a_summary_merges_consecutive_deltas() {
    let listing = listing(&CHAIN);
    assert_eq!(counts(&summary(&listing)), [1, 3]);

    let complete = Catalog::new(
        &listing,
        &ReadSoFar::default(),
        Ok(TimelineId::INITIAL),
        Detail::EachSnapshot,
    );
    assert_eq!(counts(&complete), [1, 1, 1, 1]);
}

#[test]
fn range_ends_before_a_missing_excluded_or_empty_delta() {
    let missing = listing(&[FULL, FIRST_DELTA, THIRD_DELTA]);
    let excluded = listing(&CHAIN).excluding([SECOND_DELTA]);
    let sizes = CHAIN.map(|key| (key, Some(u64::from(key != SECOND_DELTA))));
    let empty = Listing::read(&Prefix::parse("p").unwrap(), sizes);

    for listing in [missing, excluded, empty] {
        let catalog = summary(&listing);
        assert_eq!(catalog.latest_range().unwrap().last.get(), 110);
        assert!(catalog.blocker.is_some());
        assert!(counts(&catalog).iter().all(|count| *count == 1));
    }
}

#[test]
fn chain_that_a_second_history_may_supersede_has_no_range() {
    let set_back = "p/v2/Incr-00000050-00000060-9000.gz";
    let catalog = summary(&listing(&[FULL, FIRST_DELTA, set_back]));

    assert_eq!(catalog.latest_range(), None);
    assert!(catalog.blocker.is_some());
}

#[test]
fn ambiguous_store_has_no_default_range() {
    let ambiguity = SelectError::TwoWriters { active: Vec::new() };
    let catalog = Catalog::new(
        &listing(&CHAIN),
        &ReadSoFar::default(),
        Err(ambiguity),
        Detail::Summary,
    );

    assert_eq!(catalog.latest_range(), None);
    assert!(catalog.blocker.unwrap().contains("--timeline"));
}

#[test]
fn range_of_a_writer_with_a_fast_clock_has_the_upload_times() {
    // The full snapshot agrees with the store, which shows that the writer of the deltas was wrong.
    let times = [1000, 1010, 1020, 1030].map(|second| Timestamp::from_second(second).unwrap());
    let uploads: BTreeMap<_, _> = CHAIN.into_iter().zip(times).collect();

    let range = summary(&listing(&CHAIN).with_upload_times(&uploads))
        .latest_range()
        .unwrap();
    assert!(times[0] < range.from && range.from < times[1], "{range:?}");
    assert_eq!(range.until, times[3]);
}

#[test]
fn times_of_a_new_timeline_do_not_select_its_parent() {
    let prefix = Prefix::parse("p").unwrap();
    let mut restored = Timeline::from_record_key(&prefix, "p/timelines/2.from-900.json").unwrap();
    let record = serde_json::json!({
        "reason": "PointInTime", "parent": "1", "forkRevision": 100, "created": "1970-01-01T01:00:00.5Z",
    });
    restored.record = Some(serde_json::from_value(record).unwrap());
    let id = restored.id;
    let listing = listing(&[FULL, FIRST_DELTA, "p/v2/Full-00000000-00000900-3600.gz"])
        .with_timelines([restored]);

    let range = Catalog::new(&listing, &ReadSoFar::default(), Ok(id), Detail::Summary)
        .latest_range()
        .unwrap();
    for time in [range.from, range.until] {
        assert_eq!(listing.timelines().at_time(id, time), id);
    }
}

#[test]
fn inspect_prints_the_same_ranges() {
    let listing = listing(&CHAIN);
    let inventory = crate::inventory::of(
        &listing,
        &ReadSoFar::default(),
        crate::inventory::Read::Nothing,
    );
    assert_eq!(
        inventory.timelines[0].ranges,
        summary(&listing).timelines[0].ranges
    );
}

#[test]
fn range_starts_at_the_first_full_snapshot_that_a_key_decrypts() {
    let listing = listing(&[
        FULL,
        FIRST_DELTA,
        "p/v2/Full-00000000-00000110-2500.gz",
        SECOND_DELTA,
    ]);
    let with_old_key = listing.snapshots()[..2].iter().map(|it| it.key.clone());
    let known = ReadSoFar::with_undecryptable(with_old_key);

    let catalog = Catalog::new(&listing, &known, Ok(TimelineId::INITIAL), Detail::Summary);
    let range = catalog.latest_range().unwrap();
    assert_eq!((range.first.get(), range.last.get()), (110, 120));
    assert_eq!((catalog.undecryptable, catalog.blocker), (2, None));
}
