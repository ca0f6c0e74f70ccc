//! Verifies the checksums of the snapshots that replace expired ones.
//!
//! A process downloads each snapshot once, so it does not notice later damage that leaves the size unchanged.

use std::collections::{BTreeMap, BTreeSet};

use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Key;
use druid_store::StoreError;
use druid_store::location::Location;

use crate::restore::copy_object::is_whole;
use crate::restore::read::ReadError;

#[derive(Debug, Default)]
pub(super) struct IntegrityChecks {
    /// Whether each downloaded snapshot is intact. An [`Object`] includes its size, so one whose size changes is read again.
    results: BTreeMap<Object, bool>,
}

impl IntegrityChecks {
    pub(super) fn forget_unlisted(&mut self, listing: &Listing) {
        let listed: BTreeSet<&Object> = listing.all_snapshots().collect();
        self.results.retain(|snapshot, _| listed.contains(snapshot));
    }

    /// Returns the newest full snapshot if a check has found it corrupt.
    pub(super) fn corrupt_newest_full(&self, listing: &Listing) -> Option<Key> {
        let newest = listing.bases().next()?;
        let is_corrupt = self.results.get(newest) == Some(&false);
        is_corrupt.then(|| newest.key.clone())
    }

    /// Returns whether the newest chain has no gap, and each of its snapshots is intact.
    pub(super) async fn is_newest_chain_intact(
        &mut self,
        location: &Location,
        listing: &Listing,
    ) -> Result<bool, StoreError> {
        let Ok(chain) = listing.newest() else {
            return Ok(false);
        };

        for delta in &chain.deltas {
            if !self.is_intact(location, &delta.object).await? {
                return Ok(false);
            }
        }
        self.is_intact(location, &chain.base).await
    }

    /// Returns whether a snapshot is proven to be intact. Fails if the store does.
    pub(super) async fn is_intact(
        &mut self,
        location: &Location,
        snapshot: &Object,
    ) -> Result<bool, StoreError> {
        if let Some(is_intact) = self.results.get(snapshot) {
            return Ok(*is_intact);
        }

        let download = is_whole(location.allowing_unauthenticated(), snapshot.clone());
        let is_intact = match download.await {
            Ok(Ok(is_intact)) => is_intact,
            Ok(Err(ReadError::Store(error)))
                if error.key_error().is_none() && !error.is_archived() =>
            {
                return Err(error);
            }
            // A missing key, an archived object or a local failure proves nothing about the content. The snapshot replaces
            // no other in this run, and the next run checks it again.
            Ok(Err(_)) | Err(_) => return Ok(false),
        };

        if !is_intact {
            tracing::error!(object = %snapshot.key, "snapshot is corrupt; garbage collection keeps the snapshots that it would replace");
        }
        self.results.insert(snapshot.clone(), is_intact);
        Ok(is_intact)
    }
}
