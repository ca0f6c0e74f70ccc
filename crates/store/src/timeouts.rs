//! The timeout and retry policy for store requests.

use std::time::Duration;

use druid_common::random::random_number;
use druid_util::backoff::Backoff;

use super::ErrorKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// An attempt fails if it makes no progress for this long.
    pub deadline: Duration,
    /// Maximum number of attempts, including the first.
    pub tries: u32,
    pub backoff: Backoff,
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
        (failed < self.tries).then(|| self.jittered(failed))
    }

    fn jittered(&self, failed: u32) -> Duration {
        let jitter = u16::try_from(random_number() % 1000).unwrap_or_default();
        self.backoff.wait(failed, jitter).unsigned_abs()
    }
}

/// The total pause after which a throttled request fails.
const MAX_THROTTLED: Duration = Duration::from_secs(90);

/// The retries of one request. Throttled attempts do not count toward [`Timeouts::tries`].
#[derive(Debug)]
pub struct Retries {
    timeouts: Timeouts,
    failures: u32,
    throttles: u32,
    throttled: Duration,
}

impl Retries {
    pub fn new(timeouts: Timeouts) -> Self {
        Self {
            timeouts,
            failures: 0,
            throttles: 0,
            throttled: Duration::ZERO,
        }
    }

    /// Returns the pause before the next attempt, or the final error.
    pub fn pause(&mut self, mut kind: ErrorKind) -> Result<Duration, ErrorKind> {
        if let ErrorKind::Throttled { retry_after, .. } = kind {
            self.throttles += 1;
            let pause = self
                .timeouts
                .jittered(self.throttles)
                .max(retry_after.unwrap_or_default());
            self.throttled = self.throttled.saturating_add(pause);
            if self.throttled <= MAX_THROTTLED {
                return Ok(pause);
            }
        } else if let ErrorKind::Unavailable { tries, .. } | ErrorKind::TimedOut { tries, .. } =
            &mut kind
        {
            self.failures += 1;
            *tries = self.failures;
            return self.timeouts.pause(self.failures).ok_or(kind);
        }
        Err(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(kind: &ErrorKind) -> Vec<f64> {
        let mut retries = Retries::new(Timeouts::default());
        std::iter::from_fn(|| Some(retries.pause(kind.clone()).ok()?.as_secs_f64())).collect()
    }

    #[test]
    fn backoff_doubles_and_retries_end() {
        let found = pauses(&ErrorKind::TimedOut {
            seconds: 1,
            tries: 1,
        });
        assert_eq!(found.len(), 4);
        for (pause, limit) in found.iter().zip([0.5, 1.0, 2.0, 4.0]) {
            assert!((limit / 2.0..=limit).contains(pause), "{found:?}");
        }
        assert!(pauses(&ErrorKind::NotFound).is_empty());
    }

    #[test]
    fn retries_outlast_a_minute_of_throttling_and_honor_retry_after() {
        let throttled = |seconds: Option<u64>| {
            pauses(&ErrorKind::Throttled {
                why: String::new(),
                retry_after: seconds.map(Duration::from_secs),
            })
        };
        assert!((82.0..=90.0).contains(&throttled(None).iter().sum::<f64>()));
        assert_eq!(throttled(Some(30)), [30.0; 3]);
        assert!(throttled(Some(u64::MAX)).is_empty());
    }
}
