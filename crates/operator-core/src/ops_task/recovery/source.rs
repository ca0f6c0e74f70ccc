//! Selects the seed of a recovery and the source of its data: its own data directory or the backup.

use std::collections::BTreeSet;

use druid_backup_core::timeline::TimelineId;
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::{
    Instruction, Lineage, MemberData, Memory, Order, SeedPlan, Unused,
};
use druid_upgrade::etcd::member::MemberName;

use super::{Backup, MemberResources, RecoveryCluster, RecoveryInputs, Side, comma_separated};
use crate::ops_task::recovery_blocker::RecoveryBlocker;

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

/// Where the data of the recovered cluster comes from.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Member(Survivor<'a>),
    Backup(Side, Option<TimelineId>),
}

/// Returns the seed of a recovery and its instruction. The most up-to-date survivor is preferred, unless a backup
/// continues its history.
pub(super) fn select_seed(
    inputs: &RecoveryInputs<'_>,
    allow_data_loss: bool,
) -> Result<(MemberName, Instruction), RecoveryBlocker> {
    let cluster = &inputs.cluster;
    let best = best_survivor(cluster)?;
    let origin = match best {
        Some(best) => survivor_or_backup(inputs, best, allow_data_loss)?,
        None => Origin::Backup(later_backup(inputs, allow_data_loss)?, None),
    };
    let unused = unused_copies(inputs, best, origin);
    if !allow_data_loss {
        require_working_disks(cluster, &unused.skipped)?;
    }
    let plan = SeedPlan {
        seen: highest_revision(cluster),
        timeline: None,
        revision: None,
        tested: None,
        task: None,
    };
    let (seed, order, plan) = match origin {
        // An older sidecar reports no lineage, and cannot bump the revision.
        Origin::Member(best)
            if lineage(cluster, best.name).is_none() || may_regain_quorum(cluster) =>
        {
            (best.name.clone(), Order::Alone, None)
        }
        Origin::Member(best) => (best.name.clone(), Order::Fork, Some(plan)),
        Origin::Backup(side, timeline) => {
            let backup = inputs.backup_of(side);
            let reached = backup.revision().and_then(Revision::new);
            let plan = SeedPlan {
                timeline,
                revision: reached.filter(|_| backup.defect().is_some()),
                tested: reached.filter(|_| !allow_data_loss),
                ..plan
            };
            (select_restorer(cluster, side)?, Order::Restore, Some(plan))
        }
    };
    let unused = (!unused.copies.is_empty()).then(|| Box::new(unused));
    Ok((
        seed,
        Instruction {
            plan,
            unused,
            ..Instruction::new(cluster.task, order)
        },
    ))
}

fn survivor_or_backup<'a>(
    inputs: &RecoveryInputs<'_>,
    best: Survivor<'a>,
    allow_data_loss: bool,
) -> Result<Origin<'a>, RecoveryBlocker> {
    let (side, lineage) = (
        inputs.cluster.joined.side_of(best.name),
        lineage(&inputs.cluster, best.name),
    );
    let (near, far) = (inputs.backup_of(side), inputs.backup_of(side.opposite()));
    let continued = near
        .revision()
        .filter(|_| lineage != Some(&Lineage::Current));
    // The survivor cannot read the other Etcd's store, so only the cluster ID and the time relate the two.
    if far.revision() > continued.max(Some(best.revision)) {
        let is_same_cluster =
            matches!(far, Backup::Restorable { cluster: Some(id), .. } if id == best.cluster);
        if is_same_cluster && !predates(far, near) {
            return Ok(Origin::Backup(side.opposite(), None));
        }
        if !allow_data_loss {
            return Err(RecoveryBlocker::TwoBackups);
        }
    }
    let is_lower = near.revision() > Some(best.revision);
    match lineage {
        // An intact backup may have grown since its test restore.
        Some(Lineage::Behind { timeline })
            if is_lower || matches!(near, Backup::Restorable { .. }) =>
        {
            Ok(Origin::Backup(side, Some(*timeline)))
        }
        Some(Lineage::Unknown { why }) if is_lower && !allow_data_loss => {
            Err(RecoveryBlocker::UnknownHistory {
                member: best.name.clone(),
                why: why.clone(),
            })
        }
        // An older sidecar cannot compare histories.
        None if is_lower => Ok(Origin::Backup(side, None)),
        Some(_) | None => Ok(Origin::Member(best)),
    }
}

/// Selects the backup of a cluster without survivors.
fn later_backup(
    inputs: &RecoveryInputs<'_>,
    allow_data_loss: bool,
) -> Result<Side, RecoveryBlocker> {
    let higher = std::cmp::max_by_key(Side::Other, Side::Own, |side| {
        let backup = inputs.backup_of(*side);
        (backup.revision(), backup.written())
    });
    let backup = inputs.backup_of(higher);
    if backup.revision().is_none() {
        Err(RecoveryBlocker::NoData)
    } else if !predates(backup, inputs.backup_of(higher.opposite())) {
        Ok(higher)
    } else if allow_data_loss {
        Ok(Side::Own)
    } else {
        Err(RecoveryBlocker::TwoBackups)
    }
}

/// Only the leader takes snapshots, so a backup that is higher but older is probably left from another history.
fn predates(backup: &Backup, other: &Backup) -> bool {
    backup.written().is_some() && backup.written() < other.written()
}

