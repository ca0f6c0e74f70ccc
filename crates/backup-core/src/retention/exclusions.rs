//! Retention in a store where a restore cannot use every listed snapshot, because some are corrupt or have a tag that
//! excludes them from restores.
//!
//! [`decide`] sees only the listing, so it lets such a snapshot supersede the last usable chain. The caller narrows that
//! result with the functions of this module. Neither function adds a deletion.

use std::collections::BTreeSet;

use super::{ABANDONED_RETENTION, Clocks, Policy, decide};
use crate::listing::{Listing, Object};
use crate::names::Key;

/// Returns the snapshots of `listing` that may be deleted although a restore can use only those in `usable`:
///
/// - the usable snapshots that have expired even if the unusable ones do not count, and
/// - the unusable snapshots that precede the newest usable full snapshot.
pub fn deletable_despite_exclusions(
    listing: &Listing,
    usable: &Listing,
    policy: &Policy,
    now: Clocks,
) -> BTreeSet<Key> {
    let Some(newest_usable_full) = usable.bases().find(|full| full.readable()) else {
        return BTreeSet::new();
    };

    let expired_usable = decide(usable, policy, now)
        .into_iter()
        .map(|deletion| deletion.key);

    let usable_keys: BTreeSet<&Key> = usable
        .all_snapshots()
        .map(|snapshot| &snapshot.key)
        .collect();
    let superseded_unusable = listing
        .all_snapshots()
        .map(|snapshot| &snapshot.key)
        .filter(|key| !usable_keys.contains(key) && precedes(key, &newest_usable_full.key));

    expired_usable.chain(superseded_unusable.cloned()).collect()
}

/// Compares two snapshots in the order of a listing: by revision, and then by time.
fn precedes(snapshot: &Key, other: &Key) -> bool {
    (snapshot.name.last(), snapshot.name.created()) < (other.name.last(), other.name.created())
}

/// Returns the snapshots to keep in case all those with unreadable tags are excluded.
///
/// A restore uses such snapshots, so they expire as usual and displace others. A user who grants the missing permission may
/// then find them excluded. Therefore, `known_usable` also keeps what the policy would keep without them. That ends after
/// [`ABANDONED_RETENTION`], because a scanner may tag every new snapshot.
pub fn kept_in_case_of_exclusions(
    known_usable: &Listing,
    policy: &Policy,
    now: Clocks,
) -> BTreeSet<Key> {
    // Without a full snapshot, the deltas would restore nothing.
    if !known_usable.bases().any(Object::readable) {
        return BTreeSet::new();
    }

    let deletions = decide(known_usable, policy, now);
    let expired: BTreeSet<&Key> = deletions.iter().map(|deletion| &deletion.key).collect();
    let age = |snapshot: &Object| now.earlier().duration_since(known_usable.date(snapshot));

    known_usable
        .all_snapshots()
        .filter(|snapshot| age(snapshot) <= ABANDONED_RETENTION && !expired.contains(&snapshot.key))
        .map(|snapshot| snapshot.key.clone())
        .collect()
}
