//! `kubectl druid backups`: the snapshots of an Etcd, and what they can restore. `status` shows the same summary.
//!
//! Only a sidecar's [`Catalog`] yields a restorable range. The snapshot Leases show that a snapshot was uploaded, but not
//! that the store still has a complete chain.

mod page;

use druid_api::conditions::{self, Kind};
use druid_api::{Etcd, Time};
use druid_backup_core::catalog::Catalog;
use druid_backup_core::point::Range;
use druid_operator_core::etcds::EffectiveSpec;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::render::Spec;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::Answered;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde::Serialize;

use super::doctor::Covered;
use super::doctor::backups::{
    SOURCE_TAKES_SNAPSHOTS, identity, is_empty_move_target, lease, store,
};
use super::etcd_object::EtcdObject;
pub use super::no_catalog::NoCatalog;

/// Returns the spec of the pods whose sidecars can list the store.
pub fn spec_for_listing(etcd: &EtcdObject) -> Result<Spec, NoCatalog> {
    let EffectiveSpec { etcd, spec, .. } = etcd.applied()?;

    if store(&etcd).is_none() {
        Err(NoCatalog::NoStore)
    } else if !spec.has_pods() || Role::recorded(etcd.status.as_ref()) == Role::Retired {
        Err(NoCatalog::NoPods)
    } else if spec.replicas == 0 {
        Err(NoCatalog::Hibernated)
    } else {
        Ok(spec)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupsReport {
    pub namespace: String,
    pub name: String,
    pub at: Time,
    #[serde(flatten)]
    pub summary: BackupSummary,
    pub catalog: Answered<Catalog>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    /// `null` without a backup store, or if the spec is unusable.
    pub store: Option<String>,
    /// The newest range of the current timeline; `null` if there is none.
    pub restorable: Answered<Option<Range>>,
    /// The number of further ranges, on any timeline.
    pub other_ranges: usize,
    /// Why the latest revision cannot be restored.
    pub blocker: Option<String>,
    /// The number of snapshots that no key of the Etcd decrypts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undecryptable: Option<usize>,
    /// Why the condition `BackupReady` is false.
    pub failure: Option<String>,
    /// The latest backup according to the snapshot Leases.
    pub last_reported: Option<Covered>,
}

impl BackupsReport {
    pub fn new(
        etcd: &EtcdObject,
        leases: &Lookup<Vec<Lease>>,
        catalog: Result<Catalog, NoCatalog>,
        now: Timestamp,
    ) -> Self {
        Self {
            namespace: etcd.namespace.clone(),
            name: etcd.name.clone(),
            at: Time::seconds(now),
            summary: BackupSummary::new(etcd, leases, &catalog),
            catalog: match catalog {
                Ok(catalog) => Answered::Known(catalog),
                Err(why) => Answered::Unknown(why.to_string()),
            },
        }
    }
}

impl BackupSummary {
    pub(super) fn new(
        etcd: &EtcdObject,
        leases: &Lookup<Vec<Lease>>,
        catalog: &Result<Catalog, NoCatalog>,
    ) -> Self {
        let mut summary = Self {
            store: etcd.applied().ok().and_then(|applied| store(&applied.etcd)),
            restorable: Answered::Known(None),
            other_ranges: 0,
            blocker: None,
            undecryptable: None,
            failure: failure_message(etcd, Kind::BackupReady),
            last_reported: etcd.readable().and_then(|etcd| last_reported(etcd, leases)),
        };

        match catalog {
            Ok(_) if is_empty_move_target(etcd, catalog) => {
                summary.blocker = Some(SOURCE_TAKES_SNAPSHOTS.to_owned());
            }
            Ok(catalog) => {
                summary.restorable = restorable_range(etcd, catalog);
                summary.other_ranges = count_other_ranges(catalog);
                summary.blocker.clone_from(&catalog.blocker);
                summary.undecryptable = Some(catalog.undecryptable).filter(|count| *count > 0);
            }
            Err(why @ NoCatalog::NoStore) => summary.blocker = Some(why.to_string()),
            // The Leases are renewed without a request to the store, so they would suggest a recent backup.
            Err(why @ NoCatalog::QueryFailed(_)) => {
                summary.restorable = Answered::Unknown(why.to_string());
                if let Some(last) = &mut summary.last_reported {
                    last.at = None;
                }
            }
            Err(why) => summary.restorable = Answered::Unknown(why.to_string()),
        }
        summary
    }
}

/// A restore test has read the snapshots, so its failure outweighs their names.
fn restorable_range(etcd: &EtcdObject, catalog: &Catalog) -> Answered<Option<Range>> {
    match (
        catalog.latest_range(),
        failure_message(etcd, Kind::BackupVerified),
    ) {
        (Some(_), Some(why)) => Answered::Unknown(format!("the last restore test failed: {why}")),
        (range, _) => Answered::Known(range),
    }
}

fn count_other_ranges(catalog: &Catalog) -> usize {
    let all: usize = catalog
        .timelines
        .iter()
        .map(|timeline| timeline.ranges.len())
        .sum();
    all - usize::from(catalog.latest_range().is_some())
}

fn failure_message(etcd: &EtcdObject, kind: Kind) -> Option<String> {
    let condition = conditions::find(etcd.status()?, kind)?;
    condition.is_false().then(|| condition.message.clone())
}

fn last_reported(etcd: &Etcd, leases: &Lookup<Vec<Lease>>) -> Option<Covered> {
    let identity = identity(etcd);
    [
        identity.full_snapshot_lease(),
        identity.delta_snapshot_lease(),
    ]
    .iter()
    .filter_map(|name| match lease(leases, name) {
        Answered::Known(covered) => covered,
        Answered::Unknown(_) => None,
    })
    .max_by_key(|covered| covered.revision)
}
