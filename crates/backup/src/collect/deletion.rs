//! Deletes single objects unless they are locked, and counts the results. The caller decides which objects are garbage.

use std::collections::BTreeMap;

use druid_backup_core::locks::Locks;
use druid_backup_core::names::{Key, Kind};
use druid_backup_core::retention::Integrity;
use druid_store::{ErrorKind, Listed, Store, StoreError};
use jiff::Timestamp;

/// A run stops after this many errors. The next run handles the remaining objects.
const MAX_ERRORS: u64 = 5;

/// The `kind` label of `etcdbr_snapshot_gc_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CollectedKind {
    Full,
    Delta,
    /// A part of an upload.
    Part,
}

/// The result of a garbage collection run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectionSummary {
    pub deleted: BTreeMap<CollectedKind, u64>,
    pub failed: BTreeMap<CollectedKind, u64>,
    /// Number of objects skipped because they are still immutable.
    pub immutable: u64,
    /// The newest full snapshot, if it is known to be corrupt.
    pub corrupt_base: Option<(Key, Integrity)>,
    /// The last error.
    pub error: Option<StoreError>,
}

impl CollectionSummary {
    pub(super) fn record(&mut self, key: &Key, result: Result<DeletionOutcome, StoreError>) {
        let kind = match (key.part, key.name.kind()) {
            (Some(_), _) => CollectedKind::Part,
            (None, Kind::Full) => CollectedKind::Full,
            (None, Kind::Delta { .. }) => CollectedKind::Delta,
        };

        match result {
            Ok(DeletionOutcome::Deleted) => {
                tracing::info!(%key, "garbage collection deleted an object");
                *self.deleted.entry(kind).or_default() += 1;
            }
            Ok(DeletionOutcome::Locked) => self.immutable += 1,
            Err(error) => {
                tracing::warn!(%error, "garbage collection failed to delete an object");
                *self.failed.entry(kind).or_default() += 1;
                self.error = Some(error);
            }
        }
    }

    pub(super) fn has_too_many_errors(&self) -> bool {
        self.failed.values().sum::<u64>() >= MAX_ERRORS
    }
}

pub(super) enum DeletionOutcome {
    Deleted,
    Locked,
}

#[derive(Debug, Default)]
pub(super) struct Deleter {
    locks: Locks,
}

impl Deleter {
    /// Most listings do not report locks, so a recently refused deletion also counts.
    pub(super) fn is_locked(&self, object: &Listed, now: Timestamp) -> bool {
        object.immutable_until.is_some_and(|until| until > now)
            || self.locks.postpones(&object.key, object.uploaded, now)
    }

    pub(super) async fn delete(
        &mut self,
        store: &dyn Store,
        object: &Listed,
        now: Timestamp,
    ) -> Result<DeletionOutcome, StoreError> {
        if self.is_locked(object, now) {
            return Ok(DeletionOutcome::Locked);
        }

        match store.delete(&object.key).await {
            Ok(()) => Ok(DeletionOutcome::Deleted),
            Err(error) if matches!(error.kind, ErrorKind::Immutable(_)) => {
                // The end of the lock only schedules the retry, so it may stay unknown.
                let metadata = store.head(&object.key).await.ok().flatten();
                let until = metadata.and_then(|it| it.immutable_until);
                self.locks
                    .refused(object.key.clone(), object.uploaded, until, now);
                Ok(DeletionOutcome::Locked)
            }
            Err(error) => Err(error),
        }
    }
}
