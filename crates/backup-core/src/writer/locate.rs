//! Decides on which timeline a running cluster is backed up.
//!
//! A cluster continues a timeline if etcd has the same events as the timeline's last snapshot. After those events were
//! compacted, it needs the recorded cluster ID and [origin](crate::origin) and a raft log that explains its revision, or
//! must be exactly at the timeline's last revision. Any other cluster starts a new timeline, so that it does not extend or
//! supersede the snapshots of another history. A new timeline needs a record: while the store refuses that record, the
//! cluster's backups fail.
//!
//! The first case that applies decides:
//!
//! | Case | Result |
//! |---|---|
//! | The store is empty, or the cluster's new timeline lacks its first snapshot | that timeline |
//! | The cluster continues a timeline: see [`relation`] | that timeline, or [`Reason::Resumed`] |
//! | The cluster shares a timeline with another cluster | [`Reason::SecondWriter`] |
//! | druid has restored the cluster from this store, and no record names that restore | [`Reason::Diverged`] |
//! | Nothing shows whether the cluster continues the current timeline, which is not another Etcd's | [`Reason::Unverified`] |
//! | A member without quorum only lags behind a timeline | that timeline |
//! | The cluster has an earlier revision in common with a timeline: see [`fork_revision`] | [`Reason::Diverged`] |
//! | Otherwise | [`Reason::Unrelated`] |
//!
//! A [`Reason`] stands for a new timeline, and [`placement`] decides where it stores its snapshots.
//!
//! Comparing a snapshot with etcd requires I/O. A function that lacks a comparison returns a [`Probe`] as its error. The
//! caller adds the result to the [`Evidence`], and calls the function again.

mod cluster;
mod fork_revision;
mod placement;
mod relation;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use druid_etcd_format::Revision;

use crate::history::History;
use crate::listing::{Listing, Object};
use crate::timeline::{Reason, Timeline, TimelineId, Timelines};
pub use cluster::Cluster;
pub(super) use placement::may_return_to_v2;
use relation::Relation;

/// A comparison between a snapshot and etcd, which the caller must add to the [`Evidence`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    pub object: Box<Object>,
    /// The revision to compare. `None` is the last revision in the object.
    pub at: Option<Revision>,
}

/// The results of all probes so far.
#[derive(Clone, Debug, Default)]
pub struct Evidence(pub BTreeMap<Probe, History>);

impl Evidence {
    pub(super) fn compare(&self, object: &Object, at: Option<Revision>) -> Result<History, Probe> {
        let object = Box::new(object.clone());
        let probe = Probe { object, at };
        self.0.get(&probe).copied().ok_or(probe)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Located {
    /// Deltas may extend the timeline's chain only if the history is [`History::Same`].
    Continue(TimelineId, History),
    /// Continue the initial timeline, and store this record for it if the store permits.
    Adopt(Timeline, History),
    /// Store the record of this timeline, and then a full snapshot.
    Start(Timeline),
}

/// Returns the cluster's timeline.
///
/// # Errors
/// Returns the [`Probe`] for a missing comparison.
pub fn locate(listing: &Listing, cluster: &Cluster, evidence: &Evidence) -> Result<Located, Probe> {
    let timelines = listing.timelines();
    let newest = timelines.newest();
    if awaits_first_snapshot(timelines, newest, cluster) {
        return Ok(continue_on(timelines, newest, History::Unknown, cluster));
    }
    if timelines.populated().next().is_none() {
        return Ok(Located::Start(without_parent(timelines, cluster)));
    }

    let current = timelines.current();
    let mut may_continue_current = false;
    for timeline in candidates(timelines, cluster) {
        let on_timeline = listing.on(timeline.id);
        match relation::classify(&on_timeline, cluster, evidence)? {
            Relation::Continues(history) => {
                return Ok(continue_on(timelines, timeline, history, cluster));
            }
            Relation::Shares => {
                let fork = fork_revision::find(&on_timeline, cluster, evidence)?;
                return Ok(start(
                    timelines,
                    Reason::SecondWriter,
                    timeline,
                    fork,
                    cluster,
                ));
            }
            Relation::Unknown if timeline.id == current.id => may_continue_current = true,
            Relation::Unknown | Relation::Differs => {}
        }
    }

    // A member without quorum may only lag behind its backups, which `locate_by_fork_revision` checks.
    if cluster.has_quorum
        && let Some(restore) = cluster.unrecorded_restore(timelines)
    {
        // A restore of the latest revision may have continued the parent for some time.
        let parent = restore.source;
        let compared = fork_revision::find(&listing.on(parent.id), cluster, evidence)?;
        let fork = compared.max(Some(restore.revision));
        return Ok(start(timelines, Reason::Diverged, parent, fork, cluster));
    }

    if may_continue_current && !current.has_other_writer(cluster.writer()) {
        return Ok(start(timelines, Reason::Unverified, current, None, cluster));
    }

    locate_by_fork_revision(listing, cluster, evidence)
}

/// Returns whether the cluster may store the first snapshot of the `newest` timeline.
///
/// A snapshotter can stop between a record and its first snapshot. The next snapshotter reuses that record, unless the
/// cluster has been restored or set back in the meantime.
fn awaits_first_snapshot(timelines: &Timelines, newest: &Timeline, cluster: &Cluster) -> bool {
    if newest.extent.is_some() {
        return false;
    }
    // An empty store has the initial timeline without a record, which any cluster may take.
    if !newest.is_recorded {
        return true;
    }

    let is_own = newest.cluster() == Some(&cluster.author.cluster)
        && !cluster.is_restored_since(newest)
        && !newest.has_other_writer(cluster.writer());
    let has_fork_revision = newest
        .fork_revision()
        .is_none_or(|fork| fork <= cluster.revision);
    is_own && has_fork_revision && timelines.admits(newest, cluster.revision)
}

/// Returns the timelines that the cluster may continue, in the order in which they are tried.
fn candidates<'a>(timelines: &'a Timelines, cluster: &Cluster) -> Vec<&'a Timeline> {
    let mut candidates: Vec<&Timeline> = timelines
        .populated()
        .filter(|timeline| timelines.admits(timeline, cluster.revision))
        .filter(|timeline| !timelines.is_continued_elsewhere(timeline))
        .collect();

