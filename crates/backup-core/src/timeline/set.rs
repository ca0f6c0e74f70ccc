//! The timelines of one store: which snapshots each owns, and how a new timeline starts.

use std::collections::BTreeMap;

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::{Author, Extent, Placement, Reason, Record, Timeline, TimelineId};
use crate::names::{Key, Kind, Layout, Name};
use crate::origin::Origin;

/// The distance between the highest known revision and the revision after a restore. It covers a week of 1,500 writes
/// per second that reached clients but not the store.
pub const REVISION_BUMP: i64 = 1_000_000_000;

static INITIAL: Timeline = Timeline::INITIAL;

/// The timelines of a store, oldest first. The initial timeline is always present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timelines {
    all: Vec<Timeline>,
    /// The highest revision in any snapshot name, including excluded snapshots.
    highest: Revision,
}

impl Default for Timelines {
    fn default() -> Self {
        Self {
            all: vec![Timeline::INITIAL],
            highest: Revision::FIRST,
        }
    }
}

impl Timelines {
    /// Adds a timeline, or replaces the one with the same ID.
    pub(crate) fn insert(&mut self, timeline: Timeline) {
        match self.position(timeline.id) {
            Ok(index) => self.all[index] = timeline,
            Err(index) => self.all.insert(index, timeline),
        }
    }

    fn position(&self, id: TimelineId) -> Result<usize, usize> {
        self.all.binary_search_by_key(&id, |timeline| timeline.id)
    }

