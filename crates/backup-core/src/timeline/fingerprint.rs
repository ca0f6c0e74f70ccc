//! The identity of a destructive task, which survives the recreation of its object.

use std::fmt;

use druid_util::sha256::Sha256;
use serde::{Deserialize, Serialize};

/// A digest of a task's name and target. The input and the number are stored formats. The number has 48 bits, so every
/// JSON parser reads it exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskFingerprint(u64);

impl TaskFingerprint {
    pub fn new(name: &str, target: &str) -> Self {
        let digest = Sha256::digest(format!("{name} {target}"));
        Self(
            digest
                .into_iter()
                .take(6)
                .fold(0, |sum, it| sum << 8 | u64::from(it)),
        )
    }
}

impl fmt::Display for TaskFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
