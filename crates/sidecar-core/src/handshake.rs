//! The handshake in which `start-etcd` polls the sidecar's `/initialization/status` until etcd may start.
//!
//! etcd-backup-restore resets `Successful` and `Failed` when they are read, and starts an initialization only from
//! `New`. druid's sidecar does not reset a result when it is read. In both, a result may be left over from a previous
//! etcd process, so it counts only if `start-etcd` requested that initialization or saw it in progress.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use druid_util::backoff::Backoff;
use druid_util::lines::excerpt;
use thiserror::Error;

/// With this parameter, druid's sidecar delays the response until a running initialization ends, for up to [`MAX_WAIT`].
/// The delay counts toward the [`pause`] between two polls.
pub const WAIT_PARAMETER: &str = "wait";
pub const MAX_WAIT: Duration = Duration::from_secs(1);

/// The response of `/initialization/status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// No initialization has been requested.
    New,
    Progress,
    /// etcd may start.
    Successful,
    /// etcd must not start. The sidecar logs the reason.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "/initialization/status returned the unknown status {0:?}; check that --backup-restore-host-port points to \
     the sidecar"
)]
pub struct UnknownStatus(String);

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::New => "New",
            Self::Progress => "Progress",
            Self::Successful => "Successful",
            Self::Failed => "Failed",
        })
    }
}

impl FromStr for Status {
    type Err = UnknownStatus;

    fn from_str(text: &str) -> Result<Self, UnknownStatus> {
        match text.trim() {
            "New" => Ok(Self::New),
            "Progress" => Ok(Self::Progress),
            "Successful" => Ok(Self::Successful),
            "Failed" => Ok(Self::Failed),
            other => Err(UnknownStatus(excerpt(other, 40))),
        }
    }
}

/// The next step of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Request an initialization.
    Begin,
    /// Poll again after this delay.
    Wait(Duration),
    /// The initialization failed. Retry after this delay.
    Again(Duration),
    /// etcd may start.
    Done,
}

/// The client's state in the handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handshake {
    /// Whether an initialization was requested or observed, and its result is pending.
    in_progress: bool,
    polls: u32,
    failures: u32,
}

impl Handshake {
    /// Returns the next step after reading `status`.
    pub fn on(&mut self, status: Status) -> Next {
        match (status, self.in_progress) {
            (Status::New, _) | (Status::Successful | Status::Failed, false) => Next::Begin,
            (Status::Progress, _) => {
                self.in_progress = true;
                self.polls = self.polls.saturating_add(1);
                Next::Wait(pause(self.polls))
            }
            (Status::Successful, true) => Next::Done,
            (Status::Failed, true) => {
                self.in_progress = false;
                self.failures = self.failures.saturating_add(1);
                Next::Again(backoff(self.failures))
            }
        }
    }

    /// Records that the sidecar accepted the request. Returns the delay before the first poll.
    pub fn begun(&mut self) -> Duration {
        self.in_progress = true;
        self.polls = 0;
        pause(0)
    }
}

/// Returns the poll interval. It starts short, because most initializations take milliseconds, and stays below 1 s.
pub fn pause(polls: u32) -> Duration {
    Duration::from_millis(50 << (polls.min(8) / 2)).min(Duration::from_secs(1))
}

/// Returns the delay after consecutive failures: 1 s, doubling up to 30 s.
pub fn backoff(failures: u32) -> Duration {
    Backoff::from_millis(1_000, 30_000).delay(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_initialization_succeeds() {
        let mut handshake = Handshake::default();
        assert_eq!(handshake.on(Status::New), Next::Begin);
        assert!(handshake.begun() < Duration::from_millis(100));
        assert!(matches!(handshake.on(Status::Progress), Next::Wait(_)));
        assert_eq!(handshake.on(Status::Successful), Next::Done);
    }

    #[test]
    fn stale_result_is_ignored() {
        for old in [Status::Successful, Status::Failed] {
            let mut handshake = Handshake::default();
            assert_eq!(handshake.on(old), Next::Begin);
            // etcd-backup-restore ignores the request and clears the old result, so the request must be repeated.
            handshake.begun();
            assert_eq!(handshake.on(Status::New), Next::Begin);
        }
    }

    #[test]
    fn initialization_requested_by_another_client_counts() {
        let mut handshake = Handshake::default();
        assert!(matches!(handshake.on(Status::Progress), Next::Wait(_)));
        assert_eq!(handshake.on(Status::Successful), Next::Done);
    }

    #[test]
    fn failures_are_retried_with_backoff() {
        let mut handshake = Handshake::default();
        let mut pauses = Vec::new();
        for _ in 0..8 {
            // A new initialization is requested whether the status stays Failed or is reset to New.
            assert_eq!(handshake.on(Status::Failed), Next::Begin);
            handshake.begun();
            let Next::Again(pause) = handshake.on(Status::Failed) else {
                panic!("expected a retry");
            };
            pauses.push(pause.as_secs());
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30, 30]);
    }

    #[test]
    fn backoff_grows_monotonically_to_one_second() {
        let pauses: Vec<_> = (0..40).map(pause).collect();
        assert_eq!(pauses[0], Duration::from_millis(50));
        assert!(pauses.is_sorted());
        assert_eq!(pauses[39], Duration::from_millis(800));
        assert_eq!(backoff(u32::MAX), Duration::from_secs(30));
    }

    #[test]
    fn status_has_four_valid_values() {
        for status in [
            Status::New,
            Status::Progress,
            Status::Successful,
            Status::Failed,
        ] {
            assert_eq!(format!("{status}\n").parse(), Ok(status));
        }
        assert!("<html>".parse::<Status>().is_err());
        assert!("".parse::<Status>().is_err());
    }
}
