//! What a cluster's ID, raft index and [origin](crate::origin) show about its history. Unlike the events of a revision,
//! they survive a compaction.

use druid_etcd_format::Revision;

use crate::timeline::{Author, REVISION_BUMP, Timeline, TimelineId, Timelines};

/// The running cluster.
///
/// It must be queried after the store was listed. In the other order, a delta that is uploaded in between would be ahead of
/// [`Self::revision`], and the cluster would appear to have been set back.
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

/// A restore by druid for which no timeline was started yet.
pub(super) struct UnrecordedRestore<'a> {
    pub(super) source: &'a Timeline,
    /// The last restored revision.
    pub(super) revision: Revision,
}

impl Cluster {
    pub(super) fn writer(&self) -> Option<&str> {
        self.author.writer.as_deref()
    }

    /// Returns whether `timeline` is the latest that this cluster has started, and the cluster was not restored since. A
    /// restore can keep the cluster ID, so the origin and the raft log must match too.
    pub(super) fn is_recorded_author(&self, timelines: &Timelines, timeline: &Timeline) -> bool {
        // A copy of a volume keeps the cluster ID, so the writer's own timelines take precedence.
        let latest_with_cluster_id = timelines
            .populated()
            .filter(|candidate| candidate.cluster() == Some(&self.author.cluster))
            .max_by_key(|candidate| (candidate.writer() == self.writer(), candidate.id));
        let is_latest = latest_with_cluster_id.is_some_and(|latest| latest.id == timeline.id);

        let log_covers_timeline = timeline
            .extent
            .as_ref()
            .is_some_and(|extent| self.log_reaches_back_to(extent.oldest));
        is_latest && !self.is_restored_since(timeline) && log_covers_timeline
    }

    /// Returns whether the cluster can have had the revision `earlier` since it was bootstrapped. A raft entry adds at most
    /// one revision, and a restore by another tool restarts the raft log. druid may raise the index instead, but records
    /// an origin.
    pub(in crate::writer) fn log_reaches_back_to(&self, earlier: Revision) -> bool {
        self.revision.get().saturating_sub_unsigned(self.raft_index) <= earlier.get()
    }

    /// Returns whether druid has restored the cluster since the timeline started.
    pub(super) fn is_restored_since(&self, timeline: &Timeline) -> bool {
        let Some(origin) = self.author.origin else {
            return false;
        };
        !timeline
            .origin()
            .is_some_and(|recorded| origin.is_recorded_as(recorded))
    }

    /// Returns whether the timeline ends with the snapshot of this cluster's own restore, which could not write a record.
    /// No other writer can cover the distance of a bump. See [`crate::point::fork::needs_no_record`].
    pub(super) fn was_restored_onto(&self, timeline: &Timeline) -> bool {
        let Some(origin) = self.author.origin else {
            return false;
        };
        let Some(bumped_to) = origin.bumped_to else {
            return false;
        };

        let is_lossless = origin.store_end == (timeline.id, Some(origin.revision));
        let bump = bumped_to.get() - origin.revision.get();
        is_lossless && bump >= REVISION_BUMP && timeline.last() == Some(bumped_to)
    }

    /// Returns whether the cluster is exactly at the timeline's last revision. A restored cluster can reach that number
    /// with other data, so it qualifies only if that very revision was restored, without a bump.
    pub(super) fn is_at_end(&self, timeline: &Timeline) -> bool {
        if timeline.last() != Some(self.revision) {
            return false;
        }
        if !self.is_restored_since(timeline) {
            return true;
        }

        self.author.origin.is_some_and(|origin| {
            origin.timeline == timeline.id
                && origin.revision == self.revision
                && origin.bumped_to.is_none()
        })
    }

    /// Returns the cluster's restore if its source is in this store, unless a record already names that restore.
    pub(super) fn unrecorded_restore<'a>(
        &self,
        timelines: &'a Timelines,
    ) -> Option<UnrecordedRestore<'a>> {
        let origin = self.author.origin?;
        let is_recorded = timelines
            .all()
            .iter()
            .any(|timeline| !self.is_restored_since(timeline));
        if is_recorded {
            return None;
        }

        // Every store has a timeline 1, so the time of the record must match too. A snapshot file, or any other store
        // without records, has no such time, and is recognized by its last revision.
        let source = timelines.get(origin.timeline)?;
        let (_, last_revision_at_restore) = origin.store_end;
        let is_same_store = source.created() == origin.timeline_created
            && (source.is_recorded || source.last() == last_revision_at_restore);

        is_same_store.then_some(UnrecordedRestore {
            source,
            revision: origin.revision,
        })
    }
}
