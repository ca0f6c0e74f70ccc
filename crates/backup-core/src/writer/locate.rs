//! Decides on which timeline a running cluster is backed up.
//!
//! A cluster continues a timeline if etcd has the same events as the timeline's last snapshot. After those events were
//! compacted, it needs the recorded cluster ID and [origin](crate::origin), and a raft log that explains its
//! revision. Any other cluster starts a new timeline. It is therefore always backed up, and never extends or supersedes
//! the snapshots of another history.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use druid_etcd_format::Revision;

use crate::history::{History, object_covering};
use crate::listing::{Listing, Object};
use crate::names::Kind;
use crate::timeline::{Author, Placement, REVISION_BUMP, Reason, Timeline, TimelineId, Timelines};

/// Bounds the downloads of a new leader. The newest overlaps are compared first.
const MAX_OVERLAP_COMPARISONS: usize = 16;

/// The running cluster. It must be queried after the store was listed.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub revision: Revision,
    /// The committed raft index, read after the revision.
    pub raft_index: u64,
    /// Whether the revision was read with quorum. Otherwise the member may lag behind its own backups.
    pub has_quorum: bool,
    pub author: Author,
    /// Whether deltas will extend the stored chain, which requires a comparison of content.
    pub takes_deltas: bool,
    /// A timeline in which an audit has found the snapshots of another cluster.
    pub disputed: Option<TimelineId>,
}

impl Cluster {
    /// Returns whether the cluster can have had the revision `earlier` since it was bootstrapped. A raft entry adds at most
    /// one revision, and a restore by another tool restarts the raft log. druid may raise the index instead, but records
    /// an origin.
    pub(super) fn log_reaches_back_to(&self, earlier: Revision) -> bool {
        self.revision.get().saturating_sub_unsigned(self.raft_index) <= earlier.get()
    }

    /// Returns whether druid has restored the cluster since the timeline started.
    fn is_restored_since(&self, timeline: &Timeline) -> bool {
        let Some(origin) = self.author.origin else {
            return false;
        };
        !timeline
            .origin()
            .is_some_and(|recorded| origin.is_recorded_as(recorded))
    }

    /// Returns whether the timeline ends with the snapshot of this cluster's own restore, which could not write a record.
    /// No other writer can cover the distance of a bump. See [`crate::point::fork::needs_no_record`].
    fn was_restored_onto(&self, timeline: &Timeline) -> bool {
        self.author.origin.is_some_and(|origin| {
            let is_lossless = origin.store_end == (timeline.id, Some(origin.revision));
            let bump = origin.bumped_to.map(|to| to.get() - origin.revision.get());
            is_lossless && bump >= Some(REVISION_BUMP) && origin.bumped_to == timeline.last()
        })
    }

    /// Returns the timeline and the revision that the cluster was restored from, unless a record already names that restore.
    fn unrecorded_restore<'a>(&self, timelines: &'a Timelines) -> Option<(&'a Timeline, Revision)> {
        let origin = self.author.origin?;
        let parent = timelines
            .get(origin.timeline)
            .filter(|it| it.created() == origin.timeline_created)?;
        let is_new = timelines.all().iter().all(|it| self.is_restored_since(it));
        // A snapshot file, or any other store without records, has the same timeline ID.
        let is_source = parent.is_recorded || parent.last() == origin.store_end.1;
        (is_new && is_source).then_some((parent, origin.revision))
    }
}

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

/// How a cluster relates to the end of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    Continues(History),
    /// The timeline has snapshots of this cluster and of another.
    Shares,
    Differs,
    Unknown,
}

