//! Follows a key to the revision before its deletion began.
//!
//! Kubernetes deletes an object with finalizers in steps: it marks the object, lets controllers change the object and
//! delete its dependents, and only then deletes the key. The state to recover precedes the first of these steps.

use druid_etcd_format::Revision;
use serde::{Deserialize, Serialize};

/// The state in which a change leaves a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Active,
    /// The value is marked for deletion.
    Terminating,
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle {
    pub phase: Phase,
    /// The last change.
    pub revision: Revision,
    /// The last revision at which the key is known to have been active. `None` while it still is.
    pub last_active: Option<Revision>,
}

impl Lifecycle {
    /// Starts with the first known change of a key.
    pub fn new(phase: Phase, revision: Revision) -> Self {
        Self {
            phase,
            revision,
            last_active: None,
        }
    }

    /// Applies the next change of the key.
    pub fn advance(&mut self, phase: Phase, revision: Revision) {
        self.last_active = match (self.phase, phase) {
            (_, Phase::Active) | (Phase::Deleted, _) => None,
            (Phase::Active, _) => Revision::new(revision.get() - 1),
            (Phase::Terminating, _) => self.last_active,
        };
        self.phase = phase;
        self.revision = revision;
    }

    /// Takes the start of the deletion from the lifecycle that the key had at the earlier revision `at`.
    pub fn continue_from(&mut self, earlier: Self, at: Revision) {
        self.last_active = match earlier.phase {
            Phase::Active => Some(at),
            Phase::Terminating => earlier.last_active,
            // That was the deletion of a predecessor with the same key.
            Phase::Deleted => None,
        };
    }

    pub fn exists(self) -> bool {
        self.phase != Phase::Deleted
    }

    pub fn is_deleted_after(self, revision: Revision) -> bool {
        !self.exists() && self.revision > revision
    }

    /// Returns whether the deletion began before the known changes.
    pub fn lacks_active_version(self) -> bool {
        self.phase != Phase::Active && self.last_active.is_none()
    }
}