    /// Recomputes the extents from all snapshots and their dates, which must be in listing order.
    pub(crate) fn measure<'a>(&mut self, snapshots: impl Iterator<Item = (&'a Key, Timestamp)>) {
        for timeline in &mut self.all {
            timeline.extent = None;
        }

        for (key, taken) in snapshots {
            self.highest = self.highest.max(key.name.last());

            let id = self.owner(key);
            if self.get(id).is_none() {
                // The record of a separate timeline was lost.
                self.insert(Timeline {
                    id,
                    placement: Placement::Separate,
                    ..Timeline::INITIAL
                });
            }
            if let Ok(owner) = self.position(id) {
                add_to_extent(&mut self.all[owner], &key.name, taken);
            }
        }
    }

    /// Returns all timelines, oldest first.
    pub fn all(&self) -> &[Timeline] {
        &self.all
    }

    pub(super) fn oldest(&self) -> &Timeline {
        self.all.first().unwrap_or(&INITIAL)
    }

    /// Returns the timeline with the highest ID, even if it has no snapshots.
    pub(crate) fn newest(&self) -> &Timeline {
        self.all.last().unwrap_or(&INITIAL)
    }

    /// Returns the timelines that have a record in the store, readable or not, oldest first.
    pub(crate) fn recorded(&self) -> impl Iterator<Item = &Timeline> {
        self.all.iter().filter(|timeline| timeline.is_recorded)
    }

    /// Returns whether any timeline has a record in the store.
    pub fn has_records(&self) -> bool {
        self.all.iter().any(|it| it.is_recorded)
    }

    /// Returns the timelines that have snapshots, oldest first.
    pub fn populated(&self) -> impl DoubleEndedIterator<Item = &Timeline> {
        self.all.iter().filter(|it| it.extent.is_some())
    }

    pub fn has_snapshots(&self, id: TimelineId) -> bool {
        self.get(id).is_some_and(|it| it.extent.is_some())
    }

    pub fn get(&self, id: TimelineId) -> Option<&Timeline> {
        self.all.get(self.position(id).ok()?)
    }

    /// Returns the timeline of a snapshot.
    pub fn owner(&self, key: &Key) -> TimelineId {
        match (key.layout, key.name.kind()) {
            (Layout::Timeline(id), _) => id,
            (Layout::V1 { .. } | Layout::V2, Kind::Full) => self.shared_owner(key.name.last()),
            (Layout::V1 { .. } | Layout::V2, Kind::Delta { start }) => self.shared_owner(start),
        }
    }

    /// Returns the timeline that owns a revision in `v2/`: the newest whose range starts at or below that revision.
    pub(super) fn shared_owner(&self, revision: Revision) -> TimelineId {
        let owner = self.all.iter().rfind(|timeline| match timeline.placement {
            Placement::Shared { first } => first <= revision,
            Placement::Separate => false,
        });
        owner.map_or(TimelineId::INITIAL, |timeline| timeline.id)
    }

    /// Returns whether a snapshot of `revision` that is written for `timeline` would belong to it.
    pub fn admits(&self, timeline: &Timeline, revision: Revision) -> bool {
        timeline.placement == Placement::Separate || self.shared_owner(revision) == timeline.id
    }

    /// Returns the timeline that etcd-backup-restore would restore.
    pub fn highest_shared(&self) -> Option<&Timeline> {
        self.populated()
            .filter(|timeline| timeline.placement != Placement::Separate)
            .max_by_key(|timeline| timeline.last())
    }

    /// Returns the timeline that has reached the highest revision in `v2/`, and its last snapshot.
    ///
    /// Garbage collection may have deleted that snapshot, but a copy of the store can still have it, so its revisions are
    /// never free again. The records of the later timelines still name it.
    pub(crate) fn end_of_v2(&self) -> Option<(TimelineId, Name)> {
        let highest = self.highest_shared();
        let listed = highest.and_then(|timeline| {
            let extent = timeline.extent.as_ref()?;
            Some((timeline.id, extent.newest.clone()))
        });

        let later_records = self
            .all
            .iter()
            .filter(|timeline| highest.is_none_or(|highest| timeline.id > highest.id))
            .filter_map(|timeline| timeline.record.as_ref());
        let recorded = later_records
            .flat_map(Record::ends_of_others)
            .filter(|(id, end)| self.may_have_run_in_v2(*id, end));

        recorded.chain(listed).max_by_key(|(_, end)| end.last())
    }

    /// Returns whether a cluster may have stored `end` in `v2/`. The snapshot of a failed restore does not count, because the
    /// cluster that continued would never reach its revision.
    fn may_have_run_in_v2(&self, id: TimelineId, end: &Name) -> bool {
        self.get(id).is_none_or(|timeline| {
            timeline.placement != Placement::Separate && timeline.bumped_to() != Some(end.last())
        })
    }

    /// Returns whether [`Self::end_of_v2`] needs the record of `id`, to disregard a snapshot that `naming` has recorded.
    pub(crate) fn needs_record_for(&self, id: TimelineId, naming: &Timeline) -> bool {
        let mut ends = naming.record.iter().flat_map(Record::ends_of_others);
        ends.any(|(named, end)| named == id && !self.may_have_run_in_v2(id, &end))
    }

    /// Returns a timeline, then its parent, and so on.
    pub fn lineage(&self, id: TimelineId) -> impl Iterator<Item = &Timeline> {
        std::iter::successors(self.get(id), |child| {
            // Requiring an older parent keeps a corrupt record from forming a cycle.
            let parent = child.parent().filter(|parent| *parent < child.id)?;
            self.get(parent)
        })
    }

    /// Describes a restore of `timeline` that ends at `revision`.
    pub fn origin(
        &self,
        timeline: &Timeline,
        revision: Revision,
        bumped_to: Option<Revision>,
    ) -> Origin {
        let newest = self.newest();
        Origin {
            timeline: timeline.id,
            timeline_created: timeline.created(),
            revision,
            bumped_to,
            store_end: (newest.id, newest.last()),
            restored_at: None,
            raft_index: None,
        }
    }

    /// Returns the revision that a restored cluster starts with: far above the store, and above `seen`, the highest
    /// revision known from any other source.
    pub fn bumped_revision(&self, seen: Revision) -> Revision {
        let mut highest = self.highest.max(seen);
        if let Some((_, end)) = self.end_of_v2() {
            highest = highest.max(end.last());
        }

        // A record reserves its revisions before its first snapshot exists.
        for timeline in &self.all {
            if let Placement::Shared { first } = timeline.placement {
                highest = highest.max(first);
            }
        }

        Revision::new(highest.get().saturating_add(REVISION_BUMP)).unwrap_or(highest)
    }

    /// Returns a new timeline. Its record must be stored before its first snapshot, or an older timeline could own
    /// that snapshot.
    pub fn start(
        &self,
        reason: Reason,
        parent: Option<TimelineId>,
        fork_revision: Option<Revision>,
        placement: Placement,
        author: &Author,
    ) -> Timeline {
        // The record that names a collected end of `v2/` is collected in turn, so each new record repeats that end.
        let mut others = BTreeMap::new();
        if let Some((id, end)) = self.end_of_v2() {
            others.insert(id, end.to_string());
        }
        for timeline in &self.all {
            if let Some(extent) = &timeline.extent {
                others.insert(timeline.id, extent.newest.to_string());
            }
        }

        // A running cluster may start a timeline at the same time. With the higher ID, that timeline would own the bumped
        // revisions too: see `Self::shared_owner`.
        let id = if reason.is_bumped() {
            self.newest().id.next_for_restore(author.salt)
        } else {
            self.newest().id.next(author.salt)
        };

        Timeline {
            id,
            placement,
            is_recorded: true,
            record: Some(Record {
                reason,
                parent,
                fork_revision,
                created: author.now,
                cluster: Some(author.cluster.clone()),
                writer: author.writer.clone(),
                others,
                origin: author.origin,
                task: None,
            }),
            extent: None,
        }
    }
}

/// Adds the next snapshot in listing order.
fn add_to_extent(timeline: &mut Timeline, snapshot: &Name, taken: Timestamp) {
    if let Some(extent) = &mut timeline.extent {
        extent.newest = snapshot.clone();
        extent.written = extent.written.max(taken);
    } else {
        timeline.extent = Some(Extent {
            oldest: snapshot.last(),
            newest: snapshot.clone(),
            began: taken,
            written: taken,
        });
    }
}
