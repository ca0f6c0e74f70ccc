//! Selects the seed of a recovery and the source of its data: its own data directory or a backup.
//!
//! A higher revision alone does not prove that a copy has the writes of another, because a restore or an earlier recovery
//! starts another history. The selection therefore has three steps:
//!
//! 1. [`survivors`] finds the member of the current cluster with the most up-to-date raft log.
//! 2. A backup takes precedence if it continues that member's history, or if no member has usable data.
//! 3. [`unused`] lists the copies that may have writes which the selected source lacks.

mod survivors;
mod unused;

use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::TimelineId;
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::{Instruction, Lineage, MemberData, Order, SeedPlan};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::is_majority;

use super::{
    Backup, MemberResources, RecoveryBlocker, RecoveryCluster, RecoveryInputs, Side,
    comma_separated,
};
use survivors::{Survivor, all_survivors, best_survivor};
pub(super) use unused::unused_by_restore;
use unused::unused_copies;

/// The member that starts the new cluster, and how it does so.
pub(super) struct SelectedSeed {
    pub(super) member: MemberName,
    pub(super) instruction: Instruction,
}

/// Where the data of the recovered cluster comes from.
#[derive(Clone, Copy)]
enum DataSource<'a> {
    Member(Survivor<'a>),
    Backup {
        side: Side,
        /// `None` selects the Etcd's own timeline.
        timeline: Option<TimelineId>,
    },
}

impl DataSource<'_> {
    fn latest_backup(side: Side) -> Self {
        Self::Backup {
            side,
            timeline: None,
        }
    }
}

/// Selects the seed of a recovery, once every member has reported its data or may be skipped.
pub(super) fn select_seed(
    inputs: &RecoveryInputs<'_>,
    accepted: Loss,
) -> Result<SelectedSeed, RecoveryBlocker> {
    let cluster = &inputs.cluster;
    let allow_data_loss = accepted == Loss::Accepted;

    let best = best_survivor(cluster)?;
    let source = match best {
        Some(best) => survivor_or_backup(inputs, best, allow_data_loss)?,
        None => DataSource::latest_backup(backup_without_survivors(inputs, allow_data_loss)?),
    };

    let unused = unused_copies(inputs, best, source, allow_data_loss)?;

    let mut seed = match source {
        DataSource::Member(survivor) => {
            require_complete_survivor(inputs, survivor, accepted)?;
            SelectedSeed {
                member: survivor.name.clone(),
                instruction: survivor_instruction(cluster, survivor, accepted),
            }
        }
        DataSource::Backup { side, timeline } => SelectedSeed {
            member: select_restorer(cluster, side)?,
            instruction: restore_instruction(cluster, inputs.backup_of(side), timeline, accepted)?,
        },
    };
    if !unused.copies.is_empty() {
        seed.instruction.unused = Some(Box::new(unused));
    }
    Ok(seed)
}

/// Selects the seed of a restore task. The seed backs up its own data for an undo, so it must have every acknowledged
/// write. Any broken disk blocks the task. Corrupt data does not, because a restore is its repair; see [`unused_by_restore`].
pub(super) fn select_restore_seed(
    cluster: &RecoveryCluster<'_>,
) -> Result<MemberName, RecoveryBlocker> {
    require_working_disks(cluster, cluster.resources.keys())?;

    match best_survivor(cluster)? {
        Some(best) => Ok(best.name.clone()),
        None => select_restorer(cluster, Side::Own),
    }
}

/// Chooses between the best survivor and the backups. The survivor's sidecar has compared its data with the store of its
/// own Etcd, and has reported the result as its [`Lineage`].
fn survivor_or_backup<'a>(
    inputs: &RecoveryInputs<'_>,
    survivor: Survivor<'a>,
    allow_data_loss: bool,
) -> Result<DataSource<'a>, RecoveryBlocker> {
    let side = inputs.cluster.joined.side_of(survivor.name);
    let backup = inputs.backup_of(side);
    let foreign_backup = inputs.backup_of(side.opposite());

    // Only a cluster that two Etcds share has a foreign backup.
    if is_above(
        foreign_backup,
        revision_without_foreign_backup(survivor, backup),
    ) {
        // The survivor cannot read the other Etcd's store, so only the cluster ID and the time relate the two.
        if is_of_cluster(foreign_backup, survivor.cluster_id) && !predates(foreign_backup, backup) {
            return Ok(DataSource::latest_backup(side.opposite()));
        }
        if !allow_data_loss {
            return Err(RecoveryBlocker::TwoBackups);
        }
    }

    let is_backup_higher = is_above(backup, survivor.revision);
    let is_backup_intact = matches!(backup, Backup::Restorable { .. });
    match survivor.lineage {
        // An intact backup may have grown since its test restore, so the sidecar's comparison is sufficient. A damaged
        // backup is used only if its restorable part is ahead of the survivor.
        Some(Lineage::Behind { timeline }) if is_backup_intact || is_backup_higher => {
            Ok(DataSource::Backup {
                side,
                timeline: Some(*timeline),
            })
        }

        // Either copy may have writes that the other lacks. With `allowDataLoss`, the user chooses the survivor.
        Some(Lineage::Unknown { why }) if is_backup_higher && !allow_data_loss => {
            Err(RecoveryBlocker::UnknownHistory {
                member: survivor.name.clone(),
                why: why.clone(),
            })
        }

        // An older sidecar cannot compare histories, so the revision decides.
        None if is_backup_higher => Ok(DataSource::latest_backup(side)),

        Some(Lineage::Current | Lineage::Behind { .. } | Lineage::Unknown { .. }) | None => {
            Ok(DataSource::Member(survivor))
        }
    }
}

