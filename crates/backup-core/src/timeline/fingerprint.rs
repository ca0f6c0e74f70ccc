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
        let first_48_bits = digest.into_iter().take(6);
        Self(first_48_bits.fold(0, |number, byte| number << 8 | u64::from(byte)))
    }
}

impl fmt::Display for TaskFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
