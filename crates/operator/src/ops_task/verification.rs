//! Runs a restore test in the leader's sidecar.

use std::time::Duration;

use druid_backup_core::verification::{Cause, Verdict};
use druid_operator_core::ops_task::{
    SnapshotRequest, TaskFailure, TaskOutput, parse_verification, require_verified,
    verification_summary,
};
use druid_sidecar_core::relay::SidecarRequest;

use super::runner::TaskContext;

/// Snapshot names have a resolution of one second, and a new full snapshot must sort after the one that it supersedes.
const NAME_RESOLUTION: Duration = Duration::from_secs(1);

pub(super) async fn attempt(
    task: &TaskContext,
    takes_full_snapshot: bool,
) -> Result<TaskOutput, TaskFailure> {
    let mut result = task.attempt.result.clone();
    let deadline = task.request_timeout();
    let test = async {
        let leader = task.leading_sidecar().await?;
        // The delta snapshot makes the backup end at a revision that etcd has not compacted yet.
        let request = if takes_full_snapshot && result.snapshot.is_none() {
            task.report("Taking a full snapshot", &result);
            tokio::time::sleep(NAME_RESOLUTION).await;
            SnapshotRequest::Full { is_final: false }
        } else {
            SnapshotRequest::Delta
        };
        let mut taken = None;
        if let TaskOutput::Taken(snapshot) = leader.take(request, deadline).await? {
            taken = Some(snapshot.revision);
            if request != SnapshotRequest::Delta {
                result.snapshot = Some(snapshot.into());
            }
        }
        task.report(
            "Restoring the backup and comparing it with the cluster",
            &result,
        );
        let answer = leader
            .request(SidecarRequest::RestoreTest, deadline)
            .await?;
        Ok::<_, TaskFailure>(parse_verification(
            answer.status.as_u16(),
            &answer.body,
            taken,
        ))
    };
    let (verification, outcome) = match test.await {
        Ok(verification) => {
            let outcome = require_verified(&verification);
            (verification, outcome)
        }
        Err(failure) => (
            Verdict::Inconclusive(Cause::Unavailable).because(&failure),
            Err(failure),
        ),
    };
    result.verification = Some(Box::new(verification));
    task.report("", &result);
    outcome.map(|()| TaskOutput::Done(verification_summary(&result), Box::new(result)))
}
