//! Prefers another chain to a base that is restorable, but lacks revisions, users or roles.
//!
//! The other chain is used only if it reaches as far. It loses no change of users, because a restore takes those from the newest
//! full snapshot.

use druid_etcd_format::scan::Findings;

use super::{ReadSoFar, RestoreRequest, RestoreStep, Route};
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
        if !may_replace(&by_names, route) {
            return None;
        }

        let step = self.plan(&complete).ok()?;
        may_replace(&step, route).then_some(step)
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

fn may_replace(step: &RestoreStep, original: &Route) -> bool {
    let RestoreStep::Replay(other) = step else {
        return true;
    };

    // The revision of a corrupt base can be too high, so a chain that reaches its target need not reach that revision.
    other.lost.is_none() || other.chain.to >= original.chain.to
}
