//! How long to wait before another try, whatever has failed.

use jiff::SignedDuration;

/// `first`, and twice as long each time up to `limit`, less up to half of it by chance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// After the first failure.
    pub first: SignedDuration,
    /// At most.
    pub limit: SignedDuration,
}

impl Default for Backoff {
    /// As etcd-backup-restore has it: 2 s to 128 s.
    fn default() -> Self {
        Self::from_millis(2_000, 128_000)
    }
}

impl Backoff {
    /// From `first` to `limit`.
    pub const fn from_millis(first: i64, limit: i64) -> Self {
        Self {
            first: SignedDuration::from_millis(first),
            limit: SignedDuration::from_millis(limit),
        }
    }

    /// The wait after so many failures in a row. `chance` is from 0 to 999: it keeps the many clients of something
    /// that comes back from coming all at once.
    pub fn wait(&self, failures: u32, chance: u16) -> SignedDuration {
        let doublings = failures.saturating_sub(1).min(20);
        let wait = self.first.saturating_mul(1 << doublings).min(self.limit);
        let chance = i32::from(chance.min(999));
        wait.saturating_sub(wait.saturating_mul(chance) / 2000)
    }

    /// The same with nothing left to chance, as timers take it.
    pub fn delay(&self, failures: u32) -> std::time::Duration {
        self.wait(failures, 0).unsigned_abs()
    }
}
