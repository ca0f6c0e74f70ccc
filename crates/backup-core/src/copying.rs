//! Decides which snapshots to copy between backup stores, and in which order.
//!
//! # Invariant
//!
//! A copy never deletes, overwrites or hides a backup that only the destination has had, unless the user accepts that
//! loss. After a complete copy, both stores restore the same data, unless the destination has a newer timeline, which
//! causes a warning. A run with nothing to copy is the exception: it reports no difference, even if the destination has
//! later backups. The source is only read.
//!
//! Merely adding objects can lose data, because a restore takes the highest revision of the newest timeline. A cluster
//! that uses the destination would then restore the source's data. [`plan`] therefore reports the following findings, and
//! the caller acts on them before it writes anything:
//!
//! | Finding at the destination | By default | With `--accept-loss` |
//! |---|---|---|
//! | Snapshots or timelines that the source never had: [`in_use`] | refuse | keep them, and copy |
//! | A record with the ID of another history of the source: [`in_use`] | refuse | store the source's record |
//! | Snapshots that a restore would mix with the copies: [`conflicts`] | refuse | verify the source, then **delete** them |
//! | Snapshots that a copied record would move to another timeline: [`stale`] | refuse | refuse |
//! | An intact snapshot with a source's name but another size, unless it is an earlier copy | refuse | **overwrite** it |
//! | A copy that is larger than its encrypted original, if no key can verify the original | keep it, and fail | keep it, and fail |
//! | Any other difference in size, including a size that only one store lists | **overwrite** it | **overwrite** it |
//!
//! If there is nothing to copy, the caller neither refuses nor deletes anything. A copy is not a mirror: the snapshots
//! that garbage collection has deleted at the source stay at the destination.
//!
//! # Order
//!
//! A copy can be interrupted after any object, so the caller writes in this order:
//!
//! 1. The [manifest](super::copied), so that the next run recognizes every object of this run as a copy.
//! 2. The timeline records, because they assign the snapshots to timelines.
//! 3. The snapshots of the current timeline, so that an interrupted copy does not make an abandoned timeline the current
//!    one. Until the first of them arrives, an earlier copy stays current, even if the source has abandoned its timeline.
//! 4. The snapshots of the other timelines.
//!
//! A *stream* is a full snapshot and the deltas up to the next full snapshot. The streams of one step may be copied in
//! parallel. Each stream is copied in restore order, so the destination is restorable after an interruption.

mod conflicts;
mod in_use;
mod stale;
mod streams;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

pub use in_use::{DestinationInUse, OwnTimeline};
pub use stale::StaleSnapshots;

use super::copied::Manifest;
use super::listing::{Listing, Object};
use super::names::{Key, Layout, Name, Prefix};
use super::timeline::Timeline;
use streams::Stream;

/// The number of newest full snapshots among which the final snapshot must be.
const FINAL_SNAPSHOT_CANDIDATES: usize = 4;

/// Full snapshots taken within this time after the final snapshot do not invalidate it.
const FINAL_SNAPSHOT_GRACE_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// Limits never exclude the newest chain of an active timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `--max-backups-to-copy`: the number of newest streams to copy.
    pub streams: Option<usize>,
    /// `--max-backup-age`: a stream is skipped if all its objects are older, because its deltas need their base.
    pub age: Option<SignedDuration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotCopy {
    pub from: Object,
    /// The destination key.
    pub to: Key,
}

/// The listings and copy manifests of both stores.
#[derive(Clone, Copy, Debug)]
pub struct Stores<'a> {
    pub source: &'a Listing,
    /// Objects previously copied into the source.
    pub source_manifest: &'a Manifest,
    pub destination: &'a Listing,
    /// Objects previously copied into the destination.
    pub destination_manifest: &'a Manifest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyPlan {
    /// The timelines whose records the destination needs before any snapshot.
    pub records: Vec<Timeline>,
    /// The timelines whose records are corrupt or outdated at the destination. No snapshot depends on their repair.
    pub repairs: Vec<Timeline>,
    /// The streams of the current timeline, newest first.
    pub streams: Vec<Vec<SnapshotCopy>>,
    /// The streams of the other timelines, newest first.
    pub other_streams: Vec<Vec<SnapshotCopy>>,
    /// Number of objects that already exist at the destination.
    pub present: usize,
    /// Number of objects that the limits exclude.
    pub left_out: usize,
    /// Objects at the destination that the source never had, oldest first.
    pub own_snapshots: Vec<Key>,
    /// Timelines at the destination that belong to another cluster or history than the source's.
    pub own_timelines: Vec<OwnTimeline>,
    /// The snapshots that a restore would mix with the copies. Accepting their loss deletes them.
    pub conflicting: Vec<Key>,
    /// The snapshots that [`Self::records`] would move to another timeline. They always block the copy.
    pub stale: Option<StaleSnapshots>,
    /// Objects at the destination that match a source object in name but not in size, and are not in the manifest. Each
    /// is an incomplete copy or, if intact, the destination's own backup.
    pub size_mismatches: Vec<Object>,
    /// The manifest to write before copying. `None` if the existing manifest covers the plan.
    pub manifest: Option<Manifest>,
}

impl CopyPlan {
    /// Returns all snapshot copies, in order.
    pub fn copies(&self) -> impl Iterator<Item = &SnapshotCopy> {
        self.streams.iter().chain(&self.other_streams).flatten()
    }

    /// Returns whether the listings show backups or timelines of another cluster or history at the destination.
    pub fn is_destination_in_use(&self) -> bool {
        !self.own_snapshots.is_empty()
            || !self.own_timelines.is_empty()
            || !self.conflicting.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.repairs.is_empty() && self.copies().next().is_none()
    }
}