/// Returns the revision that the survivor or the backup of its own Etcd reaches. If the survivor is current, any higher
/// revisions of that backup belong to another history, and do not count.
fn revision_without_foreign_backup(survivor: Survivor<'_>, backup: &Backup) -> i64 {
    let is_current = survivor.lineage == Some(&Lineage::Current);
    match backup.revision() {
        Some(revision) if !is_current => revision.max(survivor.revision),
        Some(_) | None => survivor.revision,
    }
}

/// Selects the backup with the higher revision. A tie goes to the later backup, and then to the task's Etcd.
fn backup_without_survivors(
    inputs: &RecoveryInputs<'_>,
    allow_data_loss: bool,
) -> Result<Side, RecoveryBlocker> {
    let rank = |backup: &Backup| (backup.revision(), backup.written());
    let higher_side = if rank(inputs.other_backup) > rank(inputs.backup) {
        Side::Other
    } else {
        Side::Own
    };
    let higher = inputs.backup_of(higher_side);
    let lower = inputs.backup_of(higher_side.opposite());

    if higher.revision().is_none() {
        return Err(RecoveryBlocker::NoData);
    }
    if !predates(higher, lower) {
        return Ok(higher_side);
    }

    // The revisions and the times disagree. The user chooses a backup by creating the task for its Etcd.
    if allow_data_loss {
        Ok(Side::Own)
    } else {
        Err(RecoveryBlocker::TwoBackups)
    }
}

/// Returns whether the test restore of `backup` has reached a higher revision.
fn is_above(backup: &Backup, revision: i64) -> bool {
    backup.revision().is_some_and(|reached| reached > revision)
}

/// Returns whether `backup` is intact, and is known to have been written by this cluster.
fn is_of_cluster(backup: &Backup, cluster_id: &str) -> bool {
    matches!(backup, Backup::Restorable { cluster: Some(id), .. } if id == cluster_id)
}

/// Returns whether `backup` is known to be older than `other`. Only the leader takes snapshots, so a backup that is higher
/// but older is probably left from another history.
fn predates(backup: &Backup, other: &Backup) -> bool {
    match (backup.written(), other.written()) {
        (Some(written), Some(other_written)) => written < other_written,
        (None, _) | (_, None) => false,
    }
}

/// Fails if the survivor is known to have wrong data, or to lack revisions that were reported as backed up, unless the user
/// accepts that. Neither another survivor nor the backup is an alternative, because they may lack its last writes.
fn require_complete_survivor(
    inputs: &RecoveryInputs<'_>,
    survivor: Survivor<'_>,
    accepted: Loss,
) -> Result<(), RecoveryBlocker> {
    if survivor.is_diverged && accepted != Loss::Accepted {
        return Err(RecoveryBlocker::DivergedSeed(survivor.name.clone()));
    }

    let backup = inputs.backup_of(inputs.cluster.joined.side_of(survivor.name));
    if let Some(loss) = backup.loss()
        && let Some(reported) = backup.missing_revision()
        && survivor.revision < reported
        && !accepted.accepts(loss)
    {
        return Err(RecoveryBlocker::IncompleteBackup(loss.clone()));
    }
    Ok(())
}

/// Returns the instruction for a seed that keeps its data. The seed bumps the revision where it can, so that clients do not
/// see the revisions of lost writes again.
fn survivor_instruction(
    cluster: &RecoveryCluster<'_>,
    survivor: Survivor<'_>,
    accepted: Loss,
) -> Instruction {
    // An older sidecar reports no lineage, and cannot bump the revision.
    let supports_bump = survivor.lineage.is_some();
    if !supports_bump || may_regain_quorum(cluster) {
        return Instruction::new(cluster.task, Order::Alone);
    }

    let plan = SeedPlan {
        loss: accepted,
        ..revision_bump_plan(cluster)
    };
    Instruction {
        plan: Some(plan),
        ..Instruction::new(cluster.task, Order::Fork)
    }
}

