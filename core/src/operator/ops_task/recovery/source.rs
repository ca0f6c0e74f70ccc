//! Selects the seed of a recovery and the source of its data: its own data directory or the backup.

use std::collections::{BTreeMap, BTreeSet};

use super::{Backup, MemberResources};
use crate::etcd::member::MemberName;
use crate::operator::ops_task::recovery_blocker::RecoveryBlocker;
use crate::sidecar::recovery::{MemberData, Memory, Order};

/// A member that still has its data.
#[derive(Clone, Copy)]
struct Survivor<'a> {
    name: &'a MemberName,
    cluster: &'a str,
    /// The term and index of the last log entry, which is how raft compares logs. The survivor with the highest
    /// position has every committed entry that any survivor has.
    log_position: (u64, u64),
    revision: i64,
    recovered_by: Option<&'a Memory>,
}

/// Returns the seed and its order. The most up-to-date survivor is preferred, unless the backup is ahead of it.
pub(super) fn select_seed(
    task: &str,
    resources: &BTreeMap<MemberName, MemberResources>,
    backup: &Backup,
) -> Result<(MemberName, Order), RecoveryBlocker> {
    let candidates: Vec<_> = resources
        .iter()
        .filter_map(|(name, member)| survivor(name, member.reported_data(task)?))
        .collect();
    let candidates = in_current_cluster(&candidates)?;
    // `max_by_key` returns the last maximum, so reversing breaks ties in favor of the first member.
    let best = candidates.iter().rev().max_by_key(|it| it.log_position);
    match (best, backup.restorable()) {
        (Some(best), Some((revision, _))) if best.revision < revision => {
            Ok((select_restorer(task, resources)?, Order::Restore))
        }
        (Some(best), _) => Ok((best.name.clone(), Order::Alone)),
        (None, Some(_)) => Ok((select_restorer(task, resources)?, Order::Restore)),
        (None, None) => Err(RecoveryBlocker::NoData),
    }
}

fn survivor<'a>(name: &'a MemberName, data: &'a MemberData) -> Option<Survivor<'a>> {
    match data {
        MemberData::Data {
            cluster,
            term,
            index,
            revision,
            recovered_by,
        } => Some(Survivor {
            name,
            cluster,
            log_position: (*term, *index),
            revision: *revision,
            recovered_by: recovered_by.as_ref(),
        }),
        MemberData::Nothing | MemberData::Broken { .. } => None,
    }
}

/// Returns the survivors that belong to the current cluster, or fails if that is ambiguous.
///
/// A completed restore of an earlier recovery supersedes older data, because it may have accepted writes since. An
/// incomplete restore does not, because etcd never started on it.
fn in_current_cluster<'a>(
    candidates: &[Survivor<'a>],
) -> Result<Vec<Survivor<'a>>, RecoveryBlocker> {
    let matching = |predicate: &dyn Fn(&Survivor<'a>) -> bool| -> Vec<Survivor<'a>> {
        candidates
            .iter()
            .copied()
            .filter(|it| predicate(it))
            .collect()
    };
    let restored_clusters: BTreeSet<_> = matching(&Survivor::was_restored)
        .iter()
        .map(|it| it.cluster)
        .collect();
    let newer = matching(&|it| restored_clusters.contains(it.cluster));
    let started = matching(&|it| it.restore_marker().is_none());
    let eligible = if !newer.is_empty() {
        newer
    } else if share_cluster_id(candidates) || started.is_empty() {
        candidates.to_vec()
    } else {
        started
    };
    let first = eligible.first();
    let other = eligible
        .iter()
        .find(|it| first.is_some_and(|first| first.cluster != it.cluster));
    match (first, other) {
        (Some(first), Some(other)) => Err(RecoveryBlocker::TwoClusters(
            first.name.clone(),
            other.name.clone(),
        )),
        (Some(_) | None, _) => Ok(eligible),
    }
}

fn share_cluster_id(candidates: &[Survivor<'_>]) -> bool {
    let clusters: BTreeSet<_> = candidates.iter().map(|it| it.cluster).collect();
    clusters.len() <= 1
}

impl<'a> Survivor<'a> {
    /// Returns the marker of an earlier recovery's restore on this volume, whether complete or not.
    fn restore_marker(&self) -> Option<&'a Memory> {
        self.recovered_by
            .filter(|recovered_by| recovered_by.order == Order::Restore)
    }

    fn was_restored(&self) -> bool {
        self.restore_marker()
            .is_some_and(|recovered_by| !recovered_by.begun)
    }
}

/// Selects the member that restores the backup, preferring a member that has no data to move aside.
fn select_restorer(
    task: &str,
    resources: &BTreeMap<MemberName, MemberResources>,
) -> Result<MemberName, RecoveryBlocker> {
    let candidates: Vec<_> = resources
        .iter()
        .filter_map(|(name, member)| Some((name, member.reported_data(task)?)))
        .collect();
    let empty = candidates
        .iter()
        .find(|(_, data)| **data == MemberData::Nothing);
    if let Some((name, _)) = empty.or(candidates.first()) {
        return Ok((*name).clone());
    }
    let all: Vec<_> = resources.keys().map(|it| it.0.as_str()).collect();
    Err(RecoveryBlocker::NoDataReport(all.join(", ")))
}
