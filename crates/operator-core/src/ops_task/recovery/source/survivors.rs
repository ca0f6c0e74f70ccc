//! Finds the member with the most up-to-date data.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use druid_backup_core::raft_index;
use druid_backup_core::timeline::REVISION_BUMP;
use druid_sidecar_core::recovery::{Lineage, MemberData, Order, OrderRecord};
use druid_upgrade::etcd::member::MemberName;

use crate::ops_task::recovery::{MemberResources, RecoveryBlocker, RecoveryCluster};

/// A member that has reported the readable data of a voter.
#[derive(Clone, Copy)]
pub(super) struct Survivor<'a> {
    pub(super) name: &'a MemberName,
    pub(super) cluster_id: &'a str,
    pub(super) log_position: LogPosition,
    pub(super) revision: i64,
    /// How the backup of the member's Etcd relates to this data. An older sidecar does not report it.
    pub(super) lineage: Option<&'a Lineage>,
    pub(super) is_diverged: bool,
    has_working_disk: bool,
    earlier_restore: EarlierRestore,
    /// Whether an earlier recovery has continued the cluster from this volume, with the same cluster ID and raft index.
    has_continued_alone: bool,
}

/// The last entry of a raft log. Raft compares logs by term, and then by index. Within one cluster, the survivor with the
/// highest position has every committed entry that any survivor has, even if another has a higher revision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogPosition {
    term: u64,
    index: u64,
}

/// The progress of an earlier order that gives a volume a new cluster ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlierRestore {
    None,
    Interrupted,
    Completed,
}

impl<'a> Survivor<'a> {
    pub(super) fn from_report(
        task: &str,
        name: &'a MemberName,
        member: &'a MemberResources,
    ) -> Option<Self> {
        match member.reported_data(task)? {
            MemberData::Data {
                cluster,
                term,
                index,
                revision,
                recovered_by,
            } => Some(Self {
                name,
                cluster_id: cluster,
                log_position: LogPosition {
                    term: *term,
                    index: *index,
                },
                revision: *revision,
                lineage: member.report_for(task)?.lineage.as_ref(),
                is_diverged: member.is_diverged,
                has_working_disk: member.disk_fault(task).is_none(),
                earlier_restore: recovered_by
                    .as_ref()
                    .map_or(EarlierRestore::None, EarlierRestore::from_record),
                has_continued_alone: recovered_by
                    .as_ref()
                    .is_some_and(|record| record.order == Order::Alone),
            }),
            MemberData::Nothing | MemberData::Broken { .. } => None,
        }
    }
}

impl EarlierRestore {
    fn from_record(record: &OrderRecord) -> Self {
        match record.order {
            Order::Restore | Order::Fork | Order::Rewind if record.is_incomplete => {
                Self::Interrupted
            }
            Order::Restore | Order::Fork | Order::Rewind => Self::Completed,
            Order::Hold | Order::Alone | Order::Join => Self::None,
        }
    }
}

/// Returns the survivors in the order of their names.
pub(super) fn all_survivors<'a>(cluster: &RecoveryCluster<'a>) -> Vec<Survivor<'a>> {
    cluster
        .resources
        .iter()
        .filter_map(|(name, member)| Survivor::from_report(cluster.task, name, member))
        .collect()
}

/// Returns the survivor of the current cluster with the highest log position and a working disk. A tie goes to a member
/// that has not diverged, and then to the first name.
pub(super) fn best_survivor<'a>(
    cluster: &RecoveryCluster<'a>,
) -> Result<Option<Survivor<'a>>, RecoveryBlocker> {
    let candidates = without_outdated_clusters(all_survivors(cluster));
    require_one_cluster(&candidates)?;

    Ok(candidates
        .into_iter()
        .filter(|survivor| survivor.has_working_disk)
        .max_by_key(|survivor| {
            (
                survivor.log_position,
                !survivor.is_diverged,
                Reverse(survivor.name),
            )
        }))
}

/// An earlier task that did not finish can leave volumes of several clusters. Removes those that the volumes' order
/// records show as outdated.
fn without_outdated_clusters(mut survivors: Vec<Survivor<'_>>) -> Vec<Survivor<'_>> {
    let seeds: Vec<Survivor<'_>> = survivors
        .iter()
        .filter(|survivor| survivor.earlier_restore == EarlierRestore::Completed)
        .copied()
        .collect();
    if !seeds.is_empty() {
        survivors.retain(|survivor| !seeds.iter().all(|seed| supersedes(seed, survivor)));
        return survivors;
    }

    // An interrupted restore supersedes nothing, because etcd never started on its result. If the cluster IDs differ,
    // the volumes that no restore has touched take precedence.
    let cluster_ids: BTreeSet<&str> = survivors
        .iter()
        .map(|survivor| survivor.cluster_id)
        .collect();
    let is_untouched = |survivor: &Survivor<'_>| survivor.earlier_restore == EarlierRestore::None;
    if cluster_ids.len() > 1 && survivors.iter().any(is_untouched) {
        survivors.retain(is_untouched);
    }
    survivors
}

/// A completed restore supersedes older data, because its cluster may have accepted writes since. The members that have
/// joined that cluster have its ID, and remain candidates.
///
/// The record of a restore does not expire, so `seed` may itself have been skipped by a later recovery.
fn supersedes(seed: &Survivor<'_>, other: &Survivor<'_>) -> bool {
    other.cluster_id != seed.cluster_id && !may_be_recovered_later(other, seed)
}

/// A restored cluster starts above the raft index of all earlier ones; see [`raft_index`]. An index that was never raised
/// shows no order. That data can then be later if an older sidecar has restored it, which bumps only the revision, or if a
/// recovery has continued it unchanged.
fn may_be_recovered_later(other: &Survivor<'_>, seed: &Survivor<'_>) -> bool {
    let index = other.log_position.index;
    if raft_index::is_raised(index) {
        return index > seed.log_position.index;
    }

    let is_bumped_past_seed = other.revision > seed.revision.max(REVISION_BUMP);
    is_bumped_past_seed || other.has_continued_alone
}

/// The logs of different clusters cannot be compared, so the user must choose. `allowDataLoss` does not override this.
fn require_one_cluster(survivors: &[Survivor<'_>]) -> Result<(), RecoveryBlocker> {
    if let Some((first, rest)) = survivors.split_first()
        && let Some(other) = rest
            .iter()
            .find(|other| other.cluster_id != first.cluster_id)
    {
        return Err(RecoveryBlocker::TwoClusters(
            first.name.clone(),
            other.name.clone(),
        ));
    }
    Ok(())
}
