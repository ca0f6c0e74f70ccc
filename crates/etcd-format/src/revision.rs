//! The revision of etcd's key-value store.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de};

/// A revision, which is at least 1. The first write to a new cluster creates revision 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Revision(i64);

impl Revision {
    /// The initial revision of an empty store.
    pub const FIRST: Self = Self(1);

    /// Returns `None` for values below 1.
    pub fn new(revision: i64) -> Option<Self> {
        (revision >= 1).then_some(Self(revision))
    }

    pub fn get(self) -> i64 {
        self.0
    }

    /// Returns the next revision, saturating at the maximum.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl<'de> Deserialize<'de> for Revision {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let revision = Self::new(i64::deserialize(deserializer)?);
        revision.ok_or_else(|| de::Error::custom("a revision must be at least 1"))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
