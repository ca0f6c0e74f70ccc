//! Detects a second history that has lower revisions but more recent data.
//!
//! A restore prefers the highest revision. That is wrong if etcd was set back to an earlier revision and continued to write
//! to the same timeline, which can happen in any store without timeline records. The symptom is a *suspect*: a snapshot
//! that was taken well after the highest full snapshot, but starts below it.
//!
//! A former leader that writes a delta late, or a wrong clock, has the same symptom, but with the same events. Names and
//! clocks therefore only select the suspects. Each suspect is compared with *witnesses*, which are other snapshots of the
//! same revisions, and is *cleared* if the events agree.
//!
//! Accepting data loss does not override these refusals. The user has to choose the history by naming a base.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;

use super::{NoRoute, ReadSoFar, Refusal};
use crate::agreement::{Agreement, Comparison};
use crate::listing::{Chain, Listing, Object};
use crate::names::Key;

/// Fails if a suspect belongs to another history, because that history probably has the latest data.
pub(super) fn require_single_history(
    listing: &Listing,
    chain: &Chain,
    known: &ReadSoFar,
) -> Result<(), NoRoute> {
    check_suspects(listing, chain.to, known)?;

    // Suspects are relative to the highest full snapshot. A chain on a lower base has suspects of its own.
    let higher_bases: BTreeSet<&Key> = listing
        .bases()
        .map(|base| &base.key)
        .take_while(|key| **key != chain.base.key)
        .collect();
    if higher_bases.is_empty() {
        return Ok(());
    }

    let without_higher_bases = listing.without(|key| higher_bases.contains(key));
    check_suspects(&without_higher_bases, chain.to, known)
}

/// Checks the suspects of the highest full snapshot. Histories that diverge after `last_restored` do not affect the restore.
fn check_suspects(
    listing: &Listing,
    last_restored: Revision,
    known: &ReadSoFar,
) -> Result<(), NoRoute> {
    let Some(base) = listing.bases().next() else {
        return Ok(());
    };
    let suspects: BTreeSet<&Object> = listing.newer_with_lower_revision().collect();
    let mut cleared = ClearedSuspects::default();

    for &suspect in suspects.iter().rev() {
        if suspect.first_revision() > last_restored {
            continue;
        }

        let agreement = if cleared.has_successor_of(suspect) {
            Agreement::Same
        } else {
            // Suspects cannot be witnesses, because they may all belong to the second history.
            let deltas =
                overlapping_deltas(listing, suspect).filter(|delta| !suspects.contains(delta));
            compare_with_witnesses(suspect, base, deltas, known)?
        };

        let newest = Box::new(base.key.clone());
        let younger = Box::new(suspect.key.clone());
        match agreement {
            Agreement::Same => cleared.0.push(suspect),
            Agreement::DiffersAt(revision) if revision <= last_restored => {
                return Err(Refusal::TwoHistories { newest, younger }.into());
            }
            Agreement::Unknown if needs_proof(listing, suspect, &cleared) => {
                return Err(Refusal::Unproven { newest, younger }.into());
            }
            Agreement::DiffersAt(_) | Agreement::Unknown => {}
        }
    }
    Ok(())
}

#[derive(Default)]
struct ClearedSuspects<'a>(Vec<&'a Object>);

impl ClearedSuspects<'_> {
    fn not_older_than(&self, suspect: &Object) -> impl Iterator<Item = &Object> {
        let last_cleared_first = self.0.iter().rev().copied();
        last_cleared_first
            .filter(|cleared| cleared.key.name.created() >= suspect.key.name.created())
    }

    /// Returns whether a cleared delta directly continues a suspect delta, which clears the suspect without a read. A wrong
    /// clock makes a long run of deltas suspect, and each comparison with the base scans the database.
    fn has_successor_of(&self, suspect: &Object) -> bool {
        let next_revision = suspect.last_revision().next();
        suspect.is_delta()
            && self
                .not_older_than(suspect)
                .any(|cleared| cleared.is_delta() && cleared.first_revision() == next_revision)
    }
}

/// Returns whether an inconclusive comparison blocks the restore. The writer of a recorded timeline would have started a
/// new one on divergence. A cleared snapshot that is at least as recent shows that the history of the base was still in use.
fn needs_proof(listing: &Listing, suspect: &Object, cleared: &ClearedSuspects<'_>) -> bool {
    !listing.timeline().is_recorded && cleared.not_older_than(suspect).next().is_none()
}

/// Returns the deltas that share a revision with the suspect, highest first.
fn overlapping_deltas<'a>(
    listing: &'a Listing,
    suspect: &Object,
) -> impl Iterator<Item = &'a Object> {
    listing.snapshots().iter().rev().filter(|snapshot| {
        snapshot.is_delta()
            && snapshot.first_revision() <= suspect.last_revision()
            && suspect.first_revision() <= snapshot.last_revision()
    })
}

/// Compares a suspect with the base, and with the deltas if the base cannot decide. Compaction may have removed the events
/// from a full snapshot, and a corrupt object cannot be compared.
fn compare_with_witnesses<'a>(
    suspect: &Object,
    base: &Object,
    deltas: impl Iterator<Item = &'a Object>,
    known: &ReadSoFar,
) -> Result<Agreement, Comparison> {
    if !known.is_usable(suspect) {
        return Ok(Agreement::Unknown);
    }

    let deltas = deltas.filter(|delta| known.is_usable(delta));
    if known.is_usable(base) {
        match known.agreement(suspect, base)? {
            Agreement::Same if suspect.last_revision() <= known.compaction_revision(base) => {
                return confirm_partial_match(suspect, base, deltas, known);
            }
            agreement @ (Agreement::Same | Agreement::DiffersAt(_)) => return Ok(agreement),
            Agreement::Unknown => {}
        }
    }

    for delta in deltas {
        let agreement = known.agreement(suspect, delta)?;
        if agreement != Agreement::Unknown {
            return Ok(agreement);
        }
    }
    Ok(Agreement::Unknown)
}

/// Checks a suspect that matches the remaining rows of a compacted base. Those rows may all precede the divergence, whereas
/// a delta has every event. The match stands if no delta can be read, so the second history then goes undetected.
fn confirm_partial_match<'a>(
    suspect: &Object,
    base: &Object,
    deltas: impl Iterator<Item = &'a Object>,
    known: &ReadSoFar,
) -> Result<Agreement, Comparison> {
    for delta in deltas.filter(|delta| !known.skipped.contains_key(&delta.key)) {
        match known.agreement(suspect, delta)? {
            Agreement::Same => break,
            Agreement::Unknown => {}
            difference @ Agreement::DiffersAt(_) => {
                // A delta that differs from the base too is no evidence of the base's history.
                if !matches!(known.agreement(delta, base)?, Agreement::DiffersAt(_)) {
                    return Ok(difference);
                }
            }
        }
    }
    Ok(Agreement::Same)
}
