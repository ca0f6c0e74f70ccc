//! How long a request may take, and how often it is tried: the same for all stores.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

use druid_core::backoff::Backoff;

/// How patient a client is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timeouts {
    /// How long one try may take, besides the time that its bytes need.
    pub(crate) deadline: Duration,
    /// How often at most, the first time included.
    pub(crate) tries: u32,
    pub(crate) backoff: Backoff,
}

impl Default for Timeouts {
    /// Five tries, 7.5 s of pauses at most.
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(30),
            tries: 5,
            backoff: Backoff::from_millis(500, 8_000),
        }
    }
}

impl Timeouts {
    /// How long to wait after so many tries failed. `None` when there were enough.
    pub(crate) fn pause(&self, failed: u32) -> Option<Duration> {
        let chance = u16::try_from(random_number() % 1000).unwrap_or_default();
        (failed < self.tries).then(|| self.backoff.wait(failed, chance).unsigned_abs())
    }
}

/// A number that nobody foretells by accident; it keeps no secret.
pub(crate) fn random_number() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_then_there_are_no_more_tries() {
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
    fn one_request_gives_up_within_the_stated_time() {
        let all: Duration = (1..)
            .map_while(|failed| Timeouts::default().pause(failed))
            .sum();
        assert!(all <= Duration::from_millis(7500), "{all:?}");
    }
}
