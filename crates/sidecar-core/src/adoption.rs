//! Keeps a new Etcd from restoring the backups of another Etcd, and from then writing into that Etcd's prefix.
//!
//! A copied manifest and a renamed Etcd look the same, so the user must choose. The annotation names the other Etcd. After the
//! restore, the store names the new Etcd instead, so a copy of the annotated manifest is refused again.

use druid_backup_core::listing::Listing;
use serde_json::Value;
use thiserror::Error;

use crate::data_loss::annotate_command;

/// The annotation with the `NAMESPACE/NAME` of the Etcd whose backups are taken over. The operator copies it from the Etcd to the
/// member Leases.
pub const ADOPT_BACKUPS: &str = "druid.gardener.cloud/adopt-backups";

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the store prefix has the backups of Etcd {owner}; to clone that Etcd, delete this one, and create it again with an unused \
     spec.backup.store.prefix and with spec.bootstrap; if it no longer runs, take over its prefix with {}",
    annotate_command(etcd, ADOPT_BACKUPS, owner)
)]
pub struct ForeignBackups {
    etcd: String,
    owner: String,
}

/// Returns the Etcd that the annotation of a member Lease names.
pub fn adopted_etcd(lease: &Value) -> Option<String> {
    let value = lease["metadata"]["annotations"][ADOPT_BACKUPS].as_str()?;
    Some(value.trim().to_owned())
}

/// Checks the selected timeline for the first start of `etcd`. A timeline that names no Etcd passes, and so does a store that
/// was filled by a copy, as in a control plane migration.
pub fn require_own_backups(
    listing: &Listing,
    etcd: &str,
    adopted: Option<&str>,
) -> Result<(), ForeignBackups> {
    let Some(owner) = listing.timeline().writer() else {
        return Ok(());
    };

    let is_unused = listing.snapshots().is_empty();
    if owner == etcd || adopted == Some(owner) || is_unused || listing.copied().is_some() {
        return Ok(());
    }
    Err(ForeignBackups {
        etcd: etcd.to_owned(),
        owner: owner.to_owned(),
    })
}
