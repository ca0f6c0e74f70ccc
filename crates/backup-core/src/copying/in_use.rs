//! Recognizes a destination that a cluster uses, by snapshots and timelines that the source never had.
//!
//! The source's listing does not show all that the source has had, because garbage collection deletes snapshots after
//! they were copied. The [manifests](crate::copied) of both stores fill that gap. The destination's manifest lists the
//! earlier copies in this direction. The source's manifest lists the copies into the source, which allows a migrated
//! cluster to be copied back. The source's timeline records name the snapshots after which the cluster was restored. Unlike a
//! manifest, they reach every further store, and do not depend on the tool that made the copy.
//!
//! A snapshot at the destination is *shared* if the source, one of its records or either manifest lists it. Any other
//! snapshot is the destination's *own*, unless a shared snapshot has superseded it. That exception covers the copies by tools
//! that write no manifest.

use thiserror::Error;

use super::{Stores, comparable_names, snapshot_names};
use crate::names::{Key, Name};
use crate::timeline::{Record, Timeline, TimelineId, Timelines};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the destination has backups that the source never had ({count}, the newest is {newest}): a \
     cluster that uses them would restore the source's data instead of its own"
)]
pub struct DestinationInUse {
    pub count: usize,
    pub newest: Box<Key>,
}

impl DestinationInUse {
    pub const CODE: &'static str = "DestinationInUse";
    pub const REMEDY: &'static str = "copy to another --store-prefix or, if those backups may be lost, use \
         --accept-loss (on an EtcdCopyBackupsTask, set the annotation druid.gardener.cloud/accept-loss: \"true\")";

    /// Returns the error if the destination has backups of its own.
    pub fn find(own: &[Key]) -> Option<Self> {
        own.last().map(|newest| Self {
            count: own.len(),
            newest: Box::new(newest.clone()),
        })
    }
}

/// A timeline of the destination's own cluster. It shares the code and the remedy of [`DestinationInUse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OwnTimeline {
    #[error("a cluster has started timeline {0} at the destination, which the source never had")]
    Unknown(TimelineId),
    #[error(
        "timeline {0} belongs to another cluster or history at the destination than at the source"
    )]
    Different(TimelineId),
}

impl OwnTimeline {
    pub fn id(self) -> TimelineId {
        let (Self::Unknown(id) | Self::Different(id)) = self;
        id
    }
}

/// What the destination has and the source never had. The destination is in use unless both lists are empty.
pub(super) struct OwnBackups {
    pub(super) snapshots: Vec<Key>,
    pub(super) timelines: Vec<OwnTimeline>,
}

pub(super) fn find(stores: &Stores<'_>) -> OwnBackups {
    let recorded_ends = recorded_ends(stores.source.timelines());
    let known_to_source = comparable_names(
        snapshot_names(stores.source)
            .chain(&recorded_ends)
            .chain(&stores.source_manifest.snapshots)
            .chain(&stores.destination_manifest.snapshots),
    );
    let (shared, unknown): (Vec<&Key>, Vec<&Key>) = stores
        .destination
        .all_snapshots()
        .map(|snapshot| &snapshot.key)
        .partition(|key| known_to_source.contains(&key.name.not_final()));

    let timelines = stores.destination.timelines();
    let superseded = superseded_timelines(timelines, &shared);

    let own_snapshots = unknown
        .into_iter()
        .filter(|snapshot| !superseded.contains(&timelines.owner(snapshot)))
        .filter(|snapshot| !precedes_shared_snapshot(timelines, snapshot, &shared));
    let own_timelines = timelines
        .recorded()
        .filter_map(|timeline| own_timeline(stores, timeline, &superseded));

    OwnBackups {
        snapshots: own_snapshots.cloned().collect(),
        timelines: own_timelines.collect(),
    }
}

/// Returns the snapshots with which the earlier timelines ended when a later one started.
fn recorded_ends(timelines: &Timelines) -> Vec<Name> {
    timelines
        .recorded()
        .filter_map(|timeline| timeline.record.as_ref())
        .flat_map(Record::ends_of_others)
        .map(|(_, end)| end)
        .collect()
}

/// Returns the destination's timelines that are inactive, and older than a timeline with a shared snapshot. A restore
/// already passes them over, so another copy hides nothing there.
fn superseded_timelines(timelines: &Timelines, shared: &[&Key]) -> Vec<TimelineId> {
    let Some(newest_shared) = shared.iter().map(|key| timelines.owner(key)).max() else {
        return Vec::new();
    };

    let mut superseded: Vec<TimelineId> =
        timelines.all().iter().map(|timeline| timeline.id).collect();
    superseded.retain(|id| *id < newest_shared);
    for active in timelines.active() {
        superseded.retain(|id| *id != active.id);
    }
    superseded
}