/// Returns the cluster's timeline.
///
/// # Errors
/// Returns the [`Probe`] for a missing comparison.
pub fn locate(listing: &Listing, cluster: &Cluster, evidence: &Evidence) -> Result<Located, Probe> {
    let timelines = listing.timelines();
    if let Some(located) = unused_timeline(timelines, cluster) {
        return Ok(located);
    }
    // A restore prefers the Etcd's own timelines, so an Etcd that has one must not move to that of another.
    let writer = cluster.author.writer.as_deref();
    let has_own = writer.is_some() && timelines.populated().any(|it| it.writer() == writer);
    // A timeline that forked and stayed idle matches its parent's cluster too, so the longest match must win.
    let mut candidates: Vec<&Timeline> = timelines.populated().collect();
    candidates.retain(|it| {
        timelines.admits(it, cluster.revision)
            && !timelines.is_continued_elsewhere(it)
            && !(has_own && it.has_other_writer(writer))
    });
    candidates.sort_by_key(|it| Reverse((it.last(), it.id)));
    let mut unverified = None;
    for timeline in candidates {
        match relation(&listing.on(timeline.id), cluster, evidence)? {
            Relation::Continues(history) => {
                return Ok(continue_on(timelines, timeline, history, cluster));
            }
            Relation::Shares => {
                let fork = fork_revision(&listing.on(timeline.id), cluster, evidence)?;
                return Ok(start(
                    timelines,
                    Reason::SecondWriter,
                    timeline,
                    fork,
                    cluster,
                ));
            }
            Relation::Unknown if timeline.id == timelines.current().id => {
                unverified = Some(timeline);
            }
            Relation::Unknown | Relation::Differs => {}
        }
    }
    if let Some((parent, restored)) = cluster
        .unrecorded_restore(timelines)
        .filter(|_| cluster.has_quorum)
    {
        // A restore of the latest revision may have continued the parent for some time.
        let fork = fork_revision(&listing.on(parent.id), cluster, evidence)?.max(Some(restored));
        return Ok(start(timelines, Reason::Diverged, parent, fork, cluster));
    }
    match unverified.filter(|it| !it.has_other_writer(writer)) {
        Some(parent) => Ok(start(timelines, Reason::Unverified, parent, None, cluster)),
        None => fork(listing, cluster, evidence),
    }
}

/// Handles an empty store, and a timeline of this cluster whose first snapshot is still missing.
fn unused_timeline(timelines: &Timelines, cluster: &Cluster) -> Option<Located> {
    let newest = timelines.all().last().filter(|it| it.extent.is_none())?;
    let is_own = newest.cluster() == Some(&cluster.author.cluster)
        && !cluster.is_restored_since(newest)
        && !newest.has_other_writer(cluster.author.writer.as_deref());
    let is_intact = newest.fork_revision() <= Some(cluster.revision)
        && timelines.admits(newest, cluster.revision);
    if (is_own && is_intact) || !newest.is_recorded {
        return Some(continue_on(timelines, newest, History::Unknown, cluster));
    }
    let is_empty = timelines.populated().next().is_none();
    is_empty.then(|| Located::Start(initial(timelines, cluster)))
}

fn initial(timelines: &Timelines, cluster: &Cluster) -> Timeline {
    timelines.start(
        Reason::Initial,
        None,
        None,
        Timeline::INITIAL.placement,
        &cluster.author,
    )
}

fn relation(listing: &Listing, cluster: &Cluster, evidence: &Evidence) -> Result<Relation, Probe> {
    let (timelines, timeline) = (listing.timelines(), listing.timeline());
    if cluster.disputed == Some(timeline.id) {
        return Ok(Relation::Shares);
    }
    let Some(last) = timeline.last().filter(|it| *it <= cluster.revision) else {
        return Ok(Relation::Differs);
    };
    let is_restored = cluster.is_restored_since(timeline);
    // Snapshots on a timeline that another had replaced before the restore would look like those of a second writer.
    let was_replaced = cluster
        .author
        .origin
        .is_some_and(|it| it.store_end.0 > timeline.id)
        && !timelines.active().contains(&timeline);
    if is_restored && was_replaced {
        return Ok(Relation::Differs);
    }
    if cluster.was_restored_onto(timeline) {
        return Ok(Relation::Continues(History::Same));
    }
    let is_identified = is_identified(timelines, timeline, cluster);
    let is_at_end = last == cluster.revision
        && (!is_restored
            || cluster.author.origin.is_some_and(|it| {
                it.timeline == timeline.id && it.bumped_to.is_none() && it.revision == last
            }));
    if last == Revision::FIRST || Some(last) == timeline.bumped_to() {
        // The revision has no events to compare, and an empty first timeline precedes every history.
        let is_own = is_identified || is_at_end || timeline.id == TimelineId::INITIAL;
        return Ok(if is_own {
            Relation::Continues(History::Same)
        } else {
            Relation::Unknown
        });
    }
    let history = match object_covering(listing, last) {
        // A cluster without deltas would download its whole database at every start.
        Some(end)
            if end.key.name.kind() == Kind::Full
                && !cluster.takes_deltas
                && is_identified
                && timelines
                    .all()
                    .iter()
                    .all(|it| it.placement != Placement::Separate) =>
        {
            History::Unknown
        }
        Some(end) => evidence.compare(end, None)?,
        None => History::Unknown,
    };
    Ok(match history {
        History::Same if timelines.is_disputed(timeline.id) => Relation::Shares,
        History::Same if has_foreign_snapshot(listing, cluster, evidence)? => Relation::Shares,
        History::Same => Relation::Continues(history),
        History::Unknown if is_identified || is_at_end => Relation::Continues(history),
        History::Unknown => Relation::Unknown,
        History::Other => Relation::Differs,
    })
}

