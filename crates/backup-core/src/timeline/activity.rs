//! Infers from the store alone which timelines still have a cluster that writes to them.
//!
//! Normally only the newest timeline is *active*, because its cluster has replaced the earlier ones. Each record lists
//! where the other timelines ended when the record was written. If an older timeline has grown since then, its cluster
//! is still running, and one of three things has happened:
//!
//! - **A restore has failed.** It stored its first snapshot, but the cluster continued on the older timeline. The
//!   restore's timeline is ignored.
//! - **Two processes back up one cluster**, and have the same history on two timelines. Only one of them counts.
//! - **The store has two writers.** Both timelines are active.

use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::{Extent, Reason, Timeline, TimelineId, Timelines};
use crate::names::Name;

/// A timeline stops being active when another has received snapshots for this much longer. An idle cluster still takes
/// a daily full snapshot.
const INACTIVITY_PERIOD: SignedDuration = SignedDuration::from_hours(25);

/// The time in a snapshot name is truncated to seconds.
const MAX_NAME_TRUNCATION: SignedDuration = SignedDuration::from_millis(999);

impl Timelines {
    /// Returns the newest active timeline, or the initial timeline if the store has no snapshots.
    pub fn current(&self) -> &Timeline {
        self.active().pop().unwrap_or(self.oldest())
    }

    /// Returns the timelines that a cluster may still write to, oldest first.
    pub fn active(&self) -> Vec<&Timeline> {
        let Some(newest) = self.used_by_clusters().next_back() else {
            return Vec::new();
        };

        let candidates: Vec<&Timeline> = self
            .used_by_clusters()
            .filter(|timeline| {
                timeline.id == newest.id
                    || self.was_written_after(timeline, newest)
                    || is_left_to_second_writer(timeline, newest)
            })
            .collect();

        let mut distinct_histories = candidates.clone();
        distinct_histories.retain(|timeline| !self.trails_same_history(timeline, &candidates));

        without_stopped_writers(distinct_histories)
    }

    pub(crate) fn is_active(&self, id: TimelineId) -> bool {
        self.active().iter().any(|timeline| timeline.id == id)
    }

    /// Returns the timelines that have snapshots, except failed restores, oldest first.
    pub(super) fn used_by_clusters(&self) -> impl DoubleEndedIterator<Item = &Timeline> {
        self.populated()
            .filter(|timeline| !self.is_failed_restore(timeline))
    }

    /// Returns whether a restore started the timeline, and its Etcd then continued an older one instead.
    ///
    /// A successful restore looks the same if the old cluster writes once more before the restored cluster starts. The
    /// next audit of the restored cluster then claims the timeline with another snapshot.
    pub fn is_failed_restore(&self, timeline: &Timeline) -> bool {
        let has_snapshot_of_cluster = timeline.extent.is_some() && !timeline.is_unclaimed();
        if has_snapshot_of_cluster {
            return false;
        }

        self.populated().any(|older| {
            older.id < timeline.id
                && !older.has_other_writer(timeline.writer())
                && self.was_written_after(older, timeline)
        })
    }

    /// Returns whether `older` received a snapshot after `newer` had started, which shows that its cluster kept running.
    pub(crate) fn was_written_after(&self, older: &Timeline, newer: &Timeline) -> bool {
        let Some(older_extent) = &older.extent else {
            return false;
        };
        let Some(record) = &newer.record else {
            // A corrupt or archived record must not hide a second writer, so the dates of the snapshots decide.
            let newer_began = newer.extent.as_ref().map(|extent| extent.began);
            return older.id < newer.id
                && newer_began.is_some_and(|began| older_extent.written > began);
        };

        let recorded_end = record.others.get(&older.id);
        if let Some(recorded_end) = recorded_end.and_then(|name| Name::parse(name).ok()) {
            let has_new_revisions = older_extent.newest.last() > recorded_end.last();

            // An unclaimed timeline has no writes of its own, so new revisions in `older` outweigh it whatever their
            // dates are. A slow clock would otherwise hide them from a restore.
            if has_new_revisions && newer.is_unclaimed() {
                return true;
            }
            if !has_new_revisions
                && !has_snapshot_of_idle_cluster(older_extent, &recorded_end, newer)
            {
                return false;
            }
        }

        // A delta that was sealed before the start of `newer`, and only uploaded later, does not count.
        self.started(newer)
            .is_none_or(|started| older_extent.written.as_second() >= started.as_second())
    }

