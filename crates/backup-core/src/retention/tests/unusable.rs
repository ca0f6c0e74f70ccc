//! Retention of corrupt and excluded snapshots.

use std::collections::BTreeMap;

use super::*;

const RESTORABLE: Integrity = Integrity::CorruptAtSource {
    is_restorable: true,
};
const NOT_RESTORABLE: Integrity = Integrity::CorruptAtSource {
    is_restorable: false,
};

/// Returns the deletable snapshots under a limit of one, with those at the indexes `unusable` excluded.
fn deletable(names: &[String], unusable: &[usize]) -> Vec<usize> {
    let keys: Vec<Key> = names.iter().map(|name| key(name)).collect();
    let listing = listing(names);
    let usable = listing.without(|key| unusable.iter().any(|&index| keys[index] == *key));

    let now = at(MONDAY + DAY).into();
    let deletable = deletable_despite_exclusions(&listing, &usable, &policy(limit(1), 0), now);
    (0..names.len())
        .filter(|&index| deletable.contains(&keys[index]))
        .collect()
}

#[test]
fn unusable_snapshot_supersedes_nothing_and_expires_behind_a_usable_one() {
    let names = [10, 20, 30, 40].map(|revision| full(revision, MONDAY + revision));

    assert_eq!(deletable(&names, &[]), [0, 1, 2]);
    assert_eq!(deletable(&names, &[2, 3]), [0]);
    assert_eq!(deletable(&names, &[0, 3]), [0, 1]);
    assert!(deletable(&names, &[0, 1, 2, 3]).is_empty());
}

#[test]
fn snapshots_at_the_revision_of_the_usable_base_are_not_superseded() {
    // The delta has the same revision and date as the base.
    let names = [delta(2, 10, MONDAY), full(10, MONDAY)];
    assert!(deletable(&names, &[0]).is_empty());

    // A usable delta is left to the policy, which keeps it for the next leader.
    let names = [delta(2, 10, MONDAY - 1), full(10, MONDAY)];
    assert!(deletable(&names, &[]).is_empty());
    assert_eq!(deletable(&names, &[0]), [0]);
}

#[test]
fn snapshots_of_a_corrupt_member_expire_except_for_the_newest_restorable_one() {
    let integrities = [
        Integrity::Intact,
        RESTORABLE,
        RESTORABLE,
        NOT_RESTORABLE,
        Integrity::CorruptInStore,
    ];
    let names = [10, 20, 30, 40, 50].map(|revision| full(revision, MONDAY + revision));
    let keys = names.each_ref().map(|name| key(name));
    let checked: BTreeMap<Key, Integrity> = keys.iter().cloned().zip(integrities).collect();

    assert_eq!(
        expired_corrupt_fulls(&listing(&names), &keys, &checked),
        [keys[1].clone(), keys[3].clone()]
    );
}

#[test]
fn member_repeats_a_corrupt_snapshot_only_if_the_new_one_can_be_intact() {
    for (integrity, if_own, if_foreign) in [
        (Integrity::Intact, false, false),
        (Integrity::CorruptInStore, true, true),
        (RESTORABLE, false, true),
        (NOT_RESTORABLE, false, true),
    ] {
        let repeats = [true, false].map(|is_own| integrity.is_repaired_by_new_snapshot(is_own));
        assert_eq!(repeats, [if_own, if_foreign], "{integrity:?}");
    }
}
