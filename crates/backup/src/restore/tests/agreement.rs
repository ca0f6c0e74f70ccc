//! Overlapping, late and misdated snapshots are judged by their content.

use druid_backup_core::history::LastRevision;
use druid_backup_core::restorable::predict;

use super::*;

/// Checks that a restore and a verification both reach the end of the history.
fn assert_restores(fixture: &Fixture, history: &History) {
    assert_eq!(fixture.restore().unwrap().revision(), history.last());
    let route = predict(&fixture.listing(), &fixture.survey(), Loss::Refused).unwrap();
    assert_eq!(route.chain.to.get(), history.last());
}

fn assert_refused(fixture: &Fixture, expected: &str) {
    let refused = fixture.refused();
    assert!(refused.contains(expected), "{refused}");
    let predicted = predict(&fixture.listing(), &fixture.survey(), Loss::Refused);
    assert_eq!(predicted.unwrap_err().to_string(), refused);
}

#[test]
fn overlapping_deltas_that_differ_restore_only_the_shared_revisions() {
    let (fixture, own, other) = (Fixture::new(), History::puts(20), History::diverged(15, 60));
    fixture
        .full(&own, 10, 100)
        .delta(&own, 11, 20, 200)
        .delta(&other, 11, 60, 201);
    assert_refused(&fixture, "differ at revision 15");
    assert!(fixture.restore_to(at_revision(15)).is_err());
    for restored in [
        fixture.restore_to(at_revision(14)),
        fixture.restore_with(Loss::Accepted, BaseChoice::Newest),
    ] {
        assert_eq!(restored.unwrap().rows(bucket::KEY), own.rows(14));
    }
}

#[test]
fn delta_of_another_history_does_not_extend_the_base() {
    let (own, other) = (History::puts(20), History::diverged(15, 30));
    let straddling = Fixture::new();
    straddling.full(&own, 20, 200).delta(&other, 11, 30, 210);
    assert_refused(&straddling, "differ at revision 15");

    let adjacent = Fixture::new();
    adjacent
        .delta(&own, 11, 20, 199)
        .full(&own, 20, 200)
        .delta(&other, 11, 20, 201);
    assert_restores(&adjacent, &own);
    adjacent.delta(&other, 21, 30, 210);
    assert_refused(&adjacent, "differ at revision 15");
}

/// The foreign delta that ends at the base is no evidence against the next delta: either cluster can have written that
/// one, and the restore is correct if the cluster of the base has.
#[test]
fn delta_that_starts_after_the_base_does_not_identify_its_cluster() {
    let own = History::puts(30);
    let mut other = History::puts(30);
    other.0[18] = put("k6", "another value at revision 20");
    assert_ne!(own.delta(11, 20), other.delta(11, 20));
    assert_eq!(own.delta(21, 30), other.delta(21, 30));

    let fixture = Fixture::new();
    fixture
        .delta(&other, 11, 20, 199)
        .full(&own, 20, 200)
        .delta(&own, 21, 30, 300);

    assert_eq!(fixture.restore().unwrap().rows(bucket::KEY), own.rows(30));
}

#[test]
fn late_delta_is_accepted_only_if_it_has_the_same_events() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture
        .full(&history, 30, 300)
        .delta(&history, 31, 40, 400)
        .delta(&history, 11, 20, 900);
    assert_restores(&fixture, &history);
    fixture.delta(&History::diverged(20, 20), 11, 20, 900);
    assert_refused(&fixture, "the store contains two histories");
}

#[test]
fn late_delta_is_compared_with_other_deltas_if_the_base_is_compacted() {
    let (fixture, history) = (Fixture::new(), History::puts(30));
    fixture
        .put("Full-00000000-00000030-300", &history.compacted(30, 30))
        .delta(&history, 11, 20, 900);
    assert_refused(&fixture, "may contain two histories");
    fixture.delta(&history, 11, 30, 299);
    assert_restores(&fixture, &history);
}

/// Returns the revisions up to 30. Of the revisions 11 to 25, a compaction keeps only those up to 14.
fn history_with_overwritten_tail() -> History {
    let mut history = History::puts(14);
    history.0.extend((15..=30).map(|_| put("hot", "own")));
    history
}

#[test]
fn rows_from_before_the_divergence_do_not_clear_a_late_delta() {
    let (fixture, own) = (Fixture::new(), history_with_overwritten_tail());
    fixture
        .put("Full-00000000-00000030-300", &own.compacted(30, 30))
        .delta(&own, 11, 25, 900);
    assert_restores(&fixture, &own);
    fixture.delta(&own, 11, 30, 299);
    assert_restores(&fixture, &own);

    fixture.delta(&History::diverged(15, 25), 11, 25, 900);
    assert_refused(&fixture, "the store contains two histories");
}

