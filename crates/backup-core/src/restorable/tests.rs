//! Restore decisions on listings, with simulated reads.

use super::super::names::{Key, Prefix};
use super::super::point::unbroken_ranges;
use super::*;

const FULL: &str = "Full-00000000-00000101-10.gz";
const A: &str = "Incr-00000102-00000110-20.gz";
const B: &str = "Incr-00000111-00000120-30.gz";
const NEXT: &str = "Full-00000000-00000120-40.gz";
const C: &str = "Incr-00000121-00000130-50.gz";

fn listing(names: &[&str]) -> Listing {
    let keys: Vec<String> = names.iter().map(|it| format!("p/v2/{it}")).collect();
    let prefix = Prefix::parse("p").unwrap();
    Listing::read(&prefix, keys.iter().map(|it| (it.as_str(), Some(100))))
}

fn key(name: &str) -> Key {
    let prefix = Prefix::parse("p").unwrap();
    Key::parse(&prefix, &format!("p/v2/{name}")).unwrap()
}

/// Marks the given objects as corrupt. Full snapshots contain the revision in their names.
fn known(listing: &Listing, damaged: &[&str]) -> ReadSoFar {
    let holds = |it: &Object| (it.key.clone(), it.key.name.last());
    ReadSoFar {
        actual_revisions: listing.bases().map(holds).collect(),
        damaged: damaged
            .iter()
            .map(|it| (key(it), "cut".to_owned()))
            .collect(),
        trusts_names: true,
        ..ReadSoFar::default()
    }
}

fn next(
    listing: &Listing,
    known: &ReadSoFar,
    choice: &BaseChoice,
    loss: Loss,
) -> Result<RestoreStep, Refusal> {
    RestoreRequest::new(listing, choice, Target::Latest, loss, Timestamp::MAX)?.next(known)
}

fn ask(names: &[&str], damaged: &[&str], loss: Loss) -> Result<(String, i64, bool), String> {
    let listing = listing(names);
    let known = known(&listing, damaged);
    match next(&listing, &known, &BaseChoice::Newest, loss) {
        Ok(RestoreStep::Replay(Route { chain, lost })) => Ok((
            chain.base.key.name.to_string(),
            chain.to.get(),
            lost.is_some(),
        )),
        Ok(RestoreStep::Read(read)) => Err(format!("{read:?}")),
        Err(refusal) => Err(refusal.to_string()),
    }
}

#[test]
fn the_newest_base_is_read_before_anything_is_replayed() {
    let listing = listing(&[FULL, A, B, NEXT, C]);
    let step = next(
        &listing,
        &ReadSoFar::default(),
        &BaseChoice::Newest,
        Loss::Refused,
    );
    assert!(matches!(step, Ok(RestoreStep::Read(Read::Base(base))) if base.key == key(NEXT)));
    let intact = ask(&[FULL, A, B, NEXT, C], &[], Loss::Refused);
    assert_eq!(intact, Ok((NEXT.to_owned(), 130, false)));
}

#[test]
fn corrupt_base_is_skipped_if_an_older_chain_covers_it() {
    let passed = ask(&[FULL, A, B, NEXT, C], &[NEXT], Loss::Refused);
    assert_eq!(passed, Ok((FULL.to_owned(), 130, false)));
}

#[test]
fn corrupt_delta_is_skipped_if_another_object_covers_it() {
    let wide = "Incr-00000102-00000120-31.gz";
    let passed = ask(&[FULL, A, B, wide], &[wide], Loss::Refused);
    assert_eq!(passed, Ok((FULL.to_owned(), 120, false)));
    let passed = ask(&[FULL, A, B, NEXT, C], &[A], Loss::Refused);
    assert_eq!(passed, Ok((NEXT.to_owned(), 130, false)));
}

#[test]
fn data_loss_requires_explicit_acceptance() {
    let refused = ask(&[FULL, A, B], &[B], Loss::Refused).unwrap_err();
    assert!(refused.contains(B) && refused.contains("cut"), "{refused}");
    assert!(
        refused.contains("120") && refused.contains("110"),
        "{refused}"
    );
    let accepted = ask(&[FULL, A, B], &[B], Loss::Accepted);
    assert_eq!(accepted, Ok((FULL.to_owned(), 110, true)));
    let refused = ask(&[FULL, A, B], &[A], Loss::Refused).unwrap_err();
    assert!(refused.contains(A), "{refused}");
    let accepted = ask(&[FULL, A, B], &[A], Loss::Accepted);
    assert_eq!(accepted, Ok((FULL.to_owned(), 101, true)));
}

#[test]
fn corrupt_base_after_a_gap_is_data_loss() {
    let refused = ask(&[FULL, A, NEXT], &[NEXT], Loss::Refused).unwrap_err();
    assert!(refused.contains(NEXT), "{refused}");
    let accepted = ask(&[FULL, A, NEXT], &[NEXT], Loss::Accepted);
    assert_eq!(accepted, Ok((FULL.to_owned(), 110, true)));
}

