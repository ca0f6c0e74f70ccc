//! Keeps a wrong encryption key, or a forged snapshot, from causing the deletion of backups.

use std::collections::BTreeSet;

use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use druid_store::encrypted::{check_header, lacks_key};
use druid_store::{ErrorKind, Store, StoreError};

/// Fails unless a restore with the configured keys would accept the full snapshot that supersedes the others.
pub(super) async fn require_accepted_newest_full(
    store: &dyn Store,
    listing: &Listing,
) -> Result<(), StoreError> {
    let Some(newest) = listing.bases().find(|full| full.readable()) else {
        return Ok(());
    };

    let header = check_header(store, &newest.key).await?;
    header.map(drop).map_err(|failure| StoreError {
        verb: "read",
        object: newest.key.to_string(),
        kind: ErrorKind::Other(failure.to_string()),
    })
}

/// Removes the candidates whose encryption key is missing, because the configured key may be the wrong one.
pub(super) async fn spare_snapshots_without_key(
    store: &dyn Store,
    listing: &Listing,
    candidates: &mut Vec<Key>,
) -> Result<(), StoreError> {
    // No key would make a snapshot with a listed defect, such as an empty one, restorable.
    let defective: BTreeSet<&Key> = listing
        .all_snapshots()
        .filter(|snapshot| !snapshot.readable())
        .map(|snapshot| &snapshot.key)
        .collect();

    let mut spared = BTreeSet::new();
    for snapshot in &*candidates {
        if !defective.contains(snapshot) && lacks_key(store, snapshot).await? {
            spared.insert(snapshot.clone());
        }
    }

    if !spared.is_empty() {
        tracing::warn!(
            snapshots = spared.len(),
            "garbage collection keeps expired snapshots whose encryption key is missing; `druid inspect` lists the keys"
        );
    }
    candidates.retain(|snapshot| !spared.contains(snapshot));
    Ok(())
}
