//! Checks by content that the snapshots of a restore belong to one history.
//!
//! Two clusters can write to one timeline before either notices, and stores without timeline records may contain
//! anything. Names and clocks only select the snapshots to compare: a former leader also writes late and overlapping
//! deltas, but with the same events.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;

use super::{ReadSoFar, Refusal};
use crate::agreement::{Agreement, Comparison, first, last};
use crate::listing::{Chain, Listing, Object};
use crate::names::{Key, Kind};

/// Returns the last undisputed revision and the refusal, if overlapping snapshots differ within the chain.
///
/// # Errors
/// Returns a missing comparison.
pub(super) fn dispute(
    intact: &Listing,
    chain: &Chain,
    known: &ReadSoFar,
) -> Result<Option<(Revision, Refusal)>, Comparison> {
    let straddling = chain
        .deltas
        .first()
        .filter(|it| first(&it.object) <= chain.from);
    let mut pairs = intact.overlaps();
    // A delta that starts right after the base may continue any delta that ends there.
    pairs.retain(|(delta, _)| {
        last(delta) > chain.from || (last(delta) == chain.from && straddling.is_none())
    });
    pairs.extend(straddling.map(|it| (&it.object, &chain.base)));
    let shared_from =
        |one: &Object, other: &Object| first(one).max(first(other)).max(chain.from.next());
    pairs.sort_by_key(|(one, other)| shared_from(one, other));
    let (mut limit, mut found) = (chain.to, None);
    for (one, other) in pairs {
        if shared_from(one, other) <= limit
            && let Agreement::Other(revision) = compare(one, other, known)?
            && revision <= limit
        {
            limit = Revision::new(revision.get() - 1).map_or(chain.from, |it| it.max(chain.from));
            found = Some(Refusal::Disputed {
                one: Box::new(one.key.clone()),
                other: Box::new(other.key.clone()),
                revision,
                reached: limit,
            });
        }
    }
    Ok(found.map(|refusal| (limit, refusal)))
}

/// Returns a refusal if a snapshot that is newer than a full snapshot with a higher revision belongs to another
/// history. That history probably has the latest data.
///
/// # Errors
/// Returns a missing comparison.
pub(super) fn second_history(
    listing: &Listing,
    chain: &Chain,
    known: &ReadSoFar,
) -> Result<Option<Refusal>, Comparison> {
    if let Some(refusal) = check_suspects(listing, chain.to, known)? {
        return Ok(Some(refusal));
    }
    let above = listing.bases().map(|it| &it.key);
    let above: BTreeSet<&Key> = above.take_while(|it| **it != chain.base.key).collect();
    if above.is_empty() {
        return Ok(None);
    }
    check_suspects(&listing.without(|key| above.contains(key)), chain.to, known)
}

fn check_suspects(
    listing: &Listing,
    through: Revision,
    known: &ReadSoFar,
) -> Result<Option<Refusal>, Comparison> {
    let Some(base) = listing.bases().next() else {
        return Ok(None);
    };
    let suspects: BTreeSet<&Object> = listing.newer_with_lower_revision().collect();
    let mut cleared: Vec<&Object> = Vec::new();
    for &suspect in suspects.iter().rev().filter(|it| first(it) <= through) {
        let later = || {
            cleared
                .iter()
                .rev()
                .filter(|it| it.key.name.created() >= suspect.key.name.created())
        };
        // A wrong clock nominates a long run of deltas, and each comparison with the base scans the database.
        let is_continued = !is_full(suspect)
            && later().any(|it| !is_full(it) && first(it) == last(suspect).next());
        let agreement = if is_continued {
            Agreement::Same
        } else {
            // Suspects cannot clear each other, because they may all belong to the second history.
            let overlaps = |it: &&Object| {
                !is_full(it) && first(it) <= last(suspect) && first(suspect) <= last(it)
            };
            let deltas = listing
                .snapshots()
                .iter()
                .rev()
                .filter(overlaps)
                .filter(|it| !suspects.contains(it));
            first_verdict(suspect, std::iter::once(base).chain(deltas), known)?
        };
        // The writer of a recorded timeline would have started a new one on divergence.
        let needs_proof = !listing.timeline().is_recorded && later().next().is_none();
        let (newest, younger) = (Box::new(base.key.clone()), Box::new(suspect.key.clone()));
        match agreement {
            Agreement::Same => cleared.push(suspect),
            Agreement::Other(at) if at <= through => {
                return Ok(Some(Refusal::TwoHistories { newest, younger }));
            }
            Agreement::Unknown if needs_proof => {
                return Ok(Some(Refusal::Unproven { newest, younger }));
            }
            Agreement::Other(_) | Agreement::Unknown => {}
        }
    }
    Ok(None)
}

fn first_verdict<'a>(
    suspect: &Object,
    witnesses: impl Iterator<Item = &'a Object>,
    known: &ReadSoFar,
) -> Result<Agreement, Comparison> {
    for witness in witnesses.filter(|it| known.is_usable(it) && known.is_usable(suspect)) {
        let agreement = compare(suspect, witness, known)?;
        if agreement != Agreement::Unknown {
            return Ok(agreement);
        }
    }
    Ok(Agreement::Unknown)
}

fn compare(object: &Object, witness: &Object, known: &ReadSoFar) -> Result<Agreement, Comparison> {
    let comparison = Comparison::of(object, witness);
    let assumed = known.trusts_names.then_some(Agreement::Unknown);
    known
        .compared
        .get(&comparison)
        .copied()
        .or(assumed)
        .ok_or(comparison)
}

fn is_full(object: &Object) -> bool {
    object.key.name.kind() == Kind::Full
}
