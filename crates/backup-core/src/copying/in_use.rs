//! Recognizes a destination that a cluster uses, by snapshots and timelines that the source never had.

use thiserror::Error;

use super::{Stores, not_final};
use crate::listing::Listing;
use crate::names::{Key, Name};
use crate::timeline::{Timeline, TimelineId};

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
    // A copy from a former source would stay the current timeline.
    let current = stores.source.timeline().id;
    let hides_source =
        |it: &Timeline| it.id > current && timelines.populated().all(|it| it.id != current);
    let own_timeline = |it: &Timeline| match stores.source.timelines().get(it.id) {
        Some(original) if original.is_recorded => (differs(original, it)
            || is_replaced(stores, original))
        .then_some(OwnTimeline::Different(it.id)),
        Some(_) | None => (hides_source(it)
            || (!source_had(stores, it.id) && !is_superseded(it.id)))
        .then_some(OwnTimeline::Unknown(it.id)),
    };
    let recorded = timelines.all().iter().filter(|it| it.is_recorded);
    (
        unknown.into_iter().filter(is_own).cloned().collect(),
        recorded.filter_map(own_timeline).collect(),
    )
}

/// Returns the destination's snapshots that a restore would take for the source's, although they belong to another history.
/// They may well be earlier copies, if the source has since been replaced or set back.
pub(super) fn conflicting(stores: &Stores<'_>) -> Vec<Key> {
    let on_timeline = |source: &Listing, destination: &Listing| -> Vec<Key> {
        let excluded: Vec<Name> = source.excluded().collect();
        let at_source = not_final(
            source
                .snapshots()
                .iter()
                .map(|it| &it.key.name)
                .chain(&excluded),
        );
        let first = if is_replaced(stores, source.timeline()) {
            source.snapshots().first().map(|it| it.key.name.last())
        } else {
            // Garbage collection deletes nothing after the newest full snapshot of an active timeline.
            let base = source
                .bases()
                .next()
                .filter(|_| source.timelines().active().contains(&source.timeline()));
            base.map(|it| it.key.name.last().next())
        };
        let conflicts = |it: &&Key| {
            first.is_some_and(|first| it.name.last() >= first)
                && !at_source.contains(&it.name.not_final())
        };
        destination
            .snapshots()
            .iter()
            .map(|it| &it.key)
            .filter(conflicts)
            .cloned()
            .collect()
    };
    let common = stores.source.timelines().populated().map(|it| it.id);
    let common = common.filter(|id| stores.destination.timelines().get(*id).is_some());
    common
        .flat_map(|id| on_timeline(&stores.source.on(id), &stores.destination.on(id)))
        .collect()
}

/// Returns whether each store has started its own timeline with this ID. Two members of one cluster can also both record
/// the initial timeline, but the stores then have a snapshot in common.
fn is_replaced(stores: &Stores<'_>, original: &Timeline) -> bool {
    let copy = stores.destination.timelines().get(original.id);
    let created = original.created().zip(copy.and_then(Timeline::created));
    created.is_some_and(|(one, other)| one != other) && {
        let names = stores.source.all_snapshots().map(|it| &it.key.name);
        let known = not_final(names.chain(&stores.source_manifest.snapshots));
        !stores
            .destination
            .all_snapshots()
            .any(|it| known.contains(&it.key.name.not_final()))
    }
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

/// Returns whether two records with the same ID describe different histories. See also [`is_replaced`].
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
