//! Verifies the snapshots that replace expired ones, with the checks of `druid verify`.
//!
//! A process downloads each snapshot once, so it does not notice later damage that leaves the size unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Key;
use druid_backup_core::retention::Integrity;
use druid_store::StoreError;
use druid_store::location::Location;

use crate::restore::integrity;
use crate::restore::read::ReadError;

#[derive(Debug)]
pub(super) struct IntegrityChecks {
    /// The directory for the outline of a database.
    temporary: PathBuf,
    /// An [`Object`] includes its size, so a snapshot whose size changes is read again.
    results: BTreeMap<Object, Integrity>,
}

impl IntegrityChecks {
    pub(super) fn new(temporary: PathBuf) -> Self {
        Self {
            temporary,
            results: BTreeMap::new(),
        }
    }

    pub(super) fn forget_unlisted(&mut self, listing: &Listing) {
        let listed: BTreeSet<&Object> = listing.all_snapshots().collect();
        self.results.retain(|snapshot, _| listed.contains(snapshot));
    }

    pub(super) fn results(&self) -> BTreeMap<Key, Integrity> {
        let results = self.results.iter();
        results
            .map(|(snapshot, result)| (snapshot.key.clone(), *result))
            .collect()
    }

    /// Returns the newest full snapshot if a check has found it corrupt.
    pub(super) fn corrupt_newest_full(&self, listing: &Listing) -> Option<(Key, Integrity)> {
        let newest = listing.bases().next()?;
        let integrity = *self.results.get(newest)?;
        (integrity != Integrity::Intact).then(|| (newest.key.clone(), integrity))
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
        if let Some(integrity) = self.results.get(snapshot) {
            return Ok(*integrity == Integrity::Intact);
        }

        let download = integrity::check(
            location.allowing_unauthenticated(),
            snapshot.clone(),
            self.temporary.clone(),
        );

        // A missing key, an archived object or a local failure proves nothing about the content. The snapshot replaces no
        // other in this run, and the next run checks it again.
        let (integrity, why) = match download.await {
            Ok(Ok(checked)) => checked,
            Ok(Err(ReadError::Store(error)))
                if error.key_error().is_none() && !error.is_archived() =>
            {
                return Err(error);
            }
            Ok(Err(error @ ReadError::Spool(_))) => {
                tracing::warn!(object = %snapshot.key, %error, "cannot verify the snapshot; garbage collection keeps the snapshots that it would replace");
                return Ok(false);
            }
            Ok(Err(_)) | Err(_) => return Ok(false),
        };

        log_corruption(&snapshot.key, integrity, &why);
        self.results.insert(snapshot.clone(), integrity);
        Ok(integrity == Integrity::Intact)
    }
}

fn log_corruption(object: &Key, integrity: Integrity, why: &str) {
    match integrity {
        Integrity::Intact => {}
        Integrity::CorruptInStore => {
            tracing::error!(%object, why, "snapshot is corrupt; garbage collection keeps the snapshots that it would replace");
        }
        Integrity::CorruptAtSource { .. } => {
            tracing::error!(%object, why, "the member that took this snapshot has a corrupt database, and needs new data; garbage collection keeps the last intact snapshot and its deltas");
        }
    }
}
