//! The polling loop of all operations that take several steps. `attempt.rs` enforces the deadline, and dropping the
//! future cancels the operation.

use std::time::Duration;

use druid_core::operator::ops_task::{TaskFailure, TaskOutput};
use tokio::time::{Instant, sleep, sleep_until};

/// Bounds the rate of an operation whose action has no effect.
const MIN_ROUND: Duration = Duration::from_millis(200);

pub(super) enum Outcome {
    /// The next step can follow at once.
    Acted,
    /// The step has only read data, which neither starts nor ends a blocked period, and does not count toward it.
    Read,
    /// The operation waits for something that is expected to happen.
    Waiting,
    /// The attempt ends with this result if its steps stay blocked for this long.
    Blocked(Duration, Result<TaskOutput, TaskFailure>),
    Finished(TaskOutput),
}

pub(super) trait Operation {
    const POLL_INTERVAL: Duration;

    /// Observes, decides and acts once.
    async fn step(&mut self) -> Result<Outcome, TaskFailure>;

    /// Reports a failed step, and returns how long it is retried.
    fn on_failure(&mut self, _: &TaskFailure) -> Duration {
        Duration::ZERO
    }
}

pub(super) async fn run<O: Operation>(operation: &mut O) -> Result<TaskOutput, TaskFailure> {
    let mut blocked_since: Option<Instant> = None;
    loop {
        let started = Instant::now();
        let outcome = Box::pin(operation.step()).await;
        match outcome.unwrap_or_else(|it| Outcome::Blocked(operation.on_failure(&it), Err(it))) {
            Outcome::Finished(output) => return Ok(output),
            Outcome::Acted => blocked_since = None,
            Outcome::Read => blocked_since = blocked_since.map(|it| it + started.elapsed()),
            Outcome::Waiting => {
                blocked_since = None;
                sleep(O::POLL_INTERVAL).await;
            }
            Outcome::Blocked(grace, result) => {
                if blocked_since.get_or_insert_with(Instant::now).elapsed() >= grace {
                    return result;
                }
                sleep(O::POLL_INTERVAL).await;
            }
        }
        sleep_until(started + MIN_ROUND).await;
    }
}