/// Returns whether a shared snapshot of the same timeline follows `snapshot` in both revision and time. The revision
/// alone is not sufficient, because a cluster that runs at the destination can be at a lower revision than the source.
fn precedes_shared_snapshot(timelines: &Timelines, snapshot: &Key, shared: &[&Key]) -> bool {
    shared.iter().any(|later| {
        snapshot.name.last() <= later.name.last()
            && snapshot.name.created() <= later.name.created()
            && timelines.owner(snapshot) == timelines.owner(later)
    })
}

/// Checks whether a record at the destination belongs to another cluster or history than the source's.
///
/// A restore stores its record before its first snapshot. A record therefore counts even if its timeline has no
/// snapshots, or a copy could overtake a restore in progress.
fn own_timeline(
    stores: &Stores<'_>,
    timeline: &Timeline,
    superseded: &[TimelineId],
) -> Option<OwnTimeline> {
    let id = timeline.id;
    if let Some(original) = stores.source.timelines().get(id)
        && original.is_recorded
    {
        let is_other_history =
            records_contradict(original, timeline) || was_started_independently(stores, original);
        return is_other_history.then_some(OwnTimeline::Different(id));
    }

    let is_accounted_for = source_once_had(stores, id) || superseded.contains(&id);
    if is_accounted_for && !would_hide_source(stores, id) {
        None
    } else {
        Some(OwnTimeline::Unknown(id))
    }
}

/// Returns whether a timeline of the destination is newer than the source's current timeline, of which the destination
/// has no snapshot yet. Such a timeline would stay the current one, even if it is only a copy from a former source.
fn would_hide_source(stores: &Stores<'_>, id: TimelineId) -> bool {
    let current_at_source = stores.source.timeline().id;
    id > current_at_source
        && !stores
            .destination
            .timelines()
            .has_snapshots(current_at_source)
}

/// Returns whether the source once had a timeline of which it has no record.
fn source_once_had(stores: &Stores<'_>, id: TimelineId) -> bool {
    let was_copied = stores.source_manifest.timelines.contains(&id)
        || stores.destination_manifest.timelines.contains(&id);

    // The initial timeline can get its record after its snapshots were copied to the store that is now the source.
    let was_copied_without_record =
        id == TimelineId::INITIAL && !stores.source_manifest.snapshots.is_empty();

    let source_timelines = stores.source.timelines().all();
    let has_child_at_source = source_timelines
        .iter()
        .any(|child| child.parent() == Some(id));

    was_copied || was_copied_without_record || has_child_at_source
}

/// Returns whether each store has started its own timeline with the ID of `original`. The initial timeline has the same
/// ID in every store, and the record of a recreated cluster may differ only in its creation time.
///
/// Two members of one cluster can also both record the initial timeline, each with its own time. The stores then have a
/// snapshot in common.
pub(super) fn was_started_independently(stores: &Stores<'_>, original: &Timeline) -> bool {
    let at_destination = stores.destination.timelines().get(original.id);

    match (
        original.created(),
        at_destination.and_then(Timeline::created),
    ) {
        (Some(source_time), Some(destination_time)) => {
            source_time != destination_time && !have_common_snapshot(stores)
        }
        (None, _) | (_, None) => false,
    }
}

/// The destination's manifest does not count here, because it may list the copies from a former source.
fn have_common_snapshot(stores: &Stores<'_>) -> bool {
    let known_to_source =
        comparable_names(snapshot_names(stores.source).chain(&stores.source_manifest.snapshots));
    snapshot_names(stores.destination).any(|name| known_to_source.contains(&name.not_final()))
}

/// Returns whether two records with the same ID describe different histories. Their creation times are compared by
/// [`was_started_independently`].
pub(super) fn records_contradict(one: &Timeline, other: &Timeline) -> bool {
    // The placement is part of the key, so it is known even for an unreadable record.
    if one.placement != other.placement {
        return true;
    }
    let (Some(one), Some(other)) = (&one.record, &other.record) else {
        return false;
    };

    one.reason != other.reason
        || one.parent != other.parent
        || one.fork_revision != other.fork_revision
        || one.cluster != other.cluster
        || one.writer != other.writer
}
