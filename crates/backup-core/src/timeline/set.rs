//! The timelines of one store, and the choice of the timeline to restore.
//!
//! The newest timeline is the *current* one. An older timeline that still receives snapshots is *active* too: the store
//! then has two writers, and a restore that cannot tell which timeline is its own is refused. The exception is
//! a *failed restore*: it stored its first snapshot, but the cluster continued on the older timeline.

use druid_etcd_format::Revision;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::{Author, Extent, Placement, Reason, Record, Timeline, TimelineId, TimelineSelector};
use crate::names::{Key, Kind, Layout, Name};
use crate::origin::Origin;
use crate::timeline_id::list;

/// The distance between the highest known revision and the revision after a restore. It covers a week of 1,500 writes
/// per second that reached clients but not the store.
pub const REVISION_BUMP: i64 = 1_000_000_000;

/// A timeline stops being active when another has received snapshots for this much longer. An idle cluster still takes
/// a daily full snapshot.
const INACTIVITY_PERIOD: SignedDuration = SignedDuration::from_hours(25);

static INITIAL: Timeline = Timeline::INITIAL;

/// The timelines of a store, oldest first. The initial timeline is always present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timelines {
    all: Vec<Timeline>,
    /// The highest revision in any snapshot name, including excluded snapshots.
    highest: Revision,
}

