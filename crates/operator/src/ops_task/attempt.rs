//! Runs one attempt of a task. `druid_core::operator::ops_task` evaluates the result and decides whether to retry.

use std::time::Duration;

use druid_common::clock::now;
use druid_core::operator::ops_task::{Attempt, Kind, Task, TaskFailure, TaskOutput};
use tokio::time::Instant;

use super::api::Apis;
use super::reconcile::Executor;
use super::running_tasks::ProgressReporter;
use super::{Object, compaction, maintain, recover, replace, rotate_ca, verify, wind_up};
use crate::sidecar_client::{self, Sidecars, TIMEOUT_MARGIN};

/// Executes tasks on the pods of their Etcd.
pub(super) struct PodExecutor(pub(super) Sidecars);

impl Executor for PodExecutor {
    fn attempt(
        &self,
        apis: Apis,
        attempt: Attempt,
        reporter: ProgressReporter,
    ) -> impl Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static {
        run(apis, self.0.clone(), attempt, reporter)
    }

    async fn wind_up(
        &self,
        apis: &Apis,
        object: &Object,
        task: &Task,
    ) -> Result<bool, TaskFailure> {
        Box::pin(wind_up::step(apis, object, task)).await
    }
}

/// Runs the operation until it finishes or the attempt's deadline passes.
async fn run(
    apis: Apis,
    sidecars: Sidecars,
    mut attempt: Attempt,
    reporter: ProgressReporter,
) -> Result<TaskOutput, TaskFailure> {
    if let Kind::Recovery(recovery) = &mut attempt.operation.kind {
        recovery.claim_removal = apis.claim_removal(&attempt.sidecar.namespace).await;
    }
    let remaining = attempt.deadline.duration_since(now());
    let remaining = Duration::try_from(remaining).unwrap_or_default();
    let operation = async {
        match &attempt.operation.kind {
            Kind::Snapshot(take) => {
                let leading =
                    sidecar_client::find(&apis.client, &sidecars, &attempt.sidecar).await?;
                leading.take(*take, remaining + TIMEOUT_MARGIN).await
            }
            Kind::Maintenance(wanted) => {
                let deadline = Instant::now() + remaining;
                maintain::attempt(&apis, &sidecars, &attempt, wanted, deadline, &reporter).await
            }
            Kind::Recovery(wanted) => {
                Box::pin(recover::attempt(
                    &apis, &sidecars, &attempt, wanted, &reporter,
                ))
                .await
            }
            Kind::Replacement(member) => {
                Box::pin(replace::attempt(
                    &apis, &attempt, member, remaining, &reporter,
                ))
                .await
            }
            Kind::CaRotation(wait) => {
                Box::pin(rotate_ca::attempt(
                    &apis, &attempt, *wait, remaining, &reporter,
                ))
                .await
            }
            Kind::Verification {
                takes_full_snapshot: full,
            } => {
                Box::pin(verify::attempt(
                    &apis, &sidecars, &attempt, *full, remaining, &reporter,
                ))
                .await
            }
            Kind::SnapshotCompaction => {
                Box::pin(compaction::attempt(&apis, &sidecars, &attempt, &reporter)).await
            }
        }
    };
    match tokio::time::timeout(remaining, operation).await {
        Ok(result) => result,
        Err(_) => Err(TaskFailure::TimedOut(attempt.limit)),
    }
}