/// Returns whether the members that are not on hold could return as a majority of the old cluster.
///
/// These members could then elect a leader beside the recovered cluster. Only a seed that keeps the cluster ID can notify
/// them of their removal, and a revision bump replaces that ID.
fn may_regain_quorum(cluster: &RecoveryCluster<'_>) -> bool {
    let abandoned = cluster.joined.outside.len();
    let not_held = cluster
        .resources
        .values()
        .filter(|member| may_return_with_old_data(member, cluster.task))
        .count();

    let cluster_size = cluster.resources.len() + abandoned;
    is_majority(not_held + abandoned, cluster_size)
}

/// A sidecar records the hold on its volume before it reports, which keeps etcd stopped even if the Lease becomes
/// unreadable. A broken disk cannot record the hold.
fn may_return_with_old_data(member: &MemberResources, task: &str) -> bool {
    let has_recorded_hold = member.has_reported_data(task) && member.disk_fault(task).is_none();
    !has_recorded_hold && !member.is_volume_lost()
}

/// Returns the instruction for a seed that restores `backup`.
fn restore_instruction(
    cluster: &RecoveryCluster<'_>,
    backup: &Backup,
    timeline: Option<TimelineId>,
    accepted: Loss,
) -> Result<Instruction, RecoveryBlocker> {
    if let Some(loss) = backup.loss()
        && !accepted.accepts(loss)
    {
        return Err(RecoveryBlocker::IncompleteBackup(loss.clone()));
    }

    let tested_revision = backup.revision().and_then(Revision::new);
    let mut plan = SeedPlan {
        timeline,
        loss: accepted,
        ..revision_bump_plan(cluster)
    };

    // The restore of a damaged backup must stop before the damage.
    if backup.defect().is_some() {
        plan.revision = tested_revision;
    }

    // The store can lose snapshots between the test and the restore. The seed must then fail instead of restoring less.
    if accepted != Loss::Accepted {
        plan.tested = tested_revision;
    }

    Ok(Instruction {
        plan: Some(plan),
        ..Instruction::new(cluster.task, Order::Restore)
    })
}

/// Returns a plan that bumps the revision above that of every member and of the backup. Clients may have seen any of
/// these revisions, so members that are not eligible as the seed count too.
pub(super) fn revision_bump_plan(cluster: &RecoveryCluster<'_>) -> SeedPlan {
    let highest = all_survivors(cluster)
        .iter()
        .map(|survivor| survivor.revision)
        .chain(cluster.result.backup_revision)
        .max();

    SeedPlan {
        seen: highest.and_then(Revision::new).unwrap_or(Revision::FIRST),
        timeline: None,
        revision: None,
        tested: None,
        task: None,
        loss: Loss::Refused,
        restores_users: false,
    }
}

/// Selects the member that restores a backup. Only the members of that backup's Etcd can read the store. The first member
/// without data is preferred, because it has nothing to move aside.
fn select_restorer(
    cluster: &RecoveryCluster<'_>,
    side: Side,
) -> Result<MemberName, RecoveryBlocker> {
    let task = cluster.task;
    let members = cluster
        .resources
        .iter()
        .filter(|(name, _)| cluster.joined.side_of(name) == side);

    let eligible: Vec<_> = members
        .clone()
        .filter(|(_, member)| member.has_reported_data(task) && member.disk_fault(task).is_none())
        .collect();
    let without_data = eligible
        .iter()
        .find(|(_, member)| member.reported_data(task) == Some(&MemberData::Nothing));
    if let Some(&(name, _)) = without_data.or(eligible.first()) {
        return Ok(name.clone());
    }

    // No member is eligible. A broken disk is the more specific cause.
    let names = members.map(|(name, _)| name);
    require_working_disks(cluster, names.clone())?;
    Err(RecoveryBlocker::NoDataReport(comma_separated(names)))
}

fn require_working_disks<'a>(
    cluster: &RecoveryCluster<'_>,
    names: impl IntoIterator<Item = &'a MemberName>,
) -> Result<(), RecoveryBlocker> {
    for name in names {
        if let Some(member) = cluster.resources.get(name)
            && let Some(fault) = member.disk_fault(cluster.task)
        {
            return Err(RecoveryBlocker::BrokenDisk {
                member: name.clone(),
                why: fault.to_owned(),
            });
        }
    }
    Ok(())
}
