//! Retention in a store where a restore cannot use every listed snapshot, because some are corrupt or have a tag that
//! excludes them from restores.
//!
//! [`decide`] sees only the listing, so it lets such a snapshot supersede the last usable chain. The caller narrows that
//! result with this module, which adds no deletion.

use std::collections::BTreeSet;

use super::{Clocks, Policy, decide};
use crate::listing::Listing;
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
