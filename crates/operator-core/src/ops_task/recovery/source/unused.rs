//! Lists the volumes and backups that may have writes which the selected source lacks.
//!
//! The task's result names all of these copies. The members with such a volume count as *skipped*, so `removeVolumes` does
//! not delete their PVCs. Only some of the volumes also require `allowDataLoss`.

use std::fmt;

use druid_sidecar_core::recovery::{MemberData, UnusedCopies};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::is_majority;

use super::survivors::Survivor;
use super::{DataSource, predates, require_working_disks};
use crate::ops_task::recovery::{
    Backup, MemberResources, RecoveryBlocker, RecoveryCluster, RecoveryInputs, comma_separated,
};

/// Why a volume that may have other writes is not the source.
#[derive(Clone, Copy)]
enum UnusedVolume<'a> {
    NotReported,
    /// The disk is broken, and its data is unreadable or ahead of the source.
    BrokenDisk {
        fault: &'a str,
    },
    /// The data does not belong to the current cluster.
    Superseded,
    /// A backup replaces the data, but may belong to another history.
    NotCompared,
    /// The disk works, but its data is corrupt or that of a learner.
    Ineligible {
        why: &'a str,
    },
}

/// The data with which every other copy is compared.
struct Selection<'a> {
    best_survivor: Option<Survivor<'a>>,
    /// `None` if the best survivor is the source.
    restored_backup: Option<&'a Backup>,
}

/// Fails without `allow_data_loss` if a broken disk may have later writes. Any other broken disk does not block the task.
pub(super) fn unused_copies(
    inputs: &RecoveryInputs<'_>,
    best_survivor: Option<Survivor<'_>>,
    source: DataSource<'_>,
    allow_data_loss: bool,
) -> Result<UnusedCopies, RecoveryBlocker> {
    let cluster = &inputs.cluster;
    let selection = Selection {
        best_survivor,
        restored_backup: match source {
            DataSource::Member(_) => None,
            DataSource::Backup { side, .. } => Some(inputs.backup_of(side)),
        },
    };
    let mut copies = Vec::new();
    let mut skipped = Vec::new();

    for (name, member) in cluster.resources {
        if let Some(reason) = selection.unused_volume(cluster.task, name, member) {
            if reason.requires_consent() && !allow_data_loss {
                require_working_disks(cluster, [name])?;
            }
            copies.push(reason.describe(name));
            skipped.push(name.clone());
        }
    }

    if !cluster.joined.outside.is_empty() {
        let outside = comma_separated(&cluster.joined.outside);
        copies.push(format!(
            "the volumes and the backup of {outside} (abandoned)"
        ));
    }

    for backup in [inputs.backup, inputs.other_backup] {
        copies.extend(selection.unused_backup(backup));
    }

    Ok(UnusedCopies { skipped, copies })
}

/// Lists the corrupt volumes that may have acknowledged writes which the `seed` of a restore task lacks.
///
/// Every acknowledged write has reached a majority, and the seed has the most recent raft log of the members with intact data.
/// The seed can therefore lack a write only if the members without intact data are a majority. The stop order
/// prevents that if a scan has reported them in time, but no record proves afterwards that it has.
pub(in crate::ops_task::recovery) fn unused_by_restore(
    cluster: &RecoveryCluster<'_>,
    seed: &MemberName,
) -> Option<UnusedCopies> {
    let mut members_without_intact_data = 0;
    let mut unused = UnusedCopies::default();

    for (name, member) in cluster.resources {
        match member.reported_data(cluster.task) {
            Some(MemberData::Data { .. }) => continue,
            Some(MemberData::Broken { why }) if name != seed => {
                let reason = UnusedVolume::Ineligible { why };
                unused.copies.push(reason.describe(name));
                unused.skipped.push(name.clone());
            }
            // A corrupt seed stores its own last writes, and reports if that fails.
            Some(MemberData::Broken { .. } | MemberData::Nothing) | None => {}
        }
        members_without_intact_data += 1;
    }

    let may_lack_writes = is_majority(members_without_intact_data, cluster.resources.len());
    (may_lack_writes && !unused.copies.is_empty()).then_some(unused)
}

