//! Backup coverage according to the snapshot Leases.

use druid_api::conditions::{self, Kind};
use druid_api::{Etcd, EtcdStatus, Time};
use druid_backup_core::catalog::Catalog;
use druid_operator_core::assessment::BackupHealth;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::leases::renew_time;
use druid_operator_core::render::Identity;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::Answered;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde::Serialize;

use super::DoctorInputs;
use super::cluster::Cluster;
use super::finding::{BackupFault, Finding};
use crate::logic::etcd_object::EtcdObject;
use crate::logic::no_catalog::NoCatalog;

/// The last revision that a snapshot covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Covered {
    pub revision: i64,
    /// When the snapshot was taken. For delta snapshots, a period without changes also updates this time.
    pub at: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    pub store: String,
    /// The latest full snapshot; `null` if there is none yet.
    pub full: Answered<Option<Covered>>,
    pub delta: Answered<Option<Covered>>,
    /// The highest revision in the full or the delta snapshot.
    pub covered_revision: Answered<Option<i64>>,
    /// The number of revisions that are not backed up.
    pub revisions_behind: Answered<i64>,
    /// The status of the `BackupReady` condition.
    pub ready: Option<String>,
}

/// Why the store of a move's target can be empty.
pub(crate) const SOURCE_TAKES_SNAPSHOTS: &str =
    "during a move, the Etcd with the leader takes the snapshots; check the backups of the source";

/// Returns whether the Etcd is the target of a move, and has no snapshot of its own yet.
pub(crate) fn is_empty_move_target(
    etcd: &EtcdObject,
    catalog: &Result<Catalog, NoCatalog>,
) -> bool {
    let is_empty = catalog.as_ref().is_ok_and(|it| it.timelines.is_empty());
    Role::recorded(etcd.status()) == Role::Target && is_empty
}

/// Returns `None` without a backup store.
pub(super) fn backups(
    observed: &DoctorInputs,
    etcd: &Etcd,
    status: &EtcdStatus,
    cluster: &Cluster,
) -> Option<Backups> {
    let store = store(etcd)?;
    let identity = identity(etcd);
    let full = lease(&observed.leases, &identity.full_snapshot_lease());
    let delta = lease(&observed.leases, &identity.delta_snapshot_lease());
    let covered = covered_revision(&full, &delta);
    let behind = match (&covered, &cluster.revision) {
        (Answered::Known(Some(covered)), Answered::Known(present)) => {
            Answered::Known((present - covered).max(0))
        }
        (Answered::Known(None), _) => Answered::Unknown("there is no snapshot yet".to_owned()),
        (Answered::Unknown(why), _) | (_, Answered::Unknown(why)) => Answered::Unknown(why.clone()),
    };
    Some(Backups {
        store,
        full,
        delta,
        covered_revision: covered,
        revisions_behind: behind,
        ready: conditions::find(status, Kind::BackupReady).map(|it| it.status.clone()),
    })
}

/// Returns `None` without a backup store.
pub(crate) fn store(etcd: &Etcd) -> Option<String> {
    let store = etcd.spec.backup.store.as_ref()?;
    let provider = store.provider.as_deref().filter(|it| !it.is_empty())?;
    let container = store.container.as_deref().unwrap_or_default();
    Some(format!("{provider} {container}/{}", store.prefix))
}

pub(crate) fn identity(etcd: &Etcd) -> Identity {
    let metadata = &etcd.metadata;
    Identity {
        name: metadata.name.clone().unwrap_or_default(),
        namespace: metadata.namespace.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
    }
}

/// Reads a snapshot Lease. Its holder identity is the last revision, or 0 before the first snapshot.
pub(crate) fn lease(leases: &Lookup<Vec<Lease>>, name: &str) -> Answered<Option<Covered>> {
    let all = match leases {
        Lookup::Found(all) => all.as_slice(),
        Lookup::Missing => &[],
        Lookup::Unknown(why) => return Answered::Unknown(why.clone()),
    };
    let found = all
        .iter()
        .find(|it| it.metadata.name.as_deref() == Some(name));
    let spec = found.and_then(|it| it.spec.as_ref());
    let Some(holder) = spec.and_then(|it| it.holder_identity.as_deref()) else {
        return Answered::Known(None);
    };
    match holder.parse() {
        Ok(0) => Answered::Known(None),
        Ok(revision) => Answered::Known(Some(Covered {
            revision,
            at: found.and_then(renew_time).map(Time::seconds),
        })),
        Err(_) => Answered::Unknown(format!(
            "Lease {name} holds the invalid revision {holder:?}"
        )),
    }
}

pub(crate) fn covered_revision(
    full: &Answered<Option<Covered>>,
    delta: &Answered<Option<Covered>>,
) -> Answered<Option<i64>> {
    match (full, delta) {
        (Answered::Known(full), Answered::Known(delta)) => {
            let revisions = full.iter().chain(delta).map(|it| it.revision);
            Answered::Known(revisions.max())
        }
        (Answered::Unknown(why), _) | (_, Answered::Unknown(why)) => Answered::Unknown(why.clone()),
    }
}

impl Backups {
    /// Returns the time of the latest snapshot.
    pub(super) fn newest(&self) -> Option<Timestamp> {
        let at = |of: &Answered<Option<Covered>>| match of {
            Answered::Known(Some(covered)) => covered.at.as_ref()?.at(),
            Answered::Known(None) | Answered::Unknown(_) => None,
        };
        at(&self.full).max(at(&self.delta))
    }

    /// Returns `None` unless the backups are known to be failing, late or not restorable.
    pub(super) fn finding(
        &self,
        health: &BackupHealth,
        quorate: bool,
        now: Timestamp,
    ) -> Option<Finding> {
        match health {
            BackupHealth::Current
            | BackupHealth::DeltasCurrent
            | BackupHealth::Undetermined
            | BackupHealth::DeltasNotStarted => None,
            BackupHealth::Unrestorable(why) => Some(Finding::BackupNotRestorable(why.clone())),
            BackupHealth::Failing(why) => Some(Finding::BackupOld {
                cause: BackupFault::Failing(why.clone()),
                quorate,
            }),
            BackupHealth::FullOverdue | BackupHealth::DeltasLate => Some(Finding::BackupOld {
                cause: BackupFault::Late {
                    age: self.newest().map(|at| now.duration_since(at)),
                    says: health.condition().message,
                },
                quorate,
            }),
        }
    }
}
