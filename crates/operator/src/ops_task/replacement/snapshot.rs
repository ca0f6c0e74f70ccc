//! Takes a full snapshot after a replacement, because the newest snapshot may have come from the replaced member.
//!
//! The member is replaced whatever happens here, and other operations wait for the task. The snapshot therefore has a
//! timeout of its own, and its failure only adds a warning to the task's summary.

use std::time::Duration;

use druid_api::TaskResult;
use druid_operator_core::ops_task::replacement::missing_snapshot_warning;
use druid_operator_core::ops_task::{Sidecar, SnapshotRequest, TaskFailure, TaskOutput};
use tokio::time::{Instant, timeout};

use super::super::runner::{Operation, Outcome, TaskContext, run};
use crate::sidecar_client::TIMEOUT_MARGIN;

/// The timeout for a small database.
const BASE_TIMEOUT: Duration = Duration::from_mins(2);
/// How long a transient failure is retried. It outlasts an election, and the start of the new leader's snapshotter.
const RETRY_PERIOD: Duration = Duration::from_secs(20);

/// Adds the snapshot, or a warning, to the output of a replacement. `allowance` extends the timeout.
pub(super) async fn add_full_snapshot(
    task: &TaskContext,
    summary: String,
    result: Box<TaskResult>,
    allowance: Duration,
) -> TaskOutput {
    task.report("Taking a full snapshot", &result);

    // The task's own timeout would fail the replacement.
    let remaining = task.deadline.saturating_duration_since(Instant::now());
    let limit = (BASE_TIMEOUT + allowance).min(remaining.saturating_sub(TIMEOUT_MARGIN));

    let mut operation = FullSnapshot { task, limit };
    let snapshot = run(&mut operation);
    await_snapshot(snapshot, limit, &task.attempt.sidecar, summary, result).await
}

async fn await_snapshot(
    snapshot: impl Future<Output = Result<TaskOutput, TaskFailure>>,
    limit: Duration,
    sidecar: &Sidecar,
    summary: String,
    mut result: Box<TaskResult>,
) -> TaskOutput {
    let why = match timeout(limit, snapshot).await {
        Ok(Ok(TaskOutput::Taken(snapshot))) => {
            result.snapshot = Some(snapshot.into());
            return TaskOutput::Done(summary, result);
        }
        Ok(Ok(_)) => "the sidecar has skipped it".to_owned(),
        Ok(Err(failure)) => failure.to_string(),
        Err(_) => format!("it timed out after {} s", limit.as_secs()),
    };

    let warning = missing_snapshot_warning(sidecar, &why);
    tracing::warn!(
        namespace = sidecar.namespace,
        etcd = sidecar.etcd,
        "{warning}"
    );
    TaskOutput::Done(format!("{summary}; warning: {warning}"), result)
}

struct FullSnapshot<'a> {
    task: &'a TaskContext,
    limit: Duration,
}

impl Operation for FullSnapshot<'_> {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let leader = self.task.leading_sidecar().await?;
        let request = SnapshotRequest::Full { is_final: false };
        Ok(Outcome::Finished(leader.take(request, self.limit).await?))
    }

    fn on_failure(&mut self, failure: &TaskFailure) -> Duration {
        if failure.is_transient() {
            RETRY_PERIOD
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn summary_after(
        snapshot: impl Future<Output = Result<TaskOutput, TaskFailure>>,
    ) -> String {
        let sidecar = Sidecar {
            namespace: "shop".to_owned(),
            etcd: "main".to_owned(),
            port: 8080,
            ca_keys: None,
            addresses: Vec::new(),
        };
        let limit = Duration::from_millis(10);

        let output = await_snapshot(
            snapshot,
            limit,
            &sidecar,
            "Replaced".to_owned(),
            Box::default(),
        );
        let TaskOutput::Done(summary, _) = output.await else {
            panic!("the replacement has no summary");
        };
        summary
    }

    #[tokio::test]
    async fn snapshot_that_hangs_or_fails_ends_the_replacement_with_a_warning() {
        let failure = TaskFailure::Unreached("connection refused".to_owned());
        for (summary, cause) in [
            (summary_after(std::future::pending()).await, "timed out"),
            (
                summary_after(async { Err(failure) }).await,
                "connection refused",
            ),
        ] {
            assert!(summary.starts_with("Replaced; warning: "), "{summary}");
            assert!(
                summary.contains("kubectl druid snapshot main -n shop --full"),
                "{summary}"
            );
            assert!(summary.contains(cause), "{summary}");
        }
    }
}