impl Selection<'_> {
    /// Returns `None` if the volume is lost or empty, or if the source has all of its committed writes.
    fn unused_volume<'m>(
        &self,
        task: &str,
        name: &MemberName,
        member: &'m MemberResources,
    ) -> Option<UnusedVolume<'m>> {
        let disk_fault = member.disk_fault(task);

        match member.reported_data(task) {
            None if member.is_volume_lost() => None,
            None => Some(UnusedVolume::NotReported),
            Some(MemberData::Nothing) => None,
            Some(MemberData::Broken { why }) => match disk_fault {
                Some(fault) => Some(UnusedVolume::BrokenDisk { fault }),
                None => Some(UnusedVolume::Ineligible { why }),
            },
            Some(MemberData::Data { .. }) => {
                let survivor = Survivor::from_report(task, name, member)?;
                if self.supersedes(survivor) {
                    Some(UnusedVolume::Superseded)
                } else if let Some(fault) = disk_fault
                    && self.lacks_writes_of(survivor)
                {
                    Some(UnusedVolume::BrokenDisk { fault })
                } else if self.replaces_without_comparison(survivor) {
                    Some(UnusedVolume::NotCompared)
                } else {
                    None
                }
            }
        }
    }

    fn supersedes(&self, survivor: Survivor<'_>) -> bool {
        self.best_survivor
            .is_some_and(|best| best.cluster_id != survivor.cluster_id)
    }

    /// Returns whether `survivor` is ahead of both the best survivor and the restored backup.
    fn lacks_writes_of(&self, survivor: Survivor<'_>) -> bool {
        let is_covered_by_member = self
            .best_survivor
            .is_some_and(|best| best.log_position >= survivor.log_position);
        let is_covered_by_backup = self
            .restored_revision()
            .is_some_and(|restored| restored >= survivor.revision);
        !is_covered_by_member && !is_covered_by_backup
    }

    /// Returns whether only its revision suggests that the restored backup has the writes of `survivor`. Neither an older
    /// sidecar nor one with a broken disk compares histories. The best survivor's comparison also covers the logs behind it.
    fn replaces_without_comparison(&self, survivor: Survivor<'_>) -> bool {
        let is_compared = self.best_survivor.is_some_and(|best| {
            best.lineage.is_some() && best.log_position >= survivor.log_position
        });
        self.restored_backup.is_some() && !is_compared
    }

    /// Describes a backup that is not completely restorable, is higher than the source, or is later than the restored one.
    fn unused_backup(&self, backup: &Backup) -> Option<String> {
        if let Some(why) = backup.defect() {
            return Some(format!("unrestorable snapshots ({why})"));
        }

        let revision = backup.revision()?;
        let survivor_revision = self.best_survivor.map(|best| best.revision);
        let source_revision = self.restored_revision().or(survivor_revision);

        let is_higher = source_revision.is_none_or(|source| revision > source);
        let is_later = self
            .restored_backup
            .is_some_and(|restored| predates(restored, backup));
        (is_higher || is_later).then(|| format!("the backup that ends at revision {revision}"))
    }

    fn restored_revision(&self) -> Option<i64> {
        self.restored_backup?.revision()
    }
}

impl UnusedVolume<'_> {
    fn describe(self, member: &MemberName) -> String {
        format!("the volume of {member} ({self})")
    }

    /// The user must agree to skip a volume that might have been the source if its node and its disk had worked.
    fn requires_consent(self) -> bool {
        match self {
            Self::NotReported | Self::BrokenDisk { .. } => true,
            Self::Superseded | Self::NotCompared | Self::Ineligible { .. } => false,
        }
    }
}

impl fmt::Display for UnusedVolume<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReported => f.write_str("not reported"),
            Self::BrokenDisk { fault } => write!(f, "broken disk: {fault}"),
            Self::Superseded => f.write_str("replaced by an earlier recovery"),
            Self::NotCompared => f.write_str("not compared with the backup"),
            Self::Ineligible { why } => f.write_str(why),
        }
    }
}