#[test]
fn delta_that_differs_from_the_base_does_not_overrule_the_base() {
    let (fixture, own) = (Fixture::new(), history_with_overwritten_tail());
    fixture
        .delta(&History::diverged(12, 28), 11, 28, 280)
        .put("Full-00000000-00000030-300", &own.compacted(30, 30))
        .delta(&own, 11, 25, 900);
    assert_restores(&fixture, &own);
}

#[test]
fn unretrievable_delta_is_skipped_only_if_the_base_has_cleared_the_late_delta() {
    for (history, is_cleared) in [
        (history_with_overwritten_tail(), true),
        (History::diverged(2, 30), false),
    ] {
        let fixture = Fixture::new();
        fixture
            .delta(&history, 11, 30, 299)
            .put("Full-00000000-00000030-300", &history.compacted(30, 30))
            .delta(&history, 11, 25, 900);
        let listing = fixture.listing();
        fs::remove_file(fixture.path("Incr-00000011-00000030-299")).unwrap();
        // This corrupt delta fails a restore that restarts from a new listing.
        fixture.put("Incr-00000031-00000040-950", b"[");

        let restored = fixture.source(&listing, Target::Latest, |it| fixture.replay(&it));

        assert_eq!(restored.is_ok(), is_cleared);
    }
}

#[test]
fn clock_of_a_former_leader_may_be_ahead() {
    for skew in [300, 86_400] {
        let (fixture, history) = (Fixture::new(), History::puts(40));
        fixture
            .full(&history, 10, 100 + skew)
            .delta(&history, 11, 20, 200 + skew)
            .delta(&history, 21, 28, 280 + skew)
            .put("Full-00000000-00000030-300", &history.compacted(30, 25))
            .delta(&history, 31, 40, 400);
        assert_restores(&fixture, &history);
    }
}

impl Fixture {
    /// Stores a delta that records which revision it continues.
    fn continuing_delta(&self, history: &History, first: i64, last: i64, created: i64) -> &Self {
        let mut preceding = LastRevision::default();
        history.events(first - 1, first - 1, |_, event| preceding.push(event));

        let (mut encoder, mut delta) = (Encoder::continuing(preceding.fingerprint()), Vec::new());
        history.events(first, last, |_, event| {
            encoder.push(event, &mut delta).unwrap();
        });
        encoder.finish(&mut delta).unwrap();
        self.put(&format!("Incr-{first:08}-{last:08}-{created}"), &delta)
    }
}

#[test]
fn adjacent_snapshots_of_two_writers_are_not_mixed() {
    let (own, other) = (History::puts(30), History::diverged(15, 30));

    let with_older_chain = Fixture::new();
    with_older_chain
        .full(&own, 10, 100)
        .continuing_delta(&own, 11, 20, 200)
        .full(&other, 20, 210)
        .continuing_delta(&own, 21, 30, 300);
    assert_eq!(
        with_older_chain.restore().unwrap().rows(bucket::KEY),
        own.rows(30)
    );

    let after_base = Fixture::new();
    after_base.full(&other, 20, 210);
    let after_delta = Fixture::new();
    after_delta
        .full(&own, 10, 100)
        .continuing_delta(&other, 11, 20, 200);
    for fixture in [after_base, after_delta] {
        let refused = fixture.continuing_delta(&own, 21, 30, 300).refused();
        assert!(
            refused.contains("follows other changes at revision 20"),
            "{refused}"
        );
        let verified = predict(&fixture.listing(), &fixture.survey(), Loss::Refused);
        assert_eq!(verified.unwrap_err().to_string(), refused);

        let accepted = fixture.restore_with(Loss::Accepted, BaseChoice::Newest);
        assert_eq!(accepted.unwrap().rows(bucket::KEY), other.rows(20));
    }
}

/// The compaction has removed the first of two changes in the last revision.
#[test]
fn delta_continues_a_base_that_is_compacted_at_its_last_revision() {
    let twice = [put("key", "first"), put("key", "second")].concat();
    let history = History(vec![put("other", "1"), twice, put("later", "1")]);

    let fixture = Fixture::new();
    fixture
        .put("Full-00000000-00000003-100", &history.compacted(3, 3))
        .continuing_delta(&history, 4, 4, 200);
    assert_restores(&fixture, &history);
}
