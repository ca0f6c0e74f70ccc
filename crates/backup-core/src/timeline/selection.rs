//! Selects the timeline that a restore reads.
//!
//! The wrong timeline would replace a cluster's data with that of another cluster. If the store has two
//! [active](super::activity) timelines, and the records do not show which one belongs to the restoring Etcd, the restore is
//! therefore refused until the user selects a timeline. So is a restore from a store with signs of two writers, if the
//! record that would distinguish them is unreadable.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::activity::{has_stopped_before, is_left_to_second_writer, last_written};
use super::{Placement, Reason, Timeline, TimelineId, TimelineSelector, Timelines};
use crate::timeline_id::list;

/// A replaced cluster can still finish an upload, and its clock can differ.
const MAX_OVERLAP_OF_ONE_CLUSTER: SignedDuration = SignedDuration::from_hours(1);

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
    #[error(
        "timelines {current} and {other} may belong to different clusters, and a timeline record that would distinguish \
         them is corrupt, archived or missing: repair the record, or compare them with `druid inspect`, and select one \
         with --timeline"
    )]
    UnknownWriter {
        current: TimelineId,
        other: TimelineId,
    },
}

impl Timelines {
    /// Returns the timeline to restore if the user selects none. `writer` is the Etcd that restores its own backup.
    pub fn default_for(&self, writer: Option<&str>) -> Result<TimelineId, SelectError> {
        let active = self.active();
        if let Some(writer) = writer
            && let Some(own) = self.displaced_by_other_etcd(writer, &active)
        {
            return Ok(own);
        }

        if active.len() <= 1 {
            let current = self.current();
            return match self.hidden_second_writer(current, writer) {
                Some(other) => Err(SelectError::UnknownWriter {
                    current: current.id,
                    other: other.id,
                }),
                None => Ok(current.id),
            };
        }

        if let Some(writer) = writer
            && let Some(own) = only_active_timeline(writer, &active)
        {
            return Ok(own);
        }
        Err(SelectError::TwoWriters {
            active: active.iter().map(|timeline| timeline.id).collect(),
        })
    }

    /// Returns a timeline that may be the one to restore, and that loses to `current` only because a record is unreadable.
    fn hidden_second_writer(&self, current: &Timeline, writer: Option<&str>) -> Option<&Timeline> {
        let is_known_as_own = writer.is_some() && current.writer() == writer;
        if is_known_as_own {
            return None;
        }

        self.used_by_clusters()
            .filter(|other| other.id != current.id)
            .filter(|other| other.has_unreadable_record() || current.has_unreadable_record())
            .filter(|other| writer.is_none() || !other.has_other_writer(writer))
            .find(|other| may_be_second_writer(other, current, writer))
    }

    /// Returns the writer's newest timeline if only other Etcds are active and their history does not continue it.
    ///
    /// When another Etcd starts a timeline, the writer's timeline looks inactive until its next snapshot. A restore in
    /// that interval must not take the other Etcd's data.
    fn displaced_by_other_etcd(&self, writer: &str, active: &[&Timeline]) -> Option<TimelineId> {
        let own = self
            .used_by_clusters()
            .rfind(|timeline| timeline.writer() == Some(writer))?;
        let only_others_are_active = active
            .iter()
            .all(|timeline| timeline.has_other_writer(Some(writer)));

        let is_displaced = only_others_are_active && !self.was_handed_over(own);
        is_displaced.then_some(own.id)
    }

    /// Returns whether the current timeline descends from a restore of `timeline`, which has received no snapshot since.
    /// The cluster has then moved to another Etcd, and the current timeline has its latest data.
    fn was_handed_over(&self, timeline: &Timeline) -> bool {
        let mut lineage = self.lineage(self.current().id);
        let Some(child) = lineage.find(|child| child.parent() == Some(timeline.id)) else {
            return false;
        };

        child.reason().is_some_and(Reason::is_bumped) && !self.was_written_after(timeline, child)
    }

    /// Resolves a user's choice among the timelines that have snapshots.
    pub fn find(&self, wanted: TimelineSelector) -> Result<TimelineId, SelectError> {
        let known: Vec<TimelineId> = self.populated().map(|timeline| timeline.id).collect();
        let matching = known.iter().copied().filter(|id| wanted.matches(*id));

        exactly_one(matching).ok_or(SelectError::NoSuchTimeline { wanted, known })
    }

    /// Returns the timeline on which the cluster of timeline `from` had a revision. A bumped restore reuses no
    /// revision, so the revisions that it abandoned stay reachable, which allows undoing it.
    pub fn at_revision(&self, from: TimelineId, revision: Revision) -> TimelineId {
        for timeline in self.lineage(from) {
            let precedes_bump = timeline.bumped_to().is_some_and(|first| revision < first);
            if precedes_bump {
                if let Some(abandoned) = self.abandoned_owner(timeline, revision) {
                    return abandoned;
                }
            } else if !is_only_in_ancestor(timeline, revision) {
                return timeline.id;
            }
        }
        from
    }