    // A restore prefers the Etcd's own timelines, so an Etcd that has one must not move to that of another.
    let writer = cluster.writer();
    let has_own_timeline = writer.is_some()
        && timelines
            .populated()
            .any(|timeline| timeline.writer() == writer);
    if has_own_timeline {
        candidates.retain(|timeline| !timeline.has_other_writer(writer));
    }

    // A timeline that forked and stayed idle matches its parent's cluster too, so the longest match must win.
    candidates.sort_by_key(|timeline| Reverse((timeline.last(), timeline.id)));
    candidates
}

/// Locates a cluster that matches the end of no timeline. Its parent is the newest timeline with a common revision.
fn locate_by_fork_revision(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<Located, Probe> {
    let timelines = listing.timelines();
    for parent in timelines.populated().rev() {
        let fork = fork_revision::find(&listing.on(parent.id), cluster, evidence)?;
        if is_lagging_member(timelines, parent, fork, cluster) {
            return Ok(Located::Continue(parent.id, History::Unknown));
        }
        if fork.is_some() {
            return Ok(start(timelines, Reason::Diverged, parent, fork, cluster));
        }
    }

    let current = timelines.current();
    Ok(start(timelines, Reason::Unrelated, current, None, cluster))
}

/// Returns whether a member without quorum has only missed the last writes of a timeline.
///
/// A new timeline would become the current one, and hide those writes from a restore. On the existing timeline, the
/// member's snapshot has a lower revision than those writes, so a restore still includes them.
fn is_lagging_member(
    timelines: &Timelines,
    timeline: &Timeline,
    fork: Option<Revision>,
    cluster: &Cluster,
) -> bool {
    if cluster.has_quorum || !timelines.admits(timeline, cluster.revision) {
        return false;
    }

    let is_behind = timeline.last().is_some_and(|last| cluster.revision < last);
    let has_same_history =
        fork == Some(cluster.revision) || cluster.is_recorded_author(timelines, timeline);
    is_behind && has_same_history
}

/// Continues the history of `timeline`, in `v2/` if possible.
fn continue_on(
    timelines: &Timelines,
    timeline: &Timeline,
    history: History,
    cluster: &Cluster,
) -> Located {
    if may_return_to_v2(timelines, timeline, cluster) {
        let fork = timeline.last();
        return start(timelines, Reason::Resumed, timeline, fork, cluster);
    }

    // A record lets the cluster be recognized by its ID after a compaction.
    if timeline.id == TimelineId::INITIAL && !timeline.is_recorded {
        let recorded = Timeline {
            id: TimelineId::INITIAL,
            ..without_parent(&Timelines::default(), cluster)
        };
        return Located::Adopt(recorded, history);
    }

    Located::Continue(timeline.id, history)
}

/// Returns a new timeline for a store without snapshots.
fn without_parent(timelines: &Timelines, cluster: &Cluster) -> Timeline {
    let placement = placement::for_first_timeline(timelines, cluster);
    timelines.start(Reason::Initial, None, None, placement, &cluster.author)
}

fn start(
    timelines: &Timelines,
    reason: Reason,
    parent: &Timeline,
    fork: Option<Revision>,
    cluster: &Cluster,
) -> Located {
    let placement = placement::for_new_timeline(timelines, reason, parent, cluster);
    Located::Start(timelines.start(reason, Some(parent.id), fork, placement, &cluster.author))
}
