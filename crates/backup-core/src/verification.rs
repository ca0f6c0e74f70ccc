//! The verdict of a restore test, which compares a restored backup with the live cluster at one revision.
//!
//! [`compare_hash`] repeats etcd's HashKV over the restored rows. If the backup is compacted further than the member, it
//! lacks rows that the member hashes, so the [`KeyDigest`]s of both sides are compared instead.

mod compare;
mod scratch;
mod tally;
#[cfg(test)]
mod tests;

use druid_api::VerificationResult;
use druid_util::lines::{Line, excerpt};
use strum::IntoStaticStr;

pub use compare::{HashComparison, KeyDigest, compare_hash};
pub use scratch::{ScratchBudget, ScratchFull};
pub use tally::{MemberOutcome, Tally};

/// A message is copied into a Lease, a condition and the operator's state.
const MAX_MESSAGE_CHARS: usize = 800;

#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub enum Verdict {
    Verified,
    /// The snapshots are intact, but their data differs from the cluster's.
    Mismatch,
    /// A snapshot is corrupt or missing.
    NotRestorable,
    Inconclusive(Cause),
}

/// Why no comparison was possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The cluster or the backup no longer has the revision.
    Compacted,
    NoSpace,
    /// The sidecar has no restore test.
    Unsupported,
    /// The store, etcd or the sidecar did not respond, or the test was interrupted.
    Unavailable,
}

impl Verdict {
    const ALL: [Self; 7] = [
        Self::Verified,
        Self::Mismatch,
        Self::NotRestorable,
        Self::Inconclusive(Cause::Compacted),
        Self::Inconclusive(Cause::NoSpace),
        Self::Inconclusive(Cause::Unsupported),
        Self::Inconclusive(Cause::Unavailable),
    ];

    /// Parses a result. An unknown verdict is inconclusive.
    pub fn of(result: &VerificationResult) -> Self {
        let matches =
            |it: &Self| it.word() == result.verdict && it.reason() == result.reason.as_deref();
        let known = Self::ALL.into_iter().find(matches);
        known.unwrap_or(Self::Inconclusive(Cause::Unavailable))
    }

    pub fn word(self) -> &'static str {
        self.into()
    }

    fn reason(self) -> Option<&'static str> {
        match self {
            Self::Verified | Self::Mismatch | Self::NotRestorable => None,
            Self::Inconclusive(Cause::Compacted) => Some("Compacted"),
            Self::Inconclusive(Cause::NoSpace) => Some("NoSpace"),
            Self::Inconclusive(Cause::Unsupported) => Some("Unsupported"),
            Self::Inconclusive(Cause::Unavailable) => Some("Unavailable"),
        }
    }

    /// Returns whether the test has proven that the backup is bad.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Mismatch | Self::NotRestorable)
    }

    /// Returns a result with this verdict and no details.
    pub fn because(self, message: impl std::fmt::Display) -> VerificationResult {
        let message: String = Line::new(message).into();
        VerificationResult {
            verdict: self.word().to_owned(),
            reason: self.reason().map(str::to_owned),
            message: excerpt(&message, MAX_MESSAGE_CHARS),
            ..VerificationResult::default()
        }
    }
}
