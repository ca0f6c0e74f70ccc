//! Decides where a new timeline stores its snapshots.
//!
//! `v2/` is preferred, because etcd-backup-restore ignores `timelines/`. A timeline there owns every snapshot from its first
//! revision on, so it may take only revisions that no other cluster has used or is about to use.
//!
//! A restore stores its record before its first snapshot. A cluster that lists such a record stays out of `v2/`, or its
//! timeline would own that snapshot. The reservation [expires](crate::timeline::FIRST_SNAPSHOT_TIMEOUT), because a restore
//! that has crashed leaves the same record. If neither lists the record of the other, [`Timelines::start`] gives the restore
//! the higher ID, and thereby its revisions.

use druid_etcd_format::Revision;

use super::Cluster;
use crate::timeline::{Placement, Reason, Timeline, Timelines};

/// Places the timeline of a store without snapshots.
pub(super) fn for_first_timeline(timelines: &Timelines, cluster: &Cluster) -> Placement {
    if would_own_restore_in_progress(timelines, Revision::FIRST, cluster) {
        Placement::Separate
    } else {
        Timeline::INITIAL.placement
    }
}

pub(super) fn for_new_timeline(
    timelines: &Timelines,
    reason: Reason,
    parent: &Timeline,
    cluster: &Cluster,
) -> Placement {
    if reason.suggests_second_writer() {
        return Placement::Separate;
    }

    match first_free_revision_in_v2(timelines, parent, cluster) {
        Some(first) => Placement::Shared { first },
        None => Placement::Separate,
    }
}

/// Returns whether the cluster of a separate timeline can return to `v2/`, where etcd-backup-restore finds it.
pub(in crate::writer) fn may_return_to_v2(
    timelines: &Timelines,
    own: &Timeline,
    cluster: &Cluster,
) -> bool {
    own.placement == Placement::Separate
        && first_free_revision_in_v2(timelines, own, cluster).is_some()
}

/// Returns the revision from which a successor of `parent` may own `v2/`, if the cluster has reached that revision.
fn first_free_revision_in_v2(
    timelines: &Timelines,
    parent: &Timeline,
    cluster: &Cluster,
) -> Option<Revision> {
    // A restore replaces the current timeline, even if it continues an older one.
    let replaced = if cluster.unrecorded_restore(timelines).is_some() {
        timelines.current()
    } else {
        parent
    };
    let is_only_writer = matches!(timelines.active()[..], [only] if only.id == replaced.id);
    if !is_only_writer {
        return None;
    }

    // Another Etcd may continue its timeline later, even if that timeline is inactive now.
    let highest = timelines.highest_shared();
    if highest.is_some_and(|timeline| timeline.has_other_writer(cluster.writer())) {
        return None;
    }

    let first_free = timelines
        .end_of_v2()
        .map_or(Revision::FIRST, |(_, end)| end.last().next());
    if would_own_restore_in_progress(timelines, first_free, cluster) {
        return None;
    }

    (first_free <= cluster.revision).then_some(first_free)
}

/// Returns whether a new timeline that owns `v2/` from `first` on would own a snapshot that a restore is about to store.
fn would_own_restore_in_progress(
    timelines: &Timelines,
    first: Revision,
    cluster: &Cluster,
) -> bool {
    timelines
        .recorded()
        .filter(|timeline| timeline.is_restore_in_progress(cluster.author.now))
        .filter(|timeline| !has_had_snapshots(timelines, timeline))
        .filter_map(Timeline::bumped_to)
        .any(|reserved| first <= reserved)
}

/// Once the snapshot of a failed restore is deleted, only a later record shows that its upload has ended.
fn has_had_snapshots(timelines: &Timelines, timeline: &Timeline) -> bool {
    timelines
        .recorded()
        .filter_map(|later| later.record.as_ref())
        .any(|record| record.others.contains_key(&timeline.id))
}
