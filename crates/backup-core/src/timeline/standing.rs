//! How a cluster's timeline relates to the rest of its store. The sidecar publishes this for the Etcd's conditions.

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{Reason, TimelineId, Timelines};
use crate::timeline_id::list;

/// The timeline that a cluster writes. The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TimelineStatus {
    pub timeline: TimelineId,
    pub reason: Reason,
    pub parent: Option<TimelineId>,
    pub fork_revision: Option<Revision>,
    pub created: Option<Timestamp>,
    pub conflict: Option<Conflict>,
    /// The warning about snapshots whose tags are unreadable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag_warning: Option<String>,
}

/// A state of the store that needs attention. The cluster is still backed up.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub enum Conflict {
    #[error(
        "another cluster writes to the same backup store prefix (timeline {}); this cluster is backed up on timeline \
         {own}; stop the other cluster, or give each cluster its own prefix",
        list(others)
    )]
    TwoWriters {
        own: TimelineId,
        others: Vec<TimelineId>,
    },
    #[error("{}", describe_behind_store(*own, *other, *revision, *is_failed_restore))]
    BehindStore {
        own: TimelineId,
        other: TimelineId,
        revision: Revision,
        /// Whether the other timeline has only the snapshot of a restore on which no cluster ran.
        #[serde(default, rename = "isFailedRestore")]
        is_failed_restore: bool,
    },
}

fn describe_behind_store(
    own: TimelineId,
    other: TimelineId,
    revision: Revision,
    is_failed_restore: bool,
) -> String {
    if is_failed_restore {
        return format!(
            "a failed restore has left a snapshot of revision {revision} on timeline {other}, which etcd-backup-restore \
             would restore; this cluster is backed up on timeline {own}; garbage collection deletes that snapshot, but if it \
             is disabled or you cannot wait, delete v2/Full-00000000-{revision}-* from the backup store, or run kubectl druid \
             restore NAME --timeline {own}"
        );
    }
    format!(
        "etcd has diverged from timeline {other} of the backup store, which reaches revision {revision}; this cluster \
         is backed up on timeline {own}, which etcd-backup-restore would not restore; restore the timeline that you \
         want to keep with a revision bump (kubectl druid restore NAME --timeline ID), or use a new prefix"
    )
}

impl TimelineStatus {
    /// Describes the timeline of a running cluster.
    pub fn new(timelines: &Timelines, own: TimelineId) -> Self {
        let record = timelines.get(own).and_then(|it| it.record.as_ref());
        Self {
            timeline: own,
            reason: record.map_or(Reason::Initial, |it| it.reason),
            parent: record.and_then(|it| it.parent),
            fork_revision: record.and_then(|it| it.fork_revision),
            created: record.map(|it| it.created),
            conflict: conflict(timelines, own),
            tag_warning: None,
        }
    }
}

fn conflict(timelines: &Timelines, own: TimelineId) -> Option<Conflict> {
    // A timeline takes effect with its first snapshot.
    let timeline = timelines.get(own).filter(|it| it.extent.is_some())?;

    let others: Vec<TimelineId> = timelines
        .active()
        .into_iter()
        .filter(|active| !timelines.is_same_history(active, timeline))
        .map(|active| active.id)
        .collect();
    if !others.is_empty() {
        return Some(Conflict::TwoWriters { own, others });
    }

    // etcd-backup-restore restores the highest revision in `v2/`, even if its timeline is inactive.
    let highest = timelines.highest_shared();
    if highest.is_some_and(|highest| highest.id == own) {
        return None;
    }

    // After garbage collection has emptied `v2/`, etcd-backup-restore finds no backup at all.
    let Some((other, end)) = timelines.end_of_v2() else {
        return behind_unfinished_restore(timelines, own);
    };
    Some(Conflict::BehindStore {
        own,
        other,
        revision: end.last(),
        is_failed_restore: highest.is_some_and(|highest| timelines.is_failed_restore(highest)),
    })
}

/// The record of a restore can keep a cluster out of an empty `v2/`, where etcd-backup-restore then finds nothing.
fn behind_unfinished_restore(timelines: &Timelines, own: TimelineId) -> Option<Conflict> {
    let restore = timelines
        .all()
        .iter()
        .rfind(|timeline| timeline.reason().is_some_and(Reason::is_bumped))?;

    Some(Conflict::BehindStore {
        own,
        other: restore.id,
        revision: restore.bumped_to()?,
        is_failed_restore: false,
    })
}
