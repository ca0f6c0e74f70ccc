//! The first instant, revision or snapshot at which each rule applies.

use super::*;

#[test]
fn delta_expires_only_after_its_retention_period() {
    let names = [delta(2, 9, MONDAY), full(10, MONDAY + 1)];
    let policy = policy(limit(1), HOUR);

    assert!(gone(&names, &policy, MONDAY + HOUR).is_empty());
    assert_eq!(gone(&names, &policy, MONDAY + HOUR + 1), names[..1]);
}

#[test]
fn only_a_full_snapshot_with_a_future_date_escapes_the_limit() {
    let names = [full(10, MONDAY), full(20, MONDAY)];
    let policy = policy(limit(1), 0);

    assert!(gone(&names, &policy, MONDAY - 1).is_empty());
    assert_eq!(gone(&names, &policy, MONDAY), names[..1]);
}

#[test]
fn week_is_represented_by_its_last_snapshot_before_monday() {
    let (sunday, monday) = (MONDAY - 1, MONDAY);
    let names = [
        full(10, sunday - 1),
        full(20, sunday),
        full(30, monday),
        full(40, monday + 20 * DAY),
    ];
    let policy = policy(FullSnapshotPolicy::Exponential, 0);

    assert_eq!(gone(&names, &policy, monday + 20 * DAY), names[..1]);
}

#[test]
fn final_snapshot_is_kept_until_a_later_revision_is_stored() {
    let mut names = vec![format!("{}.final", full(10, MONDAY)), full(10, MONDAY + 1)];
    let policy = policy(limit(1), 0);
    assert!(gone(&names, &policy, MONDAY + DAY).is_empty());

    names.push(full(11, MONDAY + 2));
    assert_eq!(
        gone(&names, &policy, MONDAY + DAY),
        [1, 0].map(|index| names[index].clone())
    );
}

#[test]
fn snapshot_of_a_slow_writer_is_as_recent_as_the_revisions_before_it() {
    let now = MONDAY + 10 * DAY;
    let names = [
        delta(2, 5, now - HOUR),
        delta(6, 9, MONDAY),
        full(10, now - 1),
    ];

    assert!(gone(&names, &policy(limit(1), DAY), now).is_empty());
}

#[test]
fn one_future_date_does_not_keep_later_revisions_from_expiring() {
    let now = MONDAY + 10 * DAY;
    let names = [
        delta(2, 5, now + DAY),
        delta(6, 9, MONDAY),
        full(10, now - 1),
    ];

    assert_eq!(gone(&names, &policy(limit(1), DAY), now), names[1..2]);
}

#[test]
fn upload_time_replaces_only_a_date_after_the_present() {
    // The writer's clock is two days ahead of the store's.
    let names = [delta(2, 9, MONDAY), full(10, MONDAY + 1)];
    let keys = names.each_ref().map(|name| format!("v2/{name}"));
    let uploaded = [MONDAY - 2 * DAY, MONDAY - 2 * DAY + 1].map(at);
    let uploads = keys.iter().map(String::as_str).zip(uploaded);
    let listing = listing(&names).with_upload_times(&uploads.collect());
    let deletions = |now| decide(&listing, &policy(limit(1), DAY), at(now).into()).len();

    assert_eq!(deletions(MONDAY - 1), 1);
    assert_eq!(deletions(MONDAY), 0);
}

#[test]
fn successor_is_the_oldest_remaining_full_snapshot_with_every_deleted_revision() {
    let names = [
        full(10, MONDAY),
        delta(11, 20, MONDAY + 1),
        delta(21, 25, MONDAY + 2),
        format!("Full-00000000-00000028-{}.zst", MONDAY + 3),
        full(30, MONDAY + 4),
        full(40, MONDAY + 5),
    ];
    let listing = listing(&names);
    let successor_of = |deleted: &[usize]| {
        let deleted: Vec<Key> = deleted.iter().map(|&index| key(&names[index])).collect();
        successor(&listing, &deleted).map(|full| full.key.name.to_string())
    };

    assert_eq!(successor_of(&[1]), Some(names[4].clone()));
    assert_eq!(successor_of(&[0, 1, 4]), Some(names[5].clone()));
    assert_eq!(successor_of(&[5]), None);
}