#[test]
fn gap_error_names_the_missing_revisions() {
    let refused = ask(&[FULL, B], &[], Loss::Refused).unwrap_err();
    assert!(
        refused.contains("102 to 110") && refused.contains(B),
        "{refused}"
    );
    let accepted = ask(&[FULL, B], &[], Loss::Accepted);
    assert_eq!(accepted, Ok((FULL.to_owned(), 101, true)));
}

#[test]
fn restore_requires_a_base_even_if_loss_is_accepted() {
    for loss in [Loss::Refused, Loss::Accepted] {
        let refused = ask(&[A, B], &[], loss).unwrap_err();
        assert!(refused.contains("no full snapshot"), "{refused}");
        let refused = ask(&[FULL, A], &[FULL], loss).unwrap_err();
        assert!(
            refused.contains("none of the 1") && refused.contains("cut"),
            "{refused}"
        );
        assert!(ask(&[], &[], loss).is_err());
    }
}

#[test]
fn two_histories_require_an_explicit_base() {
    let younger = "Full-00000000-00000050-9999.gz";
    let refused = ask(&[FULL, A, younger], &[], Loss::Accepted).unwrap_err();
    assert!(refused.contains("--base"), "{refused}");
    let listing = listing(&[FULL, A, younger]);
    let known = known(&listing, &[]);
    let chosen = |name: &str| {
        next(
            &listing,
            &known,
            &BaseChoice::Named(name.to_owned()),
            Loss::Refused,
        )
    };
    assert!(
        matches!(chosen(FULL), Ok(RestoreStep::Replay(Route { chain, .. })) if chain.to.get() == 110)
    );
    assert!(matches!(chosen("Full-x"), Err(Refusal::NoSuchBase { .. })));
}

#[test]
fn base_newer_than_its_name_restores_to_latest_revision() {
    let listing = listing(&[FULL, A, B]);
    let mut known = known(&listing, &[]);
    known
        .actual_revisions
        .insert(key(FULL), Revision::new(115).unwrap());
    let step = next(&listing, &known, &BaseChoice::Newest, Loss::Refused);
    let Ok(RestoreStep::Replay(Route { chain, lost: None })) = step else {
        panic!("{step:?}");
    };
    assert_eq!((chain.to.get(), chain.deltas.len()), (120, 1));
}

#[test]
fn coverage_is_the_highest_readable_revision() {
    let reach = coverage_by_name(&listing(&[FULL, A, B])).unwrap();
    assert_eq!((reach.last.get(), reach.written.as_second()), (120, 30));
    assert_eq!(coverage_by_name(&listing(&[])), None);
}

#[test]
fn ranges_start_at_full_snapshots_and_end_at_gaps() {
    let of = |names: &[&str], damaged: &[&str]| -> Vec<[i64; 4]> {
        let listing = listing(names);
        let found = unbroken_ranges(&listing, &known(&listing, damaged)).into_iter();
        found
            .map(|it| {
                [
                    it.first.get(),
                    it.last.get(),
                    it.from.as_second(),
                    it.until.as_second(),
                ]
            })
            .collect()
    };
    let all = [FULL, A, B, NEXT, C];
    assert_eq!(of(&all, &[]), [[101, 130, 15, 50]]);
    assert_eq!(of(&all, &[NEXT]), [[101, 130, 15, 50]]);
    assert_eq!(of(&all, &[A]), [[101, 101, 10, 10], [120, 130, 45, 50]]);
    assert_eq!(of(&all, &[FULL]), [[120, 130, 45, 50]]);
    assert_eq!(of(&[FULL, A, C], &[]), [[101, 110, 15, 20]]);
    assert_eq!(
        of(&["Full-00000000-00000115-25.gz", B, C], &[]),
        [[115, 130, 30, 50]]
    );
    assert_eq!(of(&[A, B], &[]).len(), 0);
}

#[test]
fn all_overlaps_of_a_chain_are_requested_in_one_step() {
    let overlapping = [
        "Incr-00000105-00000115-25.gz",
        "Incr-00000116-00000125-35.gz",
    ];
    let listing = listing(&[FULL, A, B, C, overlapping[0], overlapping[1]]);

    let requested = pending_comparisons(&listing, &ReadSoFar::default());
    assert_eq!(requested.unwrap().len(), 4);
}

#[test]
fn ordinary_chain_needs_no_comparison() {
    assert_eq!(
        pending_comparisons(&listing(&[FULL, A, B, NEXT, C]), &ReadSoFar::default()),
        None
    );
}

#[test]
fn time_search_skips_deltas_long_before_the_target() {
    let time = Timestamp::from_second(45).unwrap();
    let request = RestoreRequest::new(
        &listing(&[FULL, A, B, C]),
        &BaseChoice::Newest,
        Target::Time(time),
        Loss::Refused,
        time,
    );
    let step = request.unwrap().next(&ReadSoFar::default());
    assert!(
        matches!(&step, Ok(RestoreStep::Read(Read::Cut(delta, _))) if delta.key == key(B)),
        "{step:?}"
    );
}
