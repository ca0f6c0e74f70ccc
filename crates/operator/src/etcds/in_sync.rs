//! Tracks which Etcds have no drift. An Etcd is reconciled five times a second during a rolling update, and reading its
//! dozen objects every time would dominate the operator's API traffic.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::{SignedDuration, Timestamp};

use crate::object_key::ObjectKey;

/// Objects are compared again after this time, because a broken watch reports no changes.
const RESYNC_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// For each Etcd, a fingerprint of the render inputs and the time of the last comparison.
#[derive(Debug, Default)]
pub(super) struct InSync(Mutex<HashMap<ObjectKey, (u64, Timestamp)>>);

impl InSync {
    /// Returns whether the objects must be compared, and marks them as compared at once so that a concurrent watch
    /// event is not lost. The caller must call [`Self::forget`] if the sync fails.
    pub(super) fn is_due(&self, etcd: &ObjectKey, inputs: u64, now: Timestamp) -> bool {
        let mut all = self.all();
        let is_current = all
            .get(etcd)
            .is_some_and(|(of, at)| *of == inputs && now.duration_since(*at) < RESYNC_INTERVAL);
        if !is_current {
            all.insert(etcd.clone(), (inputs, now));
        }
        !is_current
    }

    /// Forces a comparison in the Etcd's next reconcile.
    pub(super) fn forget(&self, etcd: &ObjectKey) {
        self.all().remove(etcd);
    }

    fn all(&self) -> MutexGuard<'_, HashMap<ObjectKey, (u64, Timestamp)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