/// Returns whether `timeline` is the latest that this cluster has started. A copy of a volume keeps the cluster ID, so
/// the writer's own timelines take precedence.
fn is_identified(timelines: &Timelines, timeline: &Timeline, cluster: &Cluster) -> bool {
    let Author {
        cluster: id,
        writer,
        ..
    } = &cluster.author;
    let recorded = timelines.populated().filter(|it| it.cluster() == Some(id));
    let latest = recorded.max_by_key(|it| (it.writer() == writer.as_deref(), it.id));
    latest.is_some_and(|it| it.id == timeline.id)
        && !cluster.is_restored_since(timeline)
        && timeline
            .extent
            .as_ref()
            .is_some_and(|it| cluster.log_reaches_back_to(it.oldest))
}

/// Returns whether another history wrote one of two overlapping snapshots, or the base of a timeline that another
/// cluster has started. A single writer leaves almost nothing to compare.
fn has_foreign_snapshot(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<bool, Probe> {
    let (base, deltas) = listing.tail();
    let base_revision = base.map(|it| it.key.name.last());
    let straddles = |it: &Object| matches!(it.key.name.kind(), Kind::Delta { start } if Some(start) <= base_revision);
    // Before timelines were recorded, a full snapshot superseded another history without separating it.
    let recorded = listing
        .timeline()
        .record
        .as_ref()
        .map(|it| it.created.as_second());
    let is_relevant = |it: &&Object| {
        Some(it.key.name.last()) > base_revision
            || recorded.is_some_and(|at| it.key.name.created().time().as_second() >= at)
    };
    let overlapping = listing.overlaps().into_iter().flat_map(<[_; 2]>::from);
    let overlapping = overlapping
        .filter(is_relevant)
        .take(MAX_OVERLAP_COMPARISONS);
    let timeline = listing.timeline();
    let has_other_author = timeline.has_other_writer(cluster.author.writer.as_deref())
        || timeline
            .cluster()
            .is_some_and(|it| it != cluster.author.cluster);
    for snapshot in
        overlapping.chain(base.filter(|_| has_other_author || deltas.iter().any(straddles)))
    {
        if evidence.compare(snapshot, None)? == History::Other {
            return Ok(true);
        }
    }
    Ok(false)
}

fn continue_on(
    timelines: &Timelines,
    timeline: &Timeline,
    history: History,
    cluster: &Cluster,
) -> Located {
    if may_resume(timelines, timeline, cluster) {
        start(
            timelines,
            Reason::Resumed,
            timeline,
            timeline.last(),
            cluster,
        )
    } else if timeline.id == TimelineId::INITIAL && !timeline.is_recorded {
        let id = TimelineId::INITIAL;
        Located::Adopt(
            Timeline {
                id,
                ..initial(&Timelines::default(), cluster)
            },
            history,
        )
    } else {
        Located::Continue(timeline.id, history)
    }
}

/// Returns whether the cluster of a separate timeline can return to `v2/`, where etcd-backup-restore finds it.
pub(super) fn may_resume(timelines: &Timelines, own: &Timeline, cluster: &Cluster) -> bool {
    own.placement == Placement::Separate && shared_placement(timelines, own, cluster).is_some()
}

/// Returns a range in `v2/` for a successor of `parent`, if no other cluster has used or is about to use it.
fn shared_placement(
    timelines: &Timelines,
    parent: &Timeline,
    cluster: &Cluster,
) -> Option<Placement> {
    let highest = timelines.highest_shared();
    let first = highest
        .and_then(Timeline::last)
        .map_or(Revision::FIRST, Revision::next);
    // A restore replaces the current timeline, even if it continues an older one.
    let replaced = cluster
        .unrecorded_restore(timelines)
        .map_or(parent, |_| timelines.current());
    let is_alone = timelines.active().iter().map(|it| it.id).eq([replaced.id])
        && !highest.is_some_and(|it| it.has_other_writer(cluster.author.writer.as_deref()));
    (is_alone && first <= cluster.revision).then_some(Placement::Shared { first })
}

/// Starts a timeline for a cluster that continues none.
fn fork(listing: &Listing, cluster: &Cluster, evidence: &Evidence) -> Result<Located, Probe> {
    let timelines = listing.timelines();
    let current = timelines.current();
    for parent in timelines.populated().rev() {
        let fork = fork_revision(&listing.on(parent.id), cluster, evidence)?;
        let only_lags = !cluster.has_quorum
            && timelines.admits(parent, cluster.revision)
            && parent.last() > Some(cluster.revision)
            && (fork == Some(cluster.revision) || is_identified(timelines, parent, cluster));
        if only_lags {
            // A new timeline would become the current one, and hide the writes that this member has missed.
            return Ok(Located::Continue(parent.id, History::Unknown));
        }
        if fork.is_some() {
            return Ok(start(timelines, Reason::Diverged, parent, fork, cluster));
        }
    }
    Ok(start(timelines, Reason::Unrelated, current, None, cluster))
}

fn start(
    timelines: &Timelines,
    reason: Reason,
    parent: &Timeline,
    fork: Option<Revision>,
    cluster: &Cluster,
) -> Located {
    let shared =
        shared_placement(timelines, parent, cluster).filter(|_| !reason.suggests_second_writer());
    let placement = shared.unwrap_or(Placement::Separate);
    Located::Start(timelines.start(reason, Some(parent.id), fork, placement, &cluster.author))
}

/// Returns the last revision that is proven to be the same in etcd and in the selected timeline.
///
/// The revisions in deltas are bisected. A full snapshot is expensive to read, so at most two are compared.
fn fork_revision(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<Option<Revision>, Probe> {
    let timeline = listing.timeline();
    let limit = cluster
        .revision
        .min(timeline.last().unwrap_or(Revision::FIRST));
    if timeline.bumped_to() > Some(limit) {
        return Ok(None);
    }
    let deltas = || {
        let readable = listing.snapshots().iter().filter(|it| it.readable());
        readable.filter_map(|it| match it.key.name.kind() {
            Kind::Delta { start } => Some((start, it)),
            Kind::Full => None,
        })
    };
    let (mut low, mut high, mut fork) = (Revision::FIRST.next().get(), limit.get(), None);
    while let Some(middle) = Revision::new(low.midpoint(high)).filter(|_| low <= high) {
        let stored = deltas().filter(|(_, it)| it.key.name.last() >= middle);
        let at = stored.map(|(start, _)| start.max(middle)).min();
        let Some(at) = at.filter(|it| it.get() <= high) else {
            high = middle.get() - 1;
            continue;
        };
        let covering = deltas().filter(|(start, it)| (*start..=it.key.name.last()).contains(&at));
        let results = covering.map(|(_, it)| evidence.compare(it, Some(at)));
        let results = results.collect::<Result<Vec<History>, Probe>>()?;
        if results.contains(&History::Other) {
            high = middle.get() - 1;
        } else {
            // A compacted revision proves nothing, and neither does any revision before it.
            fork = results.contains(&History::Same).then_some(at).or(fork);
            low = at.next().get();
        }
    }
    let fulls = || listing.bases().filter(|it| it.readable());
    let above = fulls().filter(|it| it.key.name.last() > limit).last();
    let below = fulls().find(|it| it.key.name.last() <= limit);
    for full in above.into_iter().chain(below) {
        let at = full.key.name.last().min(limit);
        if Some(at) > fork.max(Some(Revision::FIRST))
            && evidence.compare(full, Some(at))? == History::Same
        {
            return Ok(Some(at));
        }
    }
    let has_same_bump = is_identified(listing.timelines(), timeline, cluster);
    Ok(fork.or(timeline.bumped_to().filter(|_| has_same_bump)))
}
