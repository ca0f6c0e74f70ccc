//! The checks that a copy must pass before it changes the destination. They only read from the stores.

use std::collections::BTreeSet;
use std::path::Path;

use druid_backup_core::copying::{CopyPlan, DestinationInUse, Stores};
use druid_backup_core::listing::{Listing, Refusal};
use druid_backup_core::names::Key;
use druid_backup_core::retention::Integrity;
use druid_backup_core::timeline::TimelineId;
use druid_store::location::Location;
use thiserror::Error;

use super::CopyError;
use crate::restore::copy_object::has_valid_checksum;
use crate::restore::integrity;

/// Why the latest revision of the source cannot be restored.
#[derive(Debug, Error)]
pub enum SourceDefect {
    #[error(transparent)]
    NoChain(Refusal),
    #[error("{0} is corrupt")]
    Corrupt(Box<Key>),
}

/// Returns the destination's snapshots that the copy would hide, overwrite or delete, ordered by revision.
pub(super) async fn endangered_snapshots(
    plan: &CopyPlan,
    to: &Location,
) -> Result<Vec<Key>, CopyError> {
    let mut endangered = plan.own_snapshots.clone();
    endangered.extend(plan.conflicting.iter().cloned());

    // An incomplete copy fails its checksum. An intact object with another size is a different backup.
    for object in &plan.size_mismatches {
        if has_valid_checksum(to.clone(), object.clone()).await?? {
            endangered.push(object.key.clone());
        }
    }

    endangered.sort_by_key(|key| (key.name.last(), key.clone()));
    endangered.dedup();
    Ok(endangered)
}

/// Refuses a destination that has backups or timelines of its own.
pub(super) fn require_unused(plan: &CopyPlan, endangered: &[Key]) -> Result<(), CopyError> {
    if let Some(refusal) = DestinationInUse::find(endangered) {
        return Err(refusal.into());
    }
    if let Some(&newest) = plan.own_timelines.last() {
        return Err(newest.into());
    }
    Ok(())
}

/// Returns the source's timelines that restores depend on once the conflicting snapshots are deleted: the current timeline,
/// and every other active timeline with a conflict, because each of two writers restores its own timeline.
pub(super) fn replacing_timelines(plan: &CopyPlan, stores: &Stores<'_>) -> BTreeSet<TimelineId> {
    if plan.conflicting.is_empty() {
        return BTreeSet::new();
    }

    let with_conflicts: BTreeSet<TimelineId> = plan
        .conflicting
        .iter()
        .map(|key| stores.destination.timelines().owner(key))
        .collect();

    let mut replacing = BTreeSet::from([stores.source.timeline().id]);
    for active in stores.source.timelines().active() {
        if with_conflicts.contains(&active.id) {
            replacing.insert(active.id);
        }
    }
    replacing
}

/// Downloads and verifies the newest chain of the timeline that is selected in `source`.
///
/// Conflicting snapshots are deleted before the copy, or an interruption would mix two histories. The verification in
/// transit would therefore find a corrupt source only after the destination has lost its backups.
pub(super) async fn require_restorable(
    from: &Location,
    source: &Listing,
    temporary: &Path,
) -> Result<(), CopyError> {
    let chain = source.newest().map_err(SourceDefect::NoChain)?;

    let mut snapshots: Vec<_> = chain.deltas.into_iter().map(|delta| delta.object).collect();
    snapshots.push(chain.base);

    for snapshot in snapshots {
        if from.store.keys().is_none() && snapshot.key.name.is_encrypted() {
            return Err(CopyError::UnverifiableSource);
        }
        let (integrity, _) =
            integrity::check(from.clone(), snapshot.clone(), temporary.to_owned()).await??;
        if integrity != Integrity::Intact {
            return Err(SourceDefect::Corrupt(Box::new(snapshot.key)).into());
        }
    }
    Ok(())
}