    /// Returns the timeline of an earlier restore, if it has `revision` and `restored` has abandoned it.
    ///
    /// If timelines 2 and 3 were both restored from timeline 1, the cluster has run on timeline 2, but the lineage of
    /// timeline 3 does not include it.
    fn abandoned_owner(&self, restored: &Timeline, revision: Revision) -> Option<TimelineId> {
        let is_inherited = restored
            .fork_revision()
            .is_some_and(|fork| revision <= fork);
        let owner = self.get(self.shared_owner(revision))?;
        if is_inherited || owner.has_other_writer(restored.writer()) {
            return None;
        }

        let has_revision = owner.bumped_to().is_some_and(|first| first <= revision);
        let ran_in_between =
            restored.parent().is_none_or(|parent| parent <= owner.id) && owner.id < restored.id;
        (has_revision && ran_in_between).then_some(owner.id)
    }

    /// Returns the timeline that the cluster of timeline `from` wrote at a time, even if it was abandoned later. For a
    /// time before all of them, the result is the cluster's oldest timeline.
    pub fn at_time(&self, from: TimelineId, time: Timestamp) -> TimelineId {
        let mut found = from;
        for timeline in self.written_by_cluster(from) {
            found = timeline.id;
            if self.started(timeline).is_none_or(|started| started <= time) {
                break;
            }
        }
        found
    }

    /// Returns `from` and the timelines on which its cluster ran before, newest first.
    fn written_by_cluster(&self, from: TimelineId) -> impl Iterator<Item = &Timeline> {
        // An ancestor counts even if garbage collection has emptied it, or its parent would stand in for it.
        let proven_ancestors: BTreeSet<TimelineId> = self
            .lineage(from)
            .take_while(|child| child.fork_revision().is_some())
            .filter_map(Timeline::parent)
            .collect();

        self.all().iter().rev().filter(move |timeline| {
            timeline.id == from
                || proven_ancestors.contains(&timeline.id)
                || self.was_used_earlier_by_same_writer(timeline, from)
        })
    }

    fn was_used_earlier_by_same_writer(&self, timeline: &Timeline, from: TimelineId) -> bool {
        let writer = self.get(from).and_then(Timeline::writer);
        let was_used = || timeline.extent.is_some() && !self.is_failed_restore(timeline);
        if timeline.id >= from || timeline.writer() != writer || !was_used() {
            return false;
        }
        if writer.is_some() {
            return true;
        }

        // `druid snapshot` records no writer, so its timelines are one cluster's unless a record contradicts that.
        self.all()
            .iter()
            .filter(|between| (timeline.id..=from).contains(&between.id))
            .all(|between| !self.has_foreign_parent(between))
    }

    /// Returns whether another cluster probably writes to the timeline's parent.
    fn has_foreign_parent(&self, timeline: &Timeline) -> bool {
        let parent = timeline.parent().and_then(|id| self.get(id));
        parent.is_some_and(|parent| is_left_to_second_writer(parent, timeline))
    }
}

/// Returns whether `other` may have a cluster of its own. A single cluster must restore without its records, which a lifecycle
/// rule can archive, so an unreadable record alone is no such sign.
fn may_be_second_writer(other: &Timeline, current: &Timeline, writer: Option<&str>) -> bool {
    let (older, newer) = if other.id < current.id {
        (other, current)
    } else {
        (current, other)
    };

    // An Etcd restores its own timeline however long it has been stopped.
    writer.is_some()
        && has_stopped_before(other, last_written(current))
        && (is_left_to_second_writer(older, newer) || ran_concurrently(older, newer))
}

/// Returns whether two timelines have overlapped for longer than the last uploads of a replaced cluster would explain.
fn ran_concurrently(older: &Timeline, newer: &Timeline) -> bool {
    let overlap_start = newer.extent.as_ref().map(|extent| extent.began);
    let overlap_end = last_written(older).min(last_written(newer));
    overlap_start
        .is_some_and(|start| overlap_end.duration_since(start) > MAX_OVERLAP_OF_ONE_CLUSTER)
}

/// Returns the writer's active timeline, if it has exactly one. A timeline that the writer has left to a second writer
/// still has the writer's name in its record, but does not count.
fn only_active_timeline(writer: &str, active: &[&Timeline]) -> Option<TimelineId> {
    let mut own = active.to_vec();
    own.retain(|timeline| timeline.writer() == Some(writer));

    let not_left = own.iter().filter(|parent| {
        !own.iter()
            .any(|child| is_left_to_second_writer(parent, child))
    });
    exactly_one(not_left.map(|timeline| timeline.id))
}

/// Returns whether a timeline has inherited a revision, and its own snapshots do not reach back that far.
fn is_only_in_ancestor(timeline: &Timeline, revision: Revision) -> bool {
    let is_stored = timeline
        .extent
        .as_ref()
        .is_some_and(|extent| extent.oldest <= revision);

    // Without a fork revision, a revision below the timeline's range in `v2/` can only be an ancestor's.
    let is_inherited = match (timeline.fork_revision(), timeline.placement) {
        (Some(fork), _) => revision <= fork,
        (None, Placement::Shared { first }) => revision < first,
        (None, Placement::Separate) => false,
    };
    is_inherited && !is_stored
}

fn exactly_one(mut ids: impl Iterator<Item = TimelineId>) -> Option<TimelineId> {
    let first = ids.next()?;
    ids.next().is_none().then_some(first)
}
