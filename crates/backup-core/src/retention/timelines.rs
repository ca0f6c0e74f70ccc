//! Retention of whole [timelines](crate::timeline).
//!
//! | Timeline | Its snapshots are deleted |
//! |---|---|
//! | The *own history*: the selected timeline, and the ancestors whose every write it contains | individually, by the policy |
//! | A failed restore with a fork revision | after [`FAILED_RESTORE_GRACE`] |
//! | Any other timeline whose record names another Etcd, or is unreadable or lost | never |
//! | Any other timeline | after [`ABANDONED_RETENTION`] or more |
//!
//! A timeline outside the own history is called *abandoned*. It may hold the only copy of some writes, such as those
//! that a point-in-time restore has undone. All its snapshots expire at the same time, but a lock, a missing encryption
//! key or an interrupted run can leave some of them in the store.

use jiff::Timestamp;

use super::{ABANDONED_RETENTION, FAILED_RESTORE_GRACE, Policy};
use crate::listing::{Listing, Object};
use crate::names::Key;
use crate::timeline::{Reason, Timeline, TimelineId, Timelines};

/// All snapshots of a store, in the order of [`Listing::all_snapshots`].
pub(super) struct PartitionedSnapshots<'a> {
    pub(super) own_history: Vec<&'a Object>,
    pub(super) abandoned: Vec<&'a Object>,
}

pub(super) fn partition_snapshots(listing: &Listing) -> PartitionedSnapshots<'_> {
    let own_timelines = own_history(listing);
    let (own_history, abandoned) = listing
        .all_snapshots()
        .partition(|snapshot| own_timelines.contains(&listing.timelines().owner(&snapshot.key)));

    PartitionedSnapshots {
        own_history,
        abandoned,
    }
}

/// Returns the selected timeline and the ancestors whose every write it contains.
pub(super) fn own_history(listing: &Listing) -> Vec<TimelineId> {
    let selected = listing.timeline();
    let active = listing.timelines().active();

    let mut history = vec![selected.id];
    let mut child = selected;
    for parent in listing.timelines().lineage(selected.id).skip(1) {
        // Another cluster may need the parent for its own restore.
        let is_used_elsewhere =
            may_belong_to_other_etcd(parent, selected) || active.contains(&parent);
        if is_used_elsewhere || !continues_without_loss(child, parent) {
            break;
        }

        history.push(parent.id);
        child = parent;
    }
    history
}

fn may_belong_to_other_etcd(timeline: &Timeline, selected: &Timeline) -> bool {
    timeline.has_unreadable_record() || timeline.has_other_writer(selected.writer())
}

/// Returns whether `child` has every write of `parent`, and druid itself has moved the cluster from one to the other. A
/// fork revision that was only found by a comparison with etcd is not sufficient.
fn continues_without_loss(child: &Timeline, parent: &Timeline) -> bool {
    let forked_at_end = child
        .fork_revision()
        .is_some_and(|fork| parent.last() <= Some(fork));
    let was_restored =
        child.starting_restore().is_some() || child.reason().is_some_and(Reason::is_bumped);
    let returned_to_v2 = child.reason() == Some(Reason::Resumed);

    forked_at_end && (was_restored || returned_to_v2)
}

/// Returns the timelines that have expired as a whole. The result applies only to [`PartitionedSnapshots::abandoned`].
pub(super) fn expired(listing: &Listing, policy: &Policy, now: Timestamp) -> Vec<TimelineId> {
    listing
        .timelines()
        .populated()
        .filter(|timeline| {
            is_expired_failed_restore(listing, timeline, now)
                || is_past_retention(listing, timeline, policy, now)
        })
        .map(|timeline| timeline.id)
        .collect()
}

