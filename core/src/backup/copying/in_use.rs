//! Recognizes a destination that a cluster uses, by snapshots and timelines that the source never had.

use thiserror::Error;

use super::{Stores, not_final};
use crate::backup::names::Key;
use crate::backup::timeline::{Timeline, TimelineId};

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

/// Returns the destination's snapshots and timelines that the source never had, unless an earlier copy has superseded
/// them. A copy supersedes older timelines that are abandoned, and the snapshots of its own timeline that precede it in
/// both revision and time.
pub(super) fn find(stores: &Stores<'_>) -> (Vec<Key>, Vec<OwnTimeline>) {
    let source = stores.source.all_snapshots().map(|it| &it.key.name);
    let manifests = [stores.source_manifest, stores.destination_manifest];
    let known = not_final(source.chain(manifests.iter().flat_map(|it| &it.snapshots)));
    let existing = stores.destination.all_snapshots().map(|it| &it.key);
    let (copies, unknown): (Vec<&Key>, Vec<&Key>) =
        existing.partition(|it| known.contains(&it.name.not_final()));

    let timelines = stores.destination.timelines();
    let active = timelines.active();
    let newest_copied = copies.iter().map(|it| timelines.owner(it)).max();
    let is_superseded =
        |id: TimelineId| Some(id) < newest_copied && active.iter().all(|it| it.id != id);
    let precedes = |it: &Key, copy: &Key| {
        it.name.last() <= copy.name.last()
            && it.name.created() <= copy.name.created()
            && timelines.owner(it) == timelines.owner(copy)
    };
    let is_own = |it: &&Key| {
        !is_superseded(timelines.owner(it)) && !copies.iter().any(|copy| precedes(it, copy))
    };
    let own_timeline = |it: &Timeline| match stores.source.timelines().get(it.id) {
        Some(original) if original.is_recorded => {
            differs(original, it).then_some(OwnTimeline::Different(it.id))
        }
        Some(_) | None => (!source_had(stores, it.id) && !is_superseded(it.id))
            .then_some(OwnTimeline::Unknown(it.id)),
    };
    let recorded = timelines.all().iter().filter(|it| it.is_recorded);
    (
        unknown.into_iter().filter(is_own).cloned().collect(),
        recorded.filter_map(own_timeline).collect(),
    )
}

/// Returns whether the source once had a timeline of which it has no record.
fn source_had(stores: &Stores<'_>, id: TimelineId) -> bool {
    let manifests = [stores.source_manifest, stores.destination_manifest];
    // The initial timeline can get its record after its snapshots were copied to the store that is now the source.
    let is_inherited = id == TimelineId::INITIAL && !stores.source_manifest.snapshots.is_empty();
    is_inherited
        || manifests.iter().any(|it| it.timelines.contains(&id))
        || stores
            .source
            .timelines()
            .all()
            .iter()
            .any(|it| it.parent() == Some(id))
}

/// Returns whether two records with the same ID describe different histories. The creation time does not count, because
/// two members of one cluster can both record the initial timeline.
pub(super) fn differs(one: &Timeline, other: &Timeline) -> bool {
    let [a, b] = [one, other].map(|it| {
        (
            it.reason(),
            it.parent(),
            it.fork_revision(),
            it.cluster(),
            it.writer(),
        )
    });
    one.placement != other.placement || (one.record.is_some() && other.record.is_some() && a != b)
}
