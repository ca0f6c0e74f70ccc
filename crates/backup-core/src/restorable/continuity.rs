//! Checks that each delta of a chain continues the snapshot before it.
//!
//! Two clusters that write to one timeline can store adjacent snapshots, which have no revision in common for
//! [`overlaps`](super::overlaps) to compare. A delta therefore records the fingerprint of the revision before it. The deltas of
//! etcd-backup-restore and of druid 0.1.0 lack it, and pass.

use std::collections::BTreeMap;

use druid_etcd_format::Revision;
use thiserror::Error;

use super::prediction::request_latest;
use super::{Loss, ReadSoFar, RestoreRequest, predict};
use crate::history::Fingerprint;
use crate::listing::{Chain, Listing};
use crate::names::Key;

/// The fingerprints on both ends of an intact delta. A full snapshot has only the last one.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeltaEnds {
    pub continues: Option<Fingerprint>,
    pub last: Option<Fingerprint>,
}

/// Two adjacent snapshots of different histories.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{delta} follows other changes at revision {revision} than those in {earlier}, so two clusters may have written to this store"
)]
pub struct Discontinuity {
    earlier: Key,
    delta: Key,
    revision: Revision,
}

/// The last snapshot that a replay has applied.
#[derive(Clone, Copy, Debug)]
pub struct ChainEnd<'a> {
    snapshot: &'a Key,
    last: Option<Fingerprint>,
}

impl<'a> ChainEnd<'a> {
    pub fn new(base: &'a Key, last: Option<Fingerprint>) -> Self {
        Self {
            snapshot: base,
            last,
        }
    }

    /// A delta that starts earlier overlaps the chain, and is compared by its events.
    pub fn extend(&mut self, delta: &'a Key, ends: DeltaEnds) -> Result<(), Box<Discontinuity>> {
        if let Some((last, continued)) = self.last.zip(ends.continues)
            && last.revision == continued.revision
            && last != continued
        {
            return Err(Box::new(Discontinuity {
                earlier: self.snapshot.clone(),
                delta: delta.clone(),
                revision: last.revision,
            }));
        }

        self.snapshot = delta;
        self.last = ends.last;
        Ok(())
    }
}

/// Records the snapshots that a restore of the latest revision would skip, for a caller that has read all `ends` already.
pub fn record_discontinuities(
    listing: &Listing,
    ends: &BTreeMap<Key, DeltaEnds>,
    known: &mut ReadSoFar,
) {
    let Ok(request) = request_latest(listing, Loss::Accepted) else {
        return;
    };

    // Each round removes a snapshot of the chain, so the loop ends.
    while let Ok(route) = predict(listing, known, Loss::Accepted)
        && let Err(found) = require_continuous(&route.chain, ends)
    {
        let skipped = request.snapshot_to_skip(&found, known);
        known.damaged.insert(skipped, found.to_string());
    }
}

fn require_continuous(
    chain: &Chain,
    ends: &BTreeMap<Key, DeltaEnds>,
) -> Result<(), Box<Discontinuity>> {
    let ends_of = |key| ends.get(key).copied().unwrap_or_default();

    let mut end = ChainEnd::new(&chain.base.key, ends_of(&chain.base.key).last);
    for delta in &chain.deltas {
        end.extend(&delta.object.key, ends_of(&delta.object.key))?;
    }
    Ok(())
}

impl RestoreRequest {
    /// Returns the snapshot without which the restore tries again.
    ///
    /// An older base may lead to the delta through the history of its writer, which has the latest writes. Otherwise the chain
    /// ends before the delta, which is a loss.
    pub fn snapshot_to_skip(&self, found: &Discontinuity, known: &ReadSoFar) -> Key {
        let mut from_earlier = self
            .eligible_bases(known)
            .skip_while(|base| base.key != found.earlier);
        let has_older_base = from_earlier.nth(1).is_some();
        if has_older_base {
            found.earlier.clone()
        } else {
            found.delta.clone()
        }
    }
}
