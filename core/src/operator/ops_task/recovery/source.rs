//! Selects the seed of a recovery and the source of its data: its own data directory or the backup.

use std::collections::{BTreeMap, BTreeSet};

use super::{Backup, MemberResources, RecoveryCluster};
use crate::etcd::Revision;
use crate::etcd::member::MemberName;
use crate::operator::ops_task::recovery_blocker::RecoveryBlocker;
use crate::sidecar::recovery::{Instruction, Lineage, MemberData, Memory, Order, SeedPlan};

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

/// Returns the seed of a recovery and its instruction. The most up-to-date survivor is preferred, unless the backup
/// continues its history.
pub(super) fn select_seed(
    cluster: &RecoveryCluster<'_>,
    backup: &Backup,
    allow_data_loss: bool,
) -> Result<(MemberName, Instruction), RecoveryBlocker> {
    let stored = backup.restorable().map(|(revision, _)| revision);
    let tested = stored.and_then(Revision::new).filter(|_| !allow_data_loss);
    let instruction = |order, timeline| Instruction {
        plan: Some(SeedPlan {
            seen: highest_revision(cluster),
            timeline,
            revision: None,
            tested,
        }),
        ..Instruction::new(cluster.task, order)
    };
    let restore = |timeline| {
        let restorer = select_restorer(cluster.task, cluster.resources)?;
        Ok((restorer, instruction(Order::Restore, timeline)))
    };
    let Some(best) = best_survivor(cluster)? else {
        return stored.map_or(Err(RecoveryBlocker::NoData), |_| restore(None));
    };
    let (member, is_lower) = (best.name.clone(), stored > Some(best.revision));
    let report = cluster
        .resources
        .get(&member)
        .and_then(|it| it.report.as_ref());
    match report.and_then(|it| it.lineage.as_ref()) {
        Some(Lineage::Behind { timeline }) if stored.is_some() => restore(Some(*timeline)),
        Some(Lineage::Unknown { why }) if is_lower && !allow_data_loss => {
            Err(RecoveryBlocker::UnknownHistory {
                member,
                why: why.clone(),
            })
        }
        Some(_) if !may_regain_quorum(cluster) => Ok((member, instruction(Order::Fork, None))),
        // An older sidecar can neither compare histories nor bump the revision.
        None if is_lower => restore(None),
        Some(_) | None => Ok((member, Instruction::new(cluster.task, Order::Alone))),
    }
}

/// Returns whether the members that are not on hold could return as a majority. Only a seed that keeps the cluster's
/// identity can then notify them of their removal, and a revision bump replaces that identity.
fn may_regain_quorum(cluster: &RecoveryCluster<'_>) -> bool {
    let may_return =
        |it: &&MemberResources| it.lost.is_none() && it.reported_data(cluster.task).is_none();
    cluster.resources.values().filter(may_return).count() * 2 > cluster.resources.len()
}

/// Returns the seed of a restore task. The seed backs up its own data, so it must have every acknowledged write.
pub(super) fn select_restore_seed(
    cluster: &RecoveryCluster<'_>,
) -> Result<MemberName, RecoveryBlocker> {
    match best_survivor(cluster)? {
        Some(best) => Ok(best.name.clone()),
        None => select_restorer(cluster.task, cluster.resources),
    }
}

/// Returns the highest revision of any member or of the backup.
pub(super) fn highest_revision(cluster: &RecoveryCluster<'_>) -> Revision {
    let members = survivors(cluster).into_iter().map(|it| it.revision);
    let highest = members.chain(cluster.result.backup_revision).max();
    highest.and_then(Revision::new).unwrap_or(Revision::FIRST)
}

fn best_survivor<'a>(
    cluster: &RecoveryCluster<'a>,
) -> Result<Option<Survivor<'a>>, RecoveryBlocker> {
    let candidates = in_current_cluster(&survivors(cluster))?;
    // `max_by_key` returns the last maximum, so reversing breaks ties in favor of the first member.
    Ok(candidates
        .into_iter()
        .rev()
        .max_by_key(|it| it.log_position))
}

fn survivors<'a>(cluster: &RecoveryCluster<'a>) -> Vec<Survivor<'a>> {
    let all = cluster.resources.iter();
    all.filter_map(|(name, member)| survivor(name, member.reported_data(cluster.task)?))
        .collect()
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
    /// Returns the marker of an earlier order that gives this volume a new cluster ID, whether complete or not.
    fn restore_marker(&self) -> Option<&'a Memory> {
        self.recovered_by
            .filter(|it| matches!(it.order, Order::Restore | Order::Fork | Order::Rewind))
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
