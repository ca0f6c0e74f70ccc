//! Checks that the overlapping deltas along a chain have the same events. The base is compared only with the first delta
//! of the chain, and only if that delta starts inside the base.
//!
//! During a leader change, the former and the new leader both back up some revisions. Their deltas overlap, and agree.
//!
//! Two clusters can also write to one timeline before either notices. They use the same revision numbers for different
//! writes, so a chain that is built from names could mix them into a state that neither cluster ever had. Only the base
//! and the revisions before the first difference are then safe to restore.
//!
//! Snapshots that are merely adjacent are checked by [`continuity`](super::continuity) during the replay. Comparing the base with
//! a delta that ends there would not show which cluster wrote the next delta, and would cost most restores another download.

use druid_etcd_format::Revision;

use super::{NoRoute, Read, ReadSoFar, Refusal};
use crate::agreement::Agreement;
use crate::listing::{Chain, Listing, Object};

/// Two snapshots that differ within a chain.
pub(super) struct Dispute {
    pub(super) last_undisputed: Revision,
    pub(super) refusal: Refusal,
}

/// A delta, and another snapshot that has some of the same revisions.
struct Overlap<'a> {
    delta: &'a Object,
    witness: &'a Object,
}

impl Overlap<'_> {
    /// Returns the first revision that a difference could remove from the chain. The base is a state of one cluster, so
    /// its own revisions are never affected.
    fn first_affected_revision(&self, chain: &Chain) -> Revision {
        let first_shared = self
            .delta
            .first_revision()
            .max(self.witness.first_revision());
        first_shared.max(chain.from.next())
    }
}

/// Returns the earliest dispute within the chain. An inconclusive comparison is no dispute.
///
/// # Errors
/// Requests all missing comparisons at once, because planning again after each would take quadratic time.
pub(super) fn find_dispute(
    intact: &Listing,
    chain: &Chain,
    known: &ReadSoFar,
) -> Result<Option<Dispute>, NoRoute> {
    let mut last_undisputed = chain.to;
    let mut dispute = None;
    let mut missing = Vec::new();

    for overlap in overlaps_along(intact, chain) {
        if overlap.first_affected_revision(chain) > last_undisputed {
            break;
        }

        let agreement = known.agreement(overlap.delta, overlap.witness);
        if let Err(comparison) = agreement {
            missing.push(comparison);
        } else if let Ok(Agreement::DiffersAt(revision)) = agreement
            && revision <= last_undisputed
        {
            let last_equal = Revision::new(revision.get() - 1).unwrap_or(chain.from);
            last_undisputed = last_equal.max(chain.from);

            let refusal = Refusal::Disputed {
                one: Box::new(overlap.delta.key.clone()),
                other: Box::new(overlap.witness.key.clone()),
                revision,
                reached: last_undisputed,
            };
            dispute = Some(Dispute {
                last_undisputed,
                refusal,
            });
        }
    }

    if missing.is_empty() {
        Ok(dispute)
    } else {
        Err(Read::Compare(missing).into())
    }
}

/// Returns the overlaps from the base of the chain on, ordered by the first revision that they affect.
fn overlaps_along<'a>(intact: &'a Listing, chain: &'a Chain) -> Vec<Overlap<'a>> {
    let mut overlaps: Vec<Overlap<'a>> = intact
        .overlaps()
        .into_iter()
        .map(|(delta, witness)| Overlap { delta, witness })
        .collect();

    if let Some(first) = chain.deltas.first()
        && first.object.first_revision() <= chain.from
    {
        // The first delta starts inside the base, so the two can be compared directly.
        overlaps.retain(|overlap| overlap.delta.last_revision() > chain.from);
        overlaps.push(Overlap {
            delta: &first.object,
            witness: &chain.base,
        });
    } else {
        // A delta that starts right after the base may continue any delta that ends there, so those must agree too.
        overlaps.retain(|overlap| overlap.delta.last_revision() >= chain.from);
    }

    overlaps.sort_by_key(|overlap| overlap.first_affected_revision(chain));
    overlaps
}
