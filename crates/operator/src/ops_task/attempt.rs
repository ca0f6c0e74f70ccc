//! Runs one attempt of a task. `druid_core::operator::ops_task` evaluates the result and decides whether to retry.

use std::time::Duration;

use druid_common::clock::now;
use druid_core::operator::ops_task::{Attempt, Kind, TaskFailure, TaskOutput};
use tokio::time::Instant;

use super::api::Apis;
use super::running_tasks::ProgressReporter;
use super::{compaction, maintain, recover, replace, rotate_ca, verify};
use crate::sidecar_client::{self, Sidecars, TIMEOUT_MARGIN};

/// Runs the operation until it finishes or the attempt's deadline passes.
pub(super) async fn attempt(
    apis: Apis,
    sidecars: Sidecars,
    attempt: Attempt,
    reporter: ProgressReporter,
) -> Result<TaskOutput, TaskFailure> {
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