/// The snapshot of a failed restore is deleted early, because etcd-backup-restore would prefer it for its high revision.
///
/// The fork revision shows that the snapshot only repeats a state of its parent. Without a fork revision, the data came
/// from outside the store, and is kept like any abandoned timeline.
fn is_expired_failed_restore(listing: &Listing, timeline: &Timeline, now: Timestamp) -> bool {
    let is_past_grace = timeline
        .extent
        .as_ref()
        .is_some_and(|extent| now.duration_since(extent.written) > FAILED_RESTORE_GRACE);

    is_past_grace
        && timeline.id != listing.timeline().id
        && timeline.fork_revision().is_some()
        && listing.timelines().is_failed_restore(timeline)
}

/// Returns whether a snapshot belongs to a failed restore. The caller deletes such a snapshot only after it has verified
/// the whole chain that replaces it.
pub fn is_of_failed_restore(listing: &Listing, snapshot: &Key) -> bool {
    let timelines = listing.timelines();
    let owner = timelines.get(timelines.owner(snapshot));
    owner.is_some_and(|timeline| timelines.is_failed_restore(timeline))
}

/// An abandoned timeline is kept for the longest of all retention periods, so that a mistaken restore can be undone. The
/// period starts with the timeline's last snapshot or with its replacement, whichever is later.
fn is_past_retention(
    listing: &Listing,
    abandoned: &Timeline,
    policy: &Policy,
    now: Timestamp,
) -> bool {
    if may_belong_to_other_etcd(abandoned, listing.timeline()) {
        return false;
    }

    let retention = ABANDONED_RETENTION.max(policy.window).max(policy.deltas);
    let abandoned_at =
        last_written_at(listing, abandoned).max(replaced_at(listing.timelines(), abandoned, now));
    abandoned_at.is_some_and(|time| now.duration_since(time) > retention)
}

/// Returns the latest time that any clock gives for the end of a timeline, so that a slow clock shortens no retention.
fn last_written_at(listing: &Listing, timeline: &Timeline) -> Option<Timestamp> {
    let extent = timeline.extent.as_ref()?;
    let time_in_name = extent.newest.created().time();
    let uploaded = listing
        .skewed_upload_time(&extent.newest)
        .unwrap_or(time_in_name);

    Some(extent.written.max(time_in_name).max(uploaded))
}

/// Returns when the cluster of `abandoned` moved to a newer timeline. An unreadable record counts as written `now`, so
/// that the abandoned timeline is kept.
///
/// The next timeline with snapshots is not always the replacement. It can be a failed restore or belong to a second writer,
/// so the search continues past a timeline that `abandoned` has outlived, or that another Etcd has started.
fn replaced_at(timelines: &Timelines, abandoned: &Timeline, now: Timestamp) -> Option<Timestamp> {
    let mut latest_start = None;
    for newer in timelines.populated().filter(|it| it.id > abandoned.id) {
        let started = newer.created().max(timelines.started(newer));
        latest_start = latest_start.max(Some(started.unwrap_or(now)));

        let is_replacement = !abandoned.has_other_writer(newer.writer())
            && !timelines.was_written_after(abandoned, newer);
        if is_replacement {
            break;
        }
    }
    latest_start
}

/// Returns the timelines whose records are no longer needed, because they precede the selected timeline and every
/// timeline with snapshots. A store without snapshots keeps all its records, and a restore keeps its record if it was
/// in progress at the last snapshot of the selected timeline. A record also stays while it explains a later one.
pub fn obsolete_records(listing: &Listing) -> impl Iterator<Item = &Timeline> {
    let timelines = listing.timelines();
    let oldest_populated = timelines.populated().next();
    let oldest_needed = oldest_populated.map(|timeline| timeline.id.min(listing.timeline().id));
    let last_written = last_written_at(listing, listing.timeline());

    timelines.recorded().filter(move |timeline| {
        let is_in_progress = last_written.is_some_and(|time| timeline.is_restore_in_progress(time));
        let is_old = |it: &Timeline| oldest_needed.is_some_and(|oldest| it.id < oldest);
        let explains_later_record = timelines
            .recorded()
            .any(|later| !is_old(later) && timelines.needs_record_for(timeline.id, later));

        is_old(timeline) && !is_in_progress && !explains_later_record
    })
}
