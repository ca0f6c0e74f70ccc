//! Prefers another chain to a base that is restorable, but lacks revisions, users or roles.
//!
//! Such a base is better than no restore, so no rule here refuses. The other chain is used only if it loses nothing that the base
//! has: it reaches as far, and its base has the same users and roles, which no delta records.

use druid_etcd_format::scan::Findings;

use super::{ReadSoFar, RestoreRequest, RestoreStep, Route};
use crate::listing::{Chain, Listing};
use crate::names::Key;

/// Describes what the corruption in a base means for the data that is restored from that base.
pub fn describe_corrupt_base(base: &Key, findings: &Findings) -> String {
    let consequence = if findings.make_restore_incomplete() {
        "that data is missing or wrong after a restore, because no other snapshot replaces this one"
    } else {
        "a restore does not use the corrupt part"
    };
    format!("{base} is corrupt ({findings}); {consequence}")
}

/// Returns a corrupt full snapshot that `chain` passes, and that has other users or roles than the chain's base. No delta
/// records that change, so a restore of the chain lacks it.
pub fn skipped_change_of_users(listing: &Listing, chain: &Chain, known: &ReadSoFar) -> Option<Key> {
    let restored = *known.auth.get(&chain.base.key)?;
    let has_other_users = |key: &&Key| {
        let auth = known.auth.get(key);
        auth.is_some_and(|auth| auth.differs_from(restored))
    };

    listing
        .bases()
        .map(|base| &base.key)
        .take_while(|key| **key != chain.base.key)
        .filter(|key| key.name.last() <= chain.to)
        .filter(|key| known.damaged.contains_key(key))
        .find(has_other_users)
        .cloned()
}

impl RestoreRequest {
    /// Returns the next step toward a complete replacement for `route`, or `None` if the route stays.
    pub(super) fn avoid_incomplete_base(
        &self,
        route: &Route,
        known: &ReadSoFar,
    ) -> Option<RestoreStep> {
        if !known
            .incomplete()
            .any(|(key, _)| *key == route.chain.base.key)
        {
            return None;
        }
        let complete = without_incomplete_bases(known);

        // Each candidate costs the download of a database, so the names of the snapshots must promise a replacement first.
        let by_names = self.plan(&complete.trusting_names(&self.listing)).ok()?;
        if !may_replace(&by_names, route, known) {
            return None;
        }

        let step = self.plan(&complete).ok()?;
        may_replace(&step, route, known).then_some(step)
    }
}

/// A skipped object counts as unusable too, so that an archived snapshot or a missing key does not fail the restore.
fn without_incomplete_bases(known: &ReadSoFar) -> ReadSoFar {
    let incomplete = known
        .incomplete()
        .map(|(key, findings)| (key.clone(), findings.to_string()));

    let mut complete = known.clone();
    complete.damaged.extend(incomplete);
    complete.damaged.extend(known.skipped.clone());
    complete
}

fn may_replace(step: &RestoreStep, original: &Route, known: &ReadSoFar) -> bool {
    let RestoreStep::Replay(other) = step else {
        return true;
    };

    // The revision of a corrupt base can be too high, so a chain that reaches its target need not reach that revision.
    let reaches_as_far = other.lost.is_none() || other.chain.to >= original.chain.to;
    reaches_as_far && !has_other_users(other, original, known)
}

/// Corruption can hide the state of the original base, which then is no reason to keep that base.
fn has_other_users(other: &Route, original: &Route, known: &ReadSoFar) -> bool {
    let auth_of = |route: &Route| known.auth.get(&route.chain.base.key);
    match (auth_of(original), auth_of(other)) {
        (Some(original), Some(other)) => original.differs_from(*other),
        (None, _) | (_, None) => false,
    }
}
