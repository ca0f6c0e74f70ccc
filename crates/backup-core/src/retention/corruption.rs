//! Retention of the full snapshots of a member whose database is corrupt.
//!
//! Such a snapshot supersedes no intact snapshot and no delta (see [`super::exclusions`]), so the last intact chain keeps growing
//! until the member is repaired. The corrupt snapshots still expire by the policy, because each takes the space of a database.

use std::collections::BTreeMap;

use crate::listing::Listing;
use crate::names::Key;

/// What the download of a snapshot has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    Intact,
    /// The object has changed since its upload, so another upload from the same member can be intact.
    CorruptInStore,
    /// The checksum is valid, so the member's database was corrupt.
    CorruptAtSource {
        is_restorable: bool,
    },
}

impl Integrity {
    /// Returns whether a member should take a new full snapshot because the newest one has this integrity. A member that has taken
    /// that snapshot itself would only store the same corruption again.
    pub fn is_repaired_by_new_snapshot(self, is_own_snapshot: bool) -> bool {
        match self {
            Self::Intact => false,
            Self::CorruptInStore => true,
            Self::CorruptAtSource { .. } => !is_own_snapshot,
        }
    }
}

/// Returns the `expired` snapshots that were corrupt at their source. The newest restorable one stays, because the deltas of the
/// intact chain may not reach its revision.
pub fn expired_corrupt_fulls(
    listing: &Listing,
    expired: &[Key],
    checked: &BTreeMap<Key, Integrity>,
) -> Vec<Key> {
    let restorable = Integrity::CorruptAtSource {
        is_restorable: true,
    };
    let newest_restorable = listing
        .all_snapshots()
        .map(|snapshot| &snapshot.key)
        .rfind(|key| checked.get(key) == Some(&restorable));

    expired
        .iter()
        .filter(|key| matches!(checked.get(key), Some(Integrity::CorruptAtSource { .. })))
        .filter(|key| Some(*key) != newest_restorable)
        .cloned()
        .collect()
}
