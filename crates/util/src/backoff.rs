//! Exponential backoff with jitter for retries.

use jiff::SignedDuration;

/// A delay that starts at `first` and doubles up to `limit`. Jitter reduces it by at most half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first: SignedDuration,
    /// The maximum delay.
    pub limit: SignedDuration,
}

impl Default for Backoff {
    /// Matches etcd-backup-restore: 2 s to 128 s.
    fn default() -> Self {
        Self::from_millis(2_000, 128_000)
    }
}

impl Backoff {
    pub const fn from_millis(first: i64, limit: i64) -> Self {
        Self {
            first: SignedDuration::from_millis(first),
            limit: SignedDuration::from_millis(limit),
        }
    }

    /// Returns the delay after `failures` consecutive failures. `jitter` is a random value from 0 to 999 that keeps the
    /// clients of a recovering service from retrying simultaneously.
    pub fn wait(&self, failures: u32, jitter: u16) -> SignedDuration {
        let doublings = failures.saturating_sub(1).min(20);
        let wait = self.first.saturating_mul(1 << doublings).min(self.limit);
        let jitter = i32::from(jitter.min(999));
        wait.saturating_sub(wait.saturating_mul(jitter) / 2000)
    }

    /// Returns the delay without jitter.
    pub fn delay(&self, failures: u32) -> std::time::Duration {
        self.wait(failures, 0).unsigned_abs()
    }
}
