//! Runs the steps of a task: polls, retries, and enforces the deadline. Dropping the future cancels the task.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_api::TaskResult;
use druid_operator_core::ops_task::{Attempt, Progress, Sidecar, TaskFailure, TaskOutput};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::api::Apis;
use super::running_tasks::ProgressReporter;
use crate::etcds::Cluster;
use crate::sidecar_client::{self, SidecarClient, Sidecars, TIMEOUT_MARGIN};

/// Bounds the rate of an operation whose action has no effect.
const MIN_ROUND: Duration = Duration::from_millis(200);

/// The inputs of one attempt, and its access to the members. The attempt contains the arbiter's grant.
pub(super) struct TaskContext {
    pub(super) apis: Apis,
    pub(super) sidecars: Sidecars,
    pub(super) attempt: Attempt,
    pub(super) reporter: ProgressReporter,
    pub(super) deadline: Instant,
}

impl TaskContext {
    pub(super) fn cluster(&self) -> Cluster {
        Cluster::new(self.apis.client.clone(), &self.attempt.sidecar)
    }

    pub(super) async fn leading_sidecar(&self) -> Result<SidecarClient, TaskFailure> {
        sidecar_client::find(&self.apis.client, &self.sidecars, &self.attempt.sidecar).await
    }

    /// Returns the sidecars of an Etcd by pod name. A pod without an address has `None`.
    pub(super) async fn sidecars_of(
        &self,
        etcd: &Sidecar,
    ) -> Result<BTreeMap<String, Option<SidecarClient>>, TaskFailure> {
        sidecar_client::all(&self.apis.client, &self.sidecars, etcd).await
    }

    /// Returns a request timeout that ends after the attempt, so that the attempt reports its own timeout.
    pub(super) fn request_timeout(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()) + TIMEOUT_MARGIN
    }

    pub(super) fn report(&self, step: impl Into<String>, result: &TaskResult) {
        let (step, result) = (step.into(), result.clone());
        self.reporter.progress(Progress { step, result });
    }

    pub(super) async fn within_deadline(
        &self,
        work: impl Future<Output = Result<TaskOutput, TaskFailure>>,
    ) -> Result<TaskOutput, TaskFailure> {
        let result = timeout_at(self.deadline, work).await;
        result.unwrap_or(Err(TaskFailure::TimedOut(self.attempt.limit)))
    }
}

pub(super) enum Outcome {
    /// The next step can follow at once.
    Acted,
    /// The step has only read data, which neither starts nor ends a blocked period, and does not count toward it.
    Read,
    /// The operation waits for something that is expected to happen.
    Waiting,
    /// Like `Waiting`, but the next step follows after this delay instead of the poll interval.
    Postponed(Duration),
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
            Outcome::Postponed(delay) => {
                blocked_since = None;
                sleep(delay).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a step: `f` fails, `r` reads, and any other letter acts.
    impl Operation for std::str::Chars<'_> {
        const POLL_INTERVAL: Duration = Duration::from_secs(1);

        async fn step(&mut self) -> Result<Outcome, TaskFailure> {
            match self.next() {
                None => Ok(Outcome::Finished(TaskOutput::Skipped)),
                Some('f') => Err(TaskFailure::Corrupt),
                Some('r') => Ok(Outcome::Read),
                Some(_) => Ok(Outcome::Acted),
            }
        }

        fn on_failure(&mut self, _: &TaskFailure) -> Duration {
            Self::POLL_INTERVAL
        }
    }

    #[tokio::test]
    async fn only_an_action_restarts_the_grace_period() {
        for (steps, succeeds) in [("faf", true), ("ff", false), ("frf", false)] {
            assert_eq!(run(&mut steps.chars()).await.is_ok(), succeeds, "{steps}");
        }
    }

    #[tokio::test]
    async fn actions_are_rate_limited() {
        let started = Instant::now();
        run(&mut "aaaaa".chars()).await.unwrap();
        assert!(started.elapsed() >= 5 * MIN_ROUND);
    }
}
