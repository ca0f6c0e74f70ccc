//! The timeout and retry policy for store requests.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

use druid_core::backoff::Backoff;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// Timeout per attempt, excluding the time allowed for the transfer.
    pub deadline: Duration,
    /// Maximum number of attempts, including the first.
    pub(crate) tries: u32,
    pub(crate) backoff: Backoff,
}

impl Default for Timeouts {
    /// Five attempts with at most 7.5 s of total backoff.
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(30),
            tries: 5,
            backoff: Backoff::from_millis(500, 8_000),
        }
    }
}

impl Timeouts {
    /// Returns the backoff after `failed` attempts, or `None` if no attempts remain.
    pub fn pause(&self, failed: u32) -> Option<Duration> {
        let chance = u16::try_from(random_number() % 1000).unwrap_or_default();
        (failed < self.tries).then(|| self.backoff.wait(failed, chance).unsigned_abs())
    }
}

/// Returns a random number that is not suitable for cryptography.
pub(crate) fn random_number() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_limit_and_retries_end() {
        let timeouts = Timeouts {
            tries: 6,
            backoff: Backoff::from_millis(1_000, 4_000),
            ..Timeouts::default()
        };
        for (failed, whole) in [(1, 1.0), (2, 2.0), (3, 4.0), (4, 4.0), (5, 4.0)] {
            for _ in 0..100 {
                let pause = timeouts.pause(failed).unwrap().as_secs_f64();
                assert!(
                    (whole / 2.0..=whole).contains(&pause),
                    "{failed}: {pause} of {whole}"
                );
            }
        }
        assert_eq!(timeouts.pause(6), None);
        assert_eq!(timeouts.pause(u32::MAX), None);
    }

    #[test]
    fn request_times_out_within_the_stated_limit() {
        let all: Duration = (1..)
            .map_while(|failed| Timeouts::default().pause(failed))
            .sum();
        assert!(all <= Duration::from_millis(7500), "{all:?}");
    }
}