    /// Returns when a timeline started. The record's time may come from a wrong clock, so the snapshots before and after
    /// the record limit that time.
    pub fn started(&self, timeline: &Timeline) -> Option<Timestamp> {
        let record = timeline.record.as_ref()?;
        let mut started = record.created;

        // A timeline that still ends where the record lists it was written before the record.
        for (id, recorded_end) in &record.others {
            if let Some(other) = self.get(*id)
                && let Some(extent) = &other.extent
                && extent.newest.to_string() == *recorded_end
            {
                started = started.max(extent.written);
            }
        }

        // The timeline's own snapshots were written after the record.
        if let Some(extent) = &timeline.extent {
            started = started.min(later(extent.began, MAX_NAME_TRUNCATION));
        }
        Some(started)
    }

    /// Returns whether two timelines hold the same history of one cluster. That happens if two processes each start a
    /// timeline after the same restore, or if one returns to `v2/` before the other.
    pub(super) fn is_same_history(&self, one: &Timeline, other: &Timeline) -> bool {
        if !one.has_same_cluster_and_writer(other) {
            return false;
        }

        let one = self.before_return_to_v2(one);
        let other = self.before_return_to_v2(other);
        let follow_same_restore =
            one.starting_restore().is_some() && one.starting_restore() == other.starting_restore();
        one.id == other.id || follow_same_restore
    }

    /// Returns the timeline on which a history began. A return to `v2/` changes the timeline, but not the history.
    fn before_return_to_v2<'a>(&'a self, timeline: &'a Timeline) -> &'a Timeline {
        self.lineage(timeline.id)
            .find(|ancestor| ancestor.reason() != Some(Reason::Resumed))
            .unwrap_or(timeline)
    }

    /// Of several timelines with the same history, a restore must use the one with the highest revision, even if that
    /// timeline is the older one.
    fn trails_same_history(&self, timeline: &Timeline, others: &[&Timeline]) -> bool {
        others.iter().any(|other| {
            let is_ahead = (other.last(), other.id) > (timeline.last(), timeline.id);
            is_ahead && self.is_same_history(timeline, other)
        })
    }

    /// Returns whether the writer of a timeline must move to a newer one with the same history.
    pub fn is_continued_elsewhere(&self, timeline: &Timeline) -> bool {
        self.populated()
            .any(|newer| newer.id > timeline.id && self.is_same_history(newer, timeline))
    }

    /// Returns whether a cluster has left this timeline because it found the snapshots of another cluster there.
    pub fn is_disputed(&self, id: TimelineId) -> bool {
        self.all()
            .iter()
            .any(|child| child.parent() == Some(id) && child.reason() == Some(Reason::SecondWriter))
    }
}

/// Returns whether a cluster has stored the revision of `recorded_end` once more, which shows that it runs without writes.
///
/// The compaction Job stores such a snapshot too. It can do so between the listing and the record of `newer`, but is
/// refused from then on. The snapshot therefore counts only if it follows the first snapshot of `newer`.
fn has_snapshot_of_idle_cluster(older: &Extent, recorded_end: &Name, newer: &Timeline) -> bool {
    let repeats_revision = older.newest.last() == recorded_end.last()
        && older.newest.created() > recorded_end.created();
    let may_be_compaction = newer
        .extent
        .as_ref()
        .is_some_and(|newer| older.written.as_second() <= newer.began.as_second());

    repeats_revision && !may_be_compaction
}

/// Returns whether `child` was started because `parent` belongs to another cluster. That cluster is presumed to be running
/// even before it stores its next snapshot.
///
/// An unrelated history with the same identity is usually that cluster after a restore and a compaction. It counts as a
/// second writer only when the parent receives another snapshot.
pub(super) fn is_left_to_second_writer(parent: &Timeline, child: &Timeline) -> bool {
    let is_same_cluster =
        child.reason() == Some(Reason::Unrelated) && child.has_same_cluster_and_writer(parent);

    child.parent() == Some(parent.id)
        && child.reason().is_some_and(Reason::suggests_second_writer)
        && !is_same_cluster
}

/// Removes the timelines that another has outlasted by more than [`INACTIVITY_PERIOD`], so that a conflict ends after one
/// cluster has stopped. That can remove the newest timeline too. The present time is irrelevant, so one always remains.
fn without_stopped_writers(mut timelines: Vec<&Timeline>) -> Vec<&Timeline> {
    if let Some(latest) = timelines.iter().copied().map(last_written).max() {
        timelines.retain(|timeline| !has_stopped_before(timeline, latest));
    }
    timelines
}

/// Returns whether a timeline had been without snapshots for more than [`INACTIVITY_PERIOD`] at `time`.
pub(super) fn has_stopped_before(timeline: &Timeline, time: Timestamp) -> bool {
    time.duration_since(last_written(timeline)) > INACTIVITY_PERIOD
}

pub(super) fn last_written(timeline: &Timeline) -> Timestamp {
    let extent = timeline.extent.as_ref();
    extent.map_or(Timestamp::MIN, |extent| extent.written)
}
