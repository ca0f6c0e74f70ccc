//! What a keyspace knows about one key, and how each change advances that.

use druid_backup_core::changes::{Lifecycle, Phase};
use druid_etcd_format::Revision;
use serde::{Deserialize, Serialize};

use super::key_set::Digest;
use super::records::Slot;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum KeptValue {
    Record(Slot),
    Digest(Digest),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) phase: Phase,
    pub(super) revision: Revision,
    pub(super) created: i64,
    pub(super) value: Option<KeptValue>,
    /// `false` for a deletion that counts only if the filter has kept an earlier change of the key.
    pub(super) is_selected: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct KeyState {
    pub(crate) lifecycle: Lifecycle,
    pub(super) value: Option<KeptValue>,
    /// The revision that created the latest object with this key. Meaningless for a deleted key.
    created: i64,
    /// When the previous object with this key was deleted, if that is known.
    predecessor_deleted: Option<Revision>,
}

impl KeyState {
    fn new(phase: Phase, revision: Revision) -> Self {
        Self {
            lifecycle: Lifecycle::new(phase, revision),
            value: None,
            created: 0,
            predecessor_deleted: None,
        }
    }

    pub(super) fn deleted_at(revision: Revision) -> Self {
        Self::new(Phase::Deleted, revision)
    }

    /// Returns the state after a change, or `None` while the keyspace does not have the key.
    pub(super) fn after(previous: Option<Self>, change: Change) -> Option<Self> {
        let mut state = match previous {
            Some(previous) => previous.advanced(change.phase, change.revision),
            None if change.is_selected => Self::new(change.phase, change.revision),
            None => return None,
        };
        state.created = change.created;

        let replaces_value = match change.phase {
            Phase::Active => true,
            Phase::Terminating => state.lifecycle.lacks_active_version(),
            Phase::Deleted => false,
        };
        if replaces_value {
            state.value = change.value;
        }
        Some(state)
    }

    fn advanced(mut self, phase: Phase, revision: Revision) -> Self {
        if !self.lifecycle.exists() {
            self.predecessor_deleted = Some(self.lifecycle.revision);
        }
        self.lifecycle.advance(phase, revision);
        self
    }

    /// Finds out when the predecessor of an existing key was deleted, from the state of the key at an earlier revision.
    pub(super) fn learn_predecessor(&mut self, earlier: &Self) {
        if !self.lifecycle.exists() || self.predecessor_deleted.is_some() {
            return;
        }

        self.predecessor_deleted = if !earlier.lifecycle.exists() {
            Some(earlier.lifecycle.revision)
        } else if earlier.created == self.created {
            earlier.predecessor_deleted
        } else {
            // The revision of a compacted deletion is unknown, but it precedes the creation.
            Revision::new(self.created - 1)
        };
    }

    /// Returns whether an existing key was deleted after a revision, and then created again.
    pub(crate) fn is_recreated_after(&self, since: Revision) -> bool {
        self.lifecycle.exists() && self.predecessor_deleted > Some(since)
    }

    /// Returns whether an earlier state can change the result of [`Self::is_recreated_after`].
    pub(crate) fn may_have_predecessor(&self, since: Revision) -> bool {
        let is_new = self.lifecycle.exists() && self.created > since.get();
        is_new && self.predecessor_deleted.is_none()
    }

    /// Returns the digest of the value, if the filter has asked for one.
    pub(crate) fn digest(&self) -> Option<Digest> {
        match self.value? {
            KeptValue::Digest(digest) => Some(digest),
            KeptValue::Record(_) => None,
        }
    }
}
