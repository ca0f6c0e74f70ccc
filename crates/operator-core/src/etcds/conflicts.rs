//! Distinguishes an ordinary write conflict, which an immediate retry resolves, from a persistent one.

use crate::status::operation::{Code, Failure};

/// Reconciles are retried without backoff until this many have ended in a conflict in a row.
const MAX_CONFLICTS: u32 = 10;

/// The consecutive reconciles of one Etcd that ended with 409 Conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conflicts {
    count: u32,
    last_cause: String,
}

impl Conflicts {
    /// Counts another conflict.
    pub fn add(&mut self, cause: String) {
        self.count = self.count.saturating_add(1);
        self.last_cause = cause;
    }

    /// Returns the entry for `status.lastErrors`, once the operator has to back off.
    pub fn failure(&self) -> Option<Failure> {
        (self.count >= MAX_CONFLICTS).then(|| Failure {
            code: Code::Conflict,
            message: "a write keeps failing with 409 Conflict; look for a second operator, a controller or an \
                      admission webhook that acts on the same object"
                .to_owned(),
            cause: self.last_cause.clone(),
        })
    }
}