/// Plans a copy to the prefix `to`.
pub fn plan(stores: &Stores<'_>, to: &Prefix, limits: Limits, now: Timestamp) -> CopyPlan {
    let selection = streams::select(stores.source, limits, now);
    let own = in_use::find(stores);

    let mut plan = CopyPlan {
        left_out: selection.left_out,
        own_snapshots: own.snapshots,
        own_timelines: own.timelines,
        conflicting: conflicts::find(stores),
        manifest: next_manifest(stores, &selection.streams),
        ..CopyPlan::default()
    };
    plan_records(stores, &mut plan);
    plan_snapshots(stores, selection.streams, to, &mut plan);
    plan.stale = stale::find(stores, &plan.records);
    plan
}

/// Adds the timeline records that the destination lacks, or has with other content. Limits do not apply to records.
fn plan_records(stores: &Stores<'_>, plan: &mut CopyPlan) {
    for original in stores.source.timelines().recorded() {
        match stores.destination.timelines().get(original.id) {
            Some(existing)
                if existing.is_recorded && !in_use::records_contradict(existing, original) =>
            {
                // A record that is unreadable at the source must not replace its readable copy.
                if original.record.is_some() && existing.record != original.record {
                    plan.repairs.push(original.clone());
                }
            }
            Some(_) | None => plan.records.push(original.clone()),
        }
    }
}

/// Adds the snapshots that the destination lacks. An object with the same name and size is skipped without being read. A
/// different size usually indicates an incomplete or corrupt copy, which is replaced.
fn plan_snapshots(stores: &Stores<'_>, streams: Vec<Stream>, prefix: &Prefix, plan: &mut CopyPlan) {
    let copied_before = comparable_names(&stores.destination_manifest.snapshots);
    let at_destination: BTreeMap<Key, &Object> = stores
        .destination
        .all_snapshots()
        .map(|snapshot| (copy_key(&snapshot.key, prefix), snapshot))
        .collect();

    for stream in streams {
        let mut copies = Vec::new();
        for original in stream.snapshots {
            let key = copy_key(&original.key, prefix);
            if let Some(&existing) = at_destination.get(&key) {
                if existing.bytes == original.bytes {
                    plan.present += 1;
                    continue;
                }

                // Two clusters choose the same name if they store the same revisions in the same second.
                let are_sizes_known = existing.bytes.is_some() && original.bytes.is_some();
                if are_sizes_known && !copied_before.contains(&key.name) {
                    plan.size_mismatches.push(existing.clone());
                }
            }
            copies.push(SnapshotCopy {
                from: original,
                to: key,
            });
        }

        if copies.is_empty() {
            continue;
        }
        if stream.timeline == stores.source.timeline().id {
            plan.streams.push(copies);
        } else {
            plan.other_streams.push(copies);
        }
    }
}

/// Returns the key of a snapshot's copy. The suffix `.final` is dropped, the layout v1 becomes v2, and a separate
/// timeline keeps its directory.
fn copy_key(key: &Key, to: &Prefix) -> Key {
    let copy = Key::new(to, key.name.not_final());
    match key.layout {
        Layout::V1 { .. } | Layout::V2 => copy,
        Layout::Timeline(_) => copy.in_layout(key.layout),
    }
}

/// Returns a manifest with the source's records, the snapshots of `streams`, and the earlier copies that still exist.
/// Returns `None` if the existing manifest already lists all of them.
fn next_manifest(stores: &Stores<'_>, streams: &[Stream]) -> Option<Manifest> {
    let snapshots = streams.iter().flat_map(|stream| &stream.snapshots);
    let timelines = stores.source.timelines().recorded();
    let mut manifest = Manifest {
        snapshots: comparable_names(snapshots.map(|snapshot| &snapshot.key.name)),
        timelines: timelines.map(|timeline| timeline.id).collect(),
    };

    let earlier_snapshots = comparable_names(&stores.destination_manifest.snapshots);
    let earlier_timelines = &stores.destination_manifest.timelines;
    if manifest.snapshots.is_subset(&earlier_snapshots)
        && manifest.timelines.is_subset(earlier_timelines)
    {
        return None;
    }

    for name in snapshot_names(stores.destination).map(Name::not_final) {
        if earlier_snapshots.contains(&name) {
            manifest.snapshots.insert(name);
        }
    }
    for timeline in stores.destination.timelines().all() {
        if earlier_timelines.contains(&timeline.id) {
            manifest.timelines.insert(timeline.id);
        }
    }
    Some(manifest)
}

/// Returns the names of the snapshots of all timelines.
fn snapshot_names(listing: &Listing) -> impl Iterator<Item = &Name> {
    listing.all_snapshots().map(|snapshot| &snapshot.key.name)
}

/// Strips `.final` for comparison. Copies drop that suffix, but a store can have copies by a version of druid that keeps it.
fn comparable_names<'a>(names: impl IntoIterator<Item = &'a Name>) -> BTreeSet<Name> {
    names.into_iter().map(Name::not_final).collect()
}

/// Returns whether the source cluster has taken its final full snapshot. The sidecar may take another full snapshot
/// when it stops or starts, so the newest few are checked. A much newer snapshot means that the cluster has resumed and
/// its final snapshot is still to come.
pub fn has_final_snapshot(source: &Listing) -> bool {
    let candidates: Vec<&Name> = source
        .bases()
        .take(FINAL_SNAPSHOT_CANDIDATES)
        .map(|full| &full.key.name)
        .collect();
    let Some(latest) = candidates.iter().map(|name| name.created().time()).max() else {
        return false;
    };

    candidates.iter().any(|name| {
        name.is_final()
            && latest.duration_since(name.created().time()) < FINAL_SNAPSHOT_GRACE_PERIOD
    })
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
