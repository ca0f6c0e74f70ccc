//! Decides whether a cluster continues the selected timeline of a listing.
//!
//! The events of the timeline's last revision decide, if they can be compared with etcd. Otherwise the cluster's
//! [identity](super::cluster) decides.

use druid_etcd_format::Revision;

use super::{Cluster, Evidence, Probe};
use crate::history::{History, object_covering};
use crate::listing::{Listing, Object};
use crate::names::Kind;
use crate::timeline::{Placement, Timeline, TimelineId, Timelines};

/// Bounds the downloads of a new leader. The newest overlaps are compared first.
const MAX_OVERLAP_COMPARISONS: usize = 16;

/// How a cluster relates to the end of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The cluster may write to the timeline. With [`History::Unknown`], it must start with a full snapshot.
    Continues(History),
    /// The timeline has snapshots of this cluster and of another.
    Shares,
    /// The cluster must not continue the timeline, usually because it lacks the timeline's last write.
    Differs,
    /// There is no evidence either way.
    Unknown,
}

pub(super) fn classify(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<Relation, Probe> {
    let timeline = listing.timeline().id;
    if cluster.disputed == Some(timeline) {
        return Ok(Relation::Shares);
    }

    // A cluster that has left the timeline still has snapshots there, which the remaining cluster must not supersede.
    let relation = compare_with_end(listing, cluster, evidence)?;
    if matches!(relation, Relation::Continues(_)) && listing.timelines().is_disputed(timeline) {
        return Ok(Relation::Shares);
    }
    Ok(relation)
}

fn compare_with_end(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<Relation, Probe> {
    let timelines = listing.timelines();
    let timeline = listing.timeline();

    let Some(last) = timeline.last() else {
        return Ok(Relation::Differs);
    };
    if cluster.revision < last || was_replaced_before_restore(timelines, timeline, cluster) {
        return Ok(Relation::Differs);
    }
    if cluster.was_restored_onto(timeline) {
        return Ok(Relation::Continues(History::Same));
    }

    let is_recognized =
        cluster.is_recorded_author(timelines, timeline) || cluster.is_at_end(timeline);

    let has_no_events_to_compare = last == Revision::FIRST || Some(last) == timeline.bumped_to();
    if has_no_events_to_compare {
        // An empty first timeline precedes every history.
        if is_recognized || timeline.id == TimelineId::INITIAL {
            return Ok(Relation::Continues(History::Same));
        }
        return Ok(Relation::Unknown);
    }

    let history = match object_covering(listing, last) {
        Some(end) if may_skip_download(listing, end, cluster) => History::Unknown,
        Some(end) => evidence.compare(end, None)?,
        None => History::Unknown,
    };
    Ok(match history {
        History::Same if has_foreign_snapshot(listing, cluster, evidence)? => Relation::Shares,
        History::Same => Relation::Continues(history),
        History::Unknown if is_recognized => Relation::Continues(history),
        History::Unknown => Relation::Unknown,
        History::Other => Relation::Differs,
    })
}

/// Returns whether a newer timeline had already replaced `timeline` when the cluster was restored. Even with matching
/// content, the cluster must not continue it, because new snapshots there would look like those of a second writer.
fn was_replaced_before_restore(
    timelines: &Timelines,
    timeline: &Timeline,
    cluster: &Cluster,
) -> bool {
    let Some(origin) = cluster.author.origin else {
        return false;
    };

    let (newest_at_restore, _) = origin.store_end;
    cluster.is_restored_since(timeline)
        && newest_at_restore > timeline.id
        && !timelines.is_active(timeline.id)
}

/// A cluster without deltas would download its whole database at every start. Its identity is sufficient instead, unless a
/// separate timeline shows that the store has had competing histories.
fn may_skip_download(listing: &Listing, end: &Object, cluster: &Cluster) -> bool {
    let timelines = listing.timelines();
    let has_separate_timeline = timelines
        .all()
        .iter()
        .any(|timeline| timeline.placement == Placement::Separate);

    end.key.name.kind() == Kind::Full
        && !cluster.takes_deltas
        && !has_separate_timeline
        && cluster.is_recorded_author(timelines, listing.timeline())
}

/// Returns whether another history wrote an earlier snapshot of the timeline.
///
/// If two clusters write to one timeline, its last snapshot matches the cluster with the higher revision. The other cluster
/// is found by comparing the snapshots that a single writer would rarely leave.
fn has_foreign_snapshot(
    listing: &Listing,
    cluster: &Cluster,
    evidence: &Evidence,
) -> Result<bool, Probe> {
    let suspect_deltas = listing
        .overlaps()
        .into_iter()
        .flat_map(<[&Object; 2]>::from)
        .chain(late_deltas(listing))
        .filter(|delta| !is_superseded_and_predates_record(listing, delta))
        .take(MAX_OVERLAP_COMPARISONS);

    for suspect in suspect_deltas.chain(suspect_base(listing, cluster)) {
        if evidence.compare(suspect, None)? == History::Other {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the deltas that were taken after the newest full snapshot although they end before it, highest revision first.
/// Such a delta need not overlap another one, and garbage collection would delete it as superseded.
fn late_deltas(listing: &Listing) -> Vec<&Object> {
    let Some(newest_full) = listing.bases().next() else {
        return Vec::new();
    };
    let full = &newest_full.key.name;

    listing
        .snapshots()
        .iter()
        .rev()
        .filter(|snapshot| snapshot.readable() && snapshot.key.name.kind() != Kind::Full)
        .filter(|delta| {
            delta.key.name.last() < full.last() && delta.key.name.created() > full.created()
        })
        .collect()
}

/// In a store without records, a full snapshot supersedes another history without separating it. The deltas that remain
/// from that time are no sign of a second writer.
fn is_superseded_and_predates_record(listing: &Listing, delta: &Object) -> bool {
    let name = &delta.key.name;
    let newest_full = listing.bases().next();
    let is_superseded = newest_full.is_some_and(|full| name.last() <= full.key.name.last());

    is_superseded
        && listing
            .timeline()
            .created()
            .is_none_or(|recorded| name.created().time().as_second() < recorded.as_second())
}

/// Returns the newest full snapshot if another cluster may have stored it. That is the case if another cluster has started
/// the timeline, or if the writer of a delta was unaware of that snapshot.
fn suspect_base<'a>(listing: &'a Listing, cluster: &Cluster) -> Option<&'a Object> {
    let base = listing.bases().next()?;

    let timeline = listing.timeline();
    let has_other_author = timeline.has_other_writer(cluster.writer())
        || timeline
            .cluster()
            .is_some_and(|id| id != cluster.author.cluster);
    let is_ignored_by_delta = listing
        .snapshots()
        .iter()
        .any(|snapshot| ignores_full_snapshot(snapshot, base));

    (has_other_author || is_ignored_by_delta).then_some(base)
}

/// A writer that knows of a full snapshot ends its delta at that revision, and dates the delta before the full snapshot.
fn ignores_full_snapshot(delta: &Object, full: &Object) -> bool {
    if !delta.is_delta_with(full.last_revision()) {
        return false;
    }

    delta.last_revision() > full.last_revision() || delta.named_time() > full.named_time()
}