fn lineage<'a>(cluster: &RecoveryCluster<'a>, member: &MemberName) -> Option<&'a Lineage> {
    cluster
        .resources
        .get(member)?
        .report
        .as_ref()?
        .lineage
        .as_ref()
}

/// Lists the volumes and backups that may have writes which `origin` lacks.
fn unused_copies(
    inputs: &RecoveryInputs<'_>,
    best: Option<Survivor<'_>>,
    origin: Origin<'_>,
) -> Unused {
    let cluster = &inputs.cluster;
    let restored = match origin {
        Origin::Member(_) => None,
        Origin::Backup(side, _) => inputs.backup_of(side).revision(),
    };
    let is_superseded = |it: Survivor<'_>| best.is_some_and(|best| best.cluster != it.cluster);
    let is_ahead = |it: Survivor<'_>| {
        best.is_none_or(|best| best.log_position < it.log_position) && restored < Some(it.revision)
    };
    let mut unused = Unused::default();
    for (name, member) in cluster.resources {
        let data = member.reported_data(cluster.task);
        let readable = data.and_then(|it| survivor(name, it));
        let (why, is_skipped) = match (data, member.disk_fault(cluster.task)) {
            (None, _) if member.lost.is_none() => ("not reported".to_owned(), true),
            _ if readable.is_some_and(is_superseded) => {
                ("replaced by an earlier recovery".to_owned(), false)
            }
            (Some(MemberData::Broken { why }), None) => (why.clone(), false),
            (Some(MemberData::Broken { .. } | MemberData::Data { .. }), Some(fault))
                if readable.is_none_or(is_ahead) =>
            {
                (format!("broken disk: {fault}"), true)
            }
            _ => continue,
        };
        unused.copies.push(format!("the volume of {name} ({why})"));
        unused.skipped.extend(is_skipped.then(|| name.clone()));
    }
    if !cluster.joined.outside.is_empty() {
        let outside = comma_separated(&cluster.joined.outside);
        unused.copies.push(format!(
            "the volumes and the backup of {outside} (abandoned)"
        ));
    }
    let reached = restored.or(best.map(|it| it.revision));
    for side in [Side::Own, Side::Other] {
        let backup = inputs.backup_of(side);
        let is_later =
            matches!(origin, Origin::Backup(used, _) if predates(inputs.backup_of(used), backup));
        if let Some(why) = backup.defect() {
            unused
                .copies
                .push(format!("unrestorable snapshots ({why})"));
        } else if let Some(revision) = backup
            .revision()
            .filter(|it| is_later || Some(*it) > reached)
        {
            unused
                .copies
                .push(format!("the backup that ends at revision {revision}"));
        }
    }
    unused
}

fn require_working_disks<'a>(
    cluster: &RecoveryCluster<'_>,
    members: impl IntoIterator<Item = &'a MemberName>,
) -> Result<(), RecoveryBlocker> {
    let broken = members.into_iter().find_map(|member| {
        let why = cluster
            .resources
            .get(member)?
            .disk_fault(cluster.task)?
            .to_owned();
        Some(RecoveryBlocker::BrokenDisk {
            member: member.clone(),
            why,
        })
    });
    broken.map_or(Ok(()), Err)
}

/// Returns whether the members that are not on hold could return as a majority. Only a seed that keeps the cluster's
/// identity can then notify them of their removal, and a revision bump replaces that identity.
fn may_regain_quorum(cluster: &RecoveryCluster<'_>) -> bool {
    // A broken disk cannot record the hold.
    let may_return = |it: &&MemberResources| {
        it.lost.is_none()
            && (it.reported_data(cluster.task).is_none() || it.disk_fault(cluster.task).is_some())
    };
    let outside = cluster.joined.outside.len();
    (cluster.resources.values().filter(may_return).count() + outside) * 2
        > cluster.resources.len() + outside
}

/// Returns the seed of a restore task. The seed backs up its own data, so it must have every acknowledged write.
pub(super) fn select_restore_seed(
    cluster: &RecoveryCluster<'_>,
) -> Result<MemberName, RecoveryBlocker> {
    require_working_disks(cluster, cluster.resources.keys())?;
    match best_survivor(cluster)? {
        Some(best) => Ok(best.name.clone()),
        None => select_restorer(cluster, Side::Own),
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
    let mut candidates = in_current_cluster(&survivors(cluster))?;
    candidates.retain(|it| require_working_disks(cluster, [it.name]).is_ok());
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

/// Selects the member that restores the backup of its Etcd, preferring a member that has no data to move aside.
fn select_restorer(
    cluster: &RecoveryCluster<'_>,
    side: Side,
) -> Result<MemberName, RecoveryBlocker> {
    let members = || {
        cluster
            .resources
            .iter()
            .filter(|(name, _)| cluster.joined.side_of(name) == side)
    };
    let restorer = members()
        .filter(|(_, it)| it.disk_fault(cluster.task).is_none())
        .filter_map(|(name, it)| Some((name, it.reported_data(cluster.task)?)))
        .min_by_key(|(_, data)| **data != MemberData::Nothing);
    if let Some((name, _)) = restorer {
        return Ok(name.clone());
    }
    require_working_disks(cluster, members().map(|(name, _)| name))?;
    Err(RecoveryBlocker::NoDataReport(comma_separated(
        members().map(|(name, _)| name),
    )))
}
