//! The polling loop of the commands that wait for one object.
//!
//! Each poll is a new request, so a restart of the API server or a lost connection only delays the next observation.

use std::time::Duration;

use tokio::time::Instant;

use super::error::KubectlError;
use super::output::eprint_line;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) enum Polled<T> {
    Ended(T),
    /// What the command is waiting for.
    Waiting(String),
}

pub(super) enum Waited<T> {
    Ended(T),
    /// What the command was last waiting for.
    TimedOut(String),
}

/// Calls `poll` with the elapsed time until the wait ends, and prints each change of what it is waiting for, after
/// `prefix`. Retries after a transient error.
pub(super) async fn until<T>(
    timeout: Duration,
    prefix: &str,
    mut poll: impl AsyncFnMut(Duration) -> Result<Polled<T>, KubectlError>,
) -> Result<Waited<T>, KubectlError> {
    let began = Instant::now();
    let mut printed = String::new();
    loop {
        let message = match poll(began.elapsed()).await {
            Ok(Polled::Ended(result)) => return Ok(Waited::Ended(result)),
            Ok(Polled::Waiting(message)) => message,
            Err(error) if error.is_transient() => format!("{error}; retrying"),
            Err(error) => return Err(error),
        };
        if message != printed {
            eprint_line(format_args!("{prefix}{message}"));
            printed = message;
        }

        if began.elapsed() >= timeout {
            return Ok(Waited::TimedOut(printed));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
