//! Which Etcds have all their objects as they are rendered. During a roll an Etcd is reconciled five times a second,
//! and to read a dozen objects each time would be most of what the operator asks of the API server.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::{SignedDuration, Timestamp};

use crate::operator::object_key::ObjectKey;

/// For so long the watches are relied on: one that is broken tells nothing.
const TRUSTED: SignedDuration = SignedDuration::from_mins(5);

/// By Etcd: a fingerprint of what its objects were rendered from, and when they were compared with that.
#[derive(Debug, Default)]
pub(super) struct InSync(Mutex<HashMap<ObjectKey, (u64, Timestamp)>>);

impl InSync {
    /// Whether the objects have to be compared. They count as compared from now on, so that a change which a watch
    /// tells of meanwhile is not lost; whoever fails to bring them in order calls [`Self::forget`].
    pub(super) fn is_due(&self, etcd: &ObjectKey, inputs: u64, now: Timestamp) -> bool {
        let mut all = self.all();
        let holds = all
            .get(etcd)
            .is_some_and(|(of, at)| *of == inputs && now.duration_since(*at) < TRUSTED);
        if !holds {
            all.insert(etcd.clone(), (inputs, now));
        }
        !holds
    }

    /// One of its objects may have changed.
    pub(super) fn forget(&self, etcd: &ObjectKey) {
        self.all().remove(etcd);
    }

    fn all(&self) -> MutexGuard<'_, HashMap<ObjectKey, (u64, Timestamp)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
