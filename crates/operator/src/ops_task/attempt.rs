//! Runs one attempt of a task. `druid_operator_core::ops_task` evaluates the result and decides whether to retry.

use std::time::Duration;

use druid_common::clock::now;
use druid_operator_core::ops_task::{Attempt, Kind, Task, TaskFailure, TaskOutput};
use tokio::time::Instant;

use super::api::Apis;
use super::reconcile::Executor;
use super::runner::TaskContext;
use super::running_tasks::ProgressReporter;
use super::{
    Object, ca_rotation, compaction, confirmation, maintenance, recovery, replacement,
    verification, wind_up,
};
use crate::sidecar_client::Sidecars;

/// Executes tasks on the pods of their Etcd.
pub(super) struct PodExecutor(pub(super) Sidecars);

impl Executor for PodExecutor {
    fn attempt(
        &self,
        apis: Apis,
        attempt: Attempt,
        reporter: ProgressReporter,
    ) -> impl Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static {
        let remaining = Duration::try_from(attempt.deadline.duration_since(now()));
        let task = TaskContext {
            apis,
            sidecars: self.0.clone(),
            attempt,
            reporter,
            deadline: Instant::now() + remaining.unwrap_or_default(),
        };
        async move { task.within_deadline(Box::pin(execute(&task))).await }
    }

    async fn wind_up(
        &self,
        apis: &Apis,
        object: &Object,
        task: &Task,
    ) -> Result<bool, TaskFailure> {
        if task.recovers && !Box::pin(wind_up::step(apis, object, task)).await? {
            return Ok(false);
        }
        Box::pin(confirmation::consume_finished(apis, task)).await?;
        Ok(true)
    }
}

async fn execute(task: &TaskContext) -> Result<TaskOutput, TaskFailure> {
    if let Some(it) = &task.attempt.confirmation {
        Box::pin(confirmation::consume(&task.apis, it)).await?;
    }
    Box::pin(task.cluster().block_evictions(&task.attempt.grant)).await?;

    match &task.attempt.operation.kind {
        Kind::Snapshot(request) => {
            let leader = task.leading_sidecar().await?;
            leader.take(*request, task.request_timeout()).await
        }
        Kind::Maintenance(wanted) => Box::pin(maintenance::attempt(task, wanted)).await,
        Kind::SnapshotCompaction => Box::pin(compaction::attempt(task)).await,
        Kind::Recovery(wanted) => Box::pin(recovery::attempt(task, wanted.clone())).await,
        Kind::Replacement(member) => Box::pin(replacement::attempt(task, member)).await,
        Kind::CaRotation(wait) => Box::pin(ca_rotation::attempt(task, *wait)).await,
        Kind::Verification {
            takes_full_snapshot,
        } => Box::pin(verification::attempt(task, *takes_full_snapshot)).await,
    }
}