/// Why no timeline was selected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SelectError {
    #[error(
        "timeline {wanted} does not match exactly one timeline: specify one of {}",
        list(known)
    )]
    NoSuchTimeline {
        wanted: TimelineSelector,
        known: Vec<TimelineId>,
    },
    #[error(
        "more than one cluster writes to the backup store (timelines {}): compare them with `druid inspect`, and \
         select one with --timeline",
        list(active)
    )]
    TwoWriters { active: Vec<TimelineId> },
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
        self.all.retain(|it| it.id != timeline.id);
        self.all.push(timeline);
        self.all.sort_by_key(|it| it.id);
    }

    /// Recomputes the extents from all snapshots and their dates, which must be in listing order.
    pub(crate) fn measure<'a>(&mut self, snapshots: impl Iterator<Item = (&'a Key, Timestamp)>) {
        self.all.iter_mut().for_each(|it| it.extent = None);
        for (key, created) in snapshots {
            let (id, name) = (self.owner(key), &key.name);
            self.highest = self.highest.max(name.last());
            if self.get(id).is_none() {
                // The record of a separate timeline was lost.
                self.insert(Timeline {
                    id,
                    placement: Placement::Separate,
                    ..Timeline::INITIAL
                });
            }
            if let Some(timeline) = self.all.iter_mut().find(|it| it.id == id) {
                let before = timeline.extent.as_ref();
                timeline.extent = Some(Extent {
                    oldest: before.map_or(name.last(), |it| it.oldest),
                    newest: name.clone(),
                    began: before.map_or(created, |it| it.began),
                    written: before.map_or(created, |it| it.written.max(created)),
                });
            }
        }
    }

    /// Returns all timelines, oldest first.
    pub fn all(&self) -> &[Timeline] {
        &self.all
    }

    /// Returns whether any timeline has a record in the store.
    pub fn has_records(&self) -> bool {
        self.all.iter().any(|it| it.is_recorded)
    }

    /// Returns the timelines that have snapshots, oldest first.
    pub fn populated(&self) -> impl DoubleEndedIterator<Item = &Timeline> {
        self.all.iter().filter(|it| it.extent.is_some())
    }

    pub fn get(&self, id: TimelineId) -> Option<&Timeline> {
        self.all.iter().find(|it| it.id == id)
    }

    /// Returns the timeline of a snapshot.
    pub fn owner(&self, key: &Key) -> TimelineId {
        match (key.layout, key.name.kind()) {
            (Layout::Timeline(id), _) => id,
            (Layout::V1 { .. } | Layout::V2, Kind::Full) => self.shared_owner(key.name.last()),
            (Layout::V1 { .. } | Layout::V2, Kind::Delta { start }) => self.shared_owner(start),
        }
    }

    /// Returns the timeline that owns a revision in `v2/`.
    fn shared_owner(&self, revision: Revision) -> TimelineId {
        let owns = |it: &&Timeline| matches!(it.placement, Placement::Shared { first } if first <= revision);
        self.all.iter().rfind(owns).unwrap_or(&INITIAL).id
    }

    /// Returns whether a snapshot of `revision` that is written for `timeline` would belong to it.
    pub fn admits(&self, timeline: &Timeline, revision: Revision) -> bool {
        timeline.placement == Placement::Separate || self.shared_owner(revision) == timeline.id
    }

    /// Returns the timeline that etcd-backup-restore would restore.
    pub fn highest_shared(&self) -> Option<&Timeline> {
        let shared = |it: &&Timeline| it.placement != Placement::Separate;
        self.populated().filter(shared).max_by_key(|it| it.last())
    }

    /// Returns a timeline, then its parent, and so on.
    pub fn lineage(&self, id: TimelineId) -> impl Iterator<Item = &Timeline> {
        // Requiring an older parent keeps a corrupt record from forming a cycle.
        let parent = |it: &&Timeline| self.get(it.parent().filter(|parent| *parent < it.id)?);
        std::iter::successors(self.get(id), parent)
    }

    /// Returns whether a restore started the timeline, and its Etcd then continued an older one instead. If the restored
    /// cluster runs after all, its next audit claims the timeline with another snapshot.
    pub fn is_failed_restore(&self, timeline: &Timeline) -> bool {
        let is_continued = |it: &Timeline| {
            it.id < timeline.id
                && !it.has_other_writer(timeline.writer())
                && self.was_written_after(it, timeline)
        };
        (timeline.extent.is_none() || timeline.is_unclaimed()) && self.populated().any(is_continued)
    }

    /// Returns whether two timelines hold the same history of one cluster. That happens if two processes each start a
    /// timeline after the same restore, or if one returns to `v2/` before the other.
    pub(super) fn is_same_history(&self, one: &Timeline, other: &Timeline) -> bool {
        let [a, b] = [one, other].map(|it| {
            self.lineage(it.id)
                .find(|it| it.reason() != Some(Reason::Resumed))
                .unwrap_or(it)
        });
        (one.cluster(), one.writer()) == (other.cluster(), other.writer())
            && (a.id == b.id
                || a.starting_restore()
                    .is_some_and(|it| b.starting_restore() == Some(it)))
    }

    /// Returns whether the writer of a timeline must move to a newer one with the same history.
    pub fn is_continued_elsewhere(&self, timeline: &Timeline) -> bool {
        self.populated()
            .any(|it| it.id > timeline.id && self.is_same_history(it, timeline))
    }

    /// Returns the timelines that have snapshots of a cluster, oldest first.
    fn effective(&self) -> impl DoubleEndedIterator<Item = &Timeline> {
        self.populated().filter(|it| !self.is_failed_restore(it))
    }

    /// Returns when a timeline started. The snapshots before and after its record limit the effect of a wrong clock.
    pub fn started(&self, timeline: &Timeline) -> Option<Timestamp> {
        let record = timeline.record.as_ref()?;
        let earlier = record.others.iter().filter_map(|(id, newest)| {
            let extent = self.get(*id)?.extent.as_ref()?;
            (extent.newest.to_string() == *newest).then_some(extent.written)
        });
        // Names are truncated to seconds.
        let first = timeline
            .extent
            .as_ref()
            .map(|it| later(it.began, SignedDuration::from_millis(999)));
        Some(
            earlier
                .fold(record.created, Timestamp::max)
                .min(first.unwrap_or(Timestamp::MAX)),
        )
    }

    /// Returns whether `older` received a snapshot after `newer` had started. A delta that was sealed earlier and only
    /// uploaded later does not count.
    ///
    /// A snapshot compaction can add a snapshot between the listing and the record of `newer`, but is refused from then
    /// on. A snapshot without new revisions therefore counts only if it follows the first snapshot of `newer`.
    ///
    /// An unclaimed timeline has no writes of its own, so new revisions in `older` outweigh it whatever their dates are. A
    /// slow clock would otherwise hide them from a restore.
    fn was_written_after(&self, older: &Timeline, newer: &Timeline) -> bool {
        let (Some(extent), Some(record)) = (&older.extent, &newer.record) else {
            // A corrupt or archived record must not hide a second writer.
            let extents = older.extent.as_ref().zip(newer.extent.as_ref());
            return older.id < newer.id
                && extents.is_some_and(|(older, newer)| older.written > newer.began);
        };
        let position = |it: &Name| (it.last(), it.created());
        let before = record
            .others
            .get(&older.id)
            .and_then(|it| Name::parse(it).ok());
        let has_new_revisions = before
            .as_ref()
            .is_some_and(|it| older.last() > Some(it.last()));
        if has_new_revisions && newer.is_unclaimed() {
            return true;
        }

        let may_be_compaction = older.last() == before.as_ref().map(Name::last)
            && newer
                .extent
                .as_ref()
                .is_some_and(|it| extent.written.as_second() <= it.began.as_second());
        Some(position(&extent.newest)) > before.as_ref().map(position)
            && !may_be_compaction
            && Some(extent.written.as_second()) >= self.started(newer).map(Timestamp::as_second)
    }

    /// Returns whether another cluster probably writes to the timeline's parent.
    fn has_foreign_parent(&self, timeline: &Timeline) -> bool {
        let parent = timeline.parent().and_then(|it| self.get(it));
        parent.is_some_and(|it| is_left_to_second_writer(it, timeline))
    }

    /// Describes a restore of `timeline` that ends at `revision`.
    pub fn origin(
        &self,
        timeline: &Timeline,
        revision: Revision,
        bumped_to: Option<Revision>,
    ) -> Origin {
        let newest = self.all.last().unwrap_or(&INITIAL);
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

    /// Returns the timelines that a cluster may still write to, oldest first.
    pub fn active(&self) -> Vec<&Timeline> {
        let Some(newest) = self.effective().next_back() else {
            return Vec::new();
        };
        let is_active = |it: &&Timeline| {
            it.id == newest.id
                || self.was_written_after(it, newest)
                || is_left_to_second_writer(it, newest)
        };
        let candidates: Vec<&Timeline> = self.effective().filter(is_active).collect();
        let mut active = candidates.clone();
        active.retain(|it| {
            !candidates.iter().any(|other| {
                (other.last(), other.id) > (it.last(), it.id) && self.is_same_history(it, other)
            })
        });
        let written = |it: &Timeline| it.extent.as_ref().map_or(Timestamp::MIN, |it| it.written);
        let latest = active.iter().map(|it| written(it)).max();
        active.retain(|it| {
            latest.is_some_and(|at| at.duration_since(written(it)) <= INACTIVITY_PERIOD)
        });
        active
    }

    /// Returns whether a cluster has left this timeline because it found the snapshots of another cluster there.
    pub fn is_disputed(&self, id: TimelineId) -> bool {
        self.all
            .iter()
            .any(|it| it.parent() == Some(id) && it.reason() == Some(Reason::SecondWriter))
    }

    /// Returns the newest active timeline.
    pub fn current(&self) -> &Timeline {
        let initial = self.all.first().unwrap_or(&INITIAL);
        self.active().pop().unwrap_or(initial)
    }

    /// Returns the timeline to restore if the user selects none. `writer` is the Etcd that restores its own backup.
    pub fn default_for(&self, writer: Option<&str>) -> Result<TimelineId, SelectError> {
        let active = self.active();
        if let Some(own) = writer.and_then(|it| self.displaced(it, &active)) {
            return Ok(own);
        }
        if active.len() <= 1 {
            return Ok(self.current().id);
        }
        let is_own = |it: &&&Timeline| writer.is_some() && it.writer() == writer;
        let own = || active.iter().filter(is_own);
        let mut kept = own().filter(|it| !own().any(|child| is_left_to_second_writer(it, child)));
        match (kept.next(), kept.next()) {
            (Some(only), None) => Ok(only.id),
            (None, _) | (Some(_), Some(_)) => Err(SelectError::TwoWriters {
                active: active.iter().map(|it| it.id).collect(),
            }),
        }
    }

    /// Returns the writer's newest timeline if only other Etcds are active and their history does not continue it. The
    /// writer may not have taken a snapshot since another Etcd last started a timeline.
    fn displaced(&self, writer: &str, active: &[&Timeline]) -> Option<TimelineId> {
        let own = self.effective().rfind(|it| it.writer() == Some(writer))?;
        let child = self
            .lineage(self.current().id)
            .find(|it| it.parent() == Some(own.id));
        let is_continued = child.is_some_and(|it| {
            it.reason().is_some_and(Reason::is_bumped) && !self.was_written_after(own, it)
        });
        let is_displaced =
            !is_continued && active.iter().all(|it| it.has_other_writer(Some(writer)));
        is_displaced.then_some(own.id)
    }

    /// Resolves a user's choice.
    pub fn find(&self, wanted: TimelineSelector) -> Result<TimelineId, SelectError> {
        let known: Vec<TimelineId> = self.populated().map(|it| it.id).collect();
        let mut matching = known.iter().copied().filter(|it| wanted.matches(*it));
        match (matching.next(), matching.next()) {
            (Some(only), None) => Ok(only),
            (None, _) | (Some(_), Some(_)) => Err(SelectError::NoSuchTimeline { wanted, known }),
        }
    }

    /// Returns the timeline on which the cluster of timeline `from` had a revision. A bumped restore reuses no
    /// revision, so the revisions that it abandoned stay reachable, which allows undoing it.
    pub fn at_revision(&self, from: TimelineId, revision: Revision) -> TimelineId {
        for timeline in self.lineage(from) {
            if timeline.bumped_to().is_some_and(|first| revision < first) {
                let owner = self.get(self.shared_owner(revision));
                let is_own = |it: &&Timeline| !it.has_other_writer(timeline.writer());
                let has_revision =
                    |it: &&Timeline| it.bumped_to().is_some_and(|first| first <= revision);
                let is_abandoned = timeline.fork_revision() < Some(revision);
                match owner
                    .filter(is_own)
                    .filter(has_revision)
                    .filter(|_| is_abandoned)
                {
                    Some(owner)
                        if Some(owner.id) >= timeline.parent() && owner.id < timeline.id =>
                    {
                        return owner.id;
                    }
                    Some(_) | None => continue,
                }
            }
            let is_stored = timeline
                .extent
                .as_ref()
                .is_some_and(|it| it.oldest <= revision);
            // Without a fork revision, a revision below the timeline's range in `v2/` can only be an ancestor's.
            let is_inherited = match (timeline.fork_revision(), timeline.placement) {
                (Some(fork), _) => revision <= fork,
                (None, Placement::Shared { first }) => revision < first,
                (None, Placement::Separate) => false,
            };
            if is_stored || !is_inherited {
                return timeline.id;
            }
        }
        from
    }

    /// Returns the timeline that the cluster of timeline `from` wrote at a time, even if it was abandoned later.
    pub fn at_time(&self, from: TimelineId, time: Timestamp) -> TimelineId {
        let writer = self.get(from).and_then(Timeline::writer);
        let inherited = self
            .lineage(from)
            .take_while(|it| it.fork_revision().is_some());
        let ancestors: Vec<TimelineId> = inherited.filter_map(Timeline::parent).collect();
        let is_own = |it: &&Timeline| {
            // `druid snapshot` records no writer, so its timelines are one cluster's unless a record contradicts that.
            let mut between = self
                .all
                .iter()
                .filter(|other| (it.id..=from).contains(&other.id));
            let same_writer = it.writer() == writer
                && (writer.is_some() || !between.any(|it| self.has_foreign_parent(it)));
            it.id == from || ancestors.contains(&it.id) || (it.id < from && same_writer)
        };
        let had_started = |it: &&Timeline| self.started(it) <= Some(time);
        // An ancestor counts even if garbage collection has emptied it, or its parent would stand in for it.
        let was_used = |it: &&Timeline| {
            it.id == from
                || ancestors.contains(&it.id)
                || (it.extent.is_some() && !self.is_failed_restore(it))
        };
        let own = || self.all.iter().filter(is_own).filter(was_used);
        let found = own().rfind(had_started).or_else(|| own().next());
        found.map_or(from, |it| it.id)
    }

    /// Returns the revision that a restored cluster starts with: far above the store, and above `seen`, the highest
    /// revision known from any other source.
    pub fn bumped_revision(&self, seen: Revision) -> Revision {
        let firsts = self.all.iter().filter_map(|it| match it.placement {
            Placement::Shared { first } => Some(first),
            Placement::Separate => None,
        });
        let highest = firsts.fold(self.highest.max(seen), Revision::max);
        Revision::new(highest.get().saturating_add(REVISION_BUMP)).unwrap_or(highest)
    }

    /// Returns a new timeline. Its record must be stored before its first snapshot.
    pub fn start(
        &self,
        reason: Reason,
        parent: Option<TimelineId>,
        fork_revision: Option<Revision>,
        placement: Placement,
        author: &Author,
    ) -> Timeline {
        let newest = |it: &Timeline| Some((it.id, it.extent.as_ref()?.newest.to_string()));
        Timeline {
            id: self.all.last().unwrap_or(&INITIAL).id.next(author.salt),
            placement,
            is_recorded: true,
            record: Some(Record {
                reason,
                parent,
                fork_revision,
                created: author.now,
                cluster: Some(author.cluster.clone()),
                writer: author.writer.clone(),
                others: self.all.iter().filter_map(newest).collect(),
                origin: author.origin,
                task: None,
            }),
            extent: None,
        }
    }
}

/// An unrelated history with the same identity is usually that cluster after a restore and a compaction. It counts as a
/// second writer only when the parent receives another snapshot.
fn is_left_to_second_writer(parent: &Timeline, child: &Timeline) -> bool {
    let is_same_cluster = child.reason() == Some(Reason::Unrelated)
        && (child.cluster(), child.writer()) == (parent.cluster(), parent.writer());
    child.parent() == Some(parent.id)
        && child.reason().is_some_and(Reason::suggests_second_writer)
        && !is_same_cluster
}
