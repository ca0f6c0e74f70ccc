//! Executes a member replacement in a loop: observe, get the next step from
//! `druid_operator_core::ops_task::replacement`, and execute it.

mod snapshot;

use std::collections::BTreeMap;
use std::time::Duration;

use druid_api::{ReplacementResult, TaskResult};
use druid_etcd::compare;
use druid_etcd::transport::call;
use druid_etcd_format::call::Call;
use druid_operator_core::ops_task::replacement::{
    Comparison, ReplacementBlocker, ReplacementInputs, Step, decide, replacement_summary,
};
use druid_operator_core::ops_task::{PvcRemoval, TaskFailure, TaskOutput};
use druid_upgrade::etcd::cluster::{AlarmKind, ClusterState};
use druid_upgrade::etcd::hashkv::reuse_period;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::size::{MAX_ALLOWANCE, read_allowance};
use kube::api::DeleteParams;
use thiserror::Error;
use tokio::time::Instant;

use super::runner::{Operation, Outcome, TaskContext, run};
use crate::etcds::{Cluster, ReplacementSurvey};
use crate::request::ApiError;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time for which a comparison of the data stays valid.
const COMPARISON_TTL: Duration = Duration::from_mins(1);
/// How long a blocker may last before the task is rejected. It outlasts an election.
const ADMISSION_GRACE: Duration = Duration::from_secs(15);
/// How long a blocker or an error may last afterwards. It outlasts a pod restart, but a recovery may be queued.
const EXECUTION_GRACE: Duration = Duration::from_mins(1);

/// Runs one attempt, resuming from the task's status.
pub(super) async fn attempt(task: &TaskContext, member: &str) -> Result<TaskOutput, TaskFailure> {
    let mut operation = ReplacementAttempt {
        task,
        member,
        cluster: task.cluster(),
        pvc_removal: task.apis.pvc_removal(&task.attempt.sidecar.namespace).await,
        result: task.attempt.result.clone(),
        comparison: None,
        awaited: "the members to respond".to_owned(),
        allowance: Duration::ZERO,
        database_bytes: 0,
    };

    match run(&mut operation).await? {
        TaskOutput::Done(summary, result) if task.attempt.store => {
            let allowance = read_allowance(operation.database_bytes);
            Ok(snapshot::add_full_snapshot(task, summary, result, allowance).await)
        }
        output @ (TaskOutput::Done(..)
        | TaskOutput::Taken(_)
        | TaskOutput::Compacted(_)
        | TaskOutput::Skipped) => Ok(output),
    }
}

/// What one operator process keeps between the steps of a replacement.
struct ReplacementAttempt<'a> {
    task: &'a TaskContext,
    member: &'a str,
    cluster: Cluster,
    pvc_removal: PvcRemoval,
    /// The result as it is reported. Decisions use the stored result instead.
    result: TaskResult,
    comparison: Option<CachedComparison>,
    /// What the last step has waited for, which a timeout reports.
    awaited: String,
    /// The task's deadline includes [`MAX_ALLOWANCE`], of which only this much may be used.
    allowance: Duration,
    /// The size of the largest database in the last observation.
    database_bytes: u64,
}

/// Comparing reads the entire databases, so consecutive steps share one result.
struct CachedComparison {
    result: Comparison,
    expires: Instant,
}

/// Why a step could not be executed.
#[derive(Debug, Error)]
enum StepError {
    #[error("{0} has no address")]
    NoAddress(MemberName),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Kubernetes(#[from] ApiError),
    /// The clients for a comparison could not be set up.
    #[error(transparent)]
    HashRouting(TaskFailure),
}

impl Operation for ReplacementAttempt<'_> {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let step = Box::pin(self.advance()).await?;

        Ok(match step {
            Step::Finished(result) => Outcome::Finished(self.output(result)),
            Step::Defer(result) => Outcome::Blocked(EXECUTION_GRACE, Ok(self.output(result))),
            Step::Compare(_) => Outcome::Read,
            Step::Pin(_)
            | Step::MoveLeader { .. }
            | Step::Remove { .. }
            | Step::Delete { .. }
            | Step::ForceDeletePod
            | Step::Disarm { .. }
            | Step::Wait(_) => Outcome::Waiting,
        })
    }

    fn on_failure(&mut self, failure: &TaskFailure) -> Duration {
        // The remedy of a failed step applies only after the last retry.
        self.report(
            if let TaskFailure::ReplacementStep { step, why } = failure {
                format!("Retrying: {step}: {why}")
            } else {
                format!("Retrying: {failure}")
            },
        );
        self.comparison = None;
        grace(failure)
    }
}

impl ReplacementAttempt<'_> {
    /// The members are hashed before and after the replacement, and the new member receives the database.
    fn check_deadline(&mut self, etcd: &ClusterState) -> Result<(), TaskFailure> {
        self.database_bytes = etcd.database_bytes().unwrap_or_default();
        let bytes = self
            .database_bytes
            .saturating_mul(etcd.members.len() as u64);
        self.allowance = self.allowance.max(2 * read_allowance(bytes));

        // The task's deadline allows for the largest database. Only the allowance for this database applies.
        if Instant::now() + MAX_ALLOWANCE > self.task.deadline + self.allowance {
            return Err(self.failure(ReplacementBlocker::TimedOut(self.awaited.clone())));
        }
        Ok(())
    }

    /// Observes once, and returns the last step that it has executed.
    async fn advance(&mut self) -> Result<Step, TaskFailure> {
        // Only IDs that the API server has stored count as pinned, because the next operator process must see the same.
        let task = self.cluster.running_task(&self.task.attempt.owner).await?;
        let pinned = task.result().replacement;

        let survey = Box::pin(
            self.cluster
                .survey_for_replacement(self.member, task.created),
        )
        .await?;
        let mut survey = survey.map_err(|blocker| self.failure(blocker))?;
        self.check_deadline(&survey.etcd)?;
        self.comparison
            .take_if(|cached| Instant::now() > cached.expires);

        loop {
            let decision = decide(&ReplacementInputs {
                observed: &survey.observed,
                pinned: pinned.as_deref(),
                comparison: self.comparison.as_ref().map(|cached| &cached.result),
                pvc_removal: self.pvc_removal,
            });
            let step = decision.map_err(|blocker| self.failure(blocker))?;
            if !matches!(step, Step::Wait(_) | Step::Defer(_)) {
                tracing::info!(
                    etcd = self.task.attempt.sidecar.etcd,
                    member = self.member,
                    "{step}"
                );
            }

            let executed = Box::pin(self.execute(&step, &survey)).await;
            executed.map_err(|error| TaskFailure::ReplacementStep {
                step: step.to_string(),
                why: error.to_string(),
            })?;
            self.report(step.to_string());

            // After a removal, the old pod's sidecar tries to rejoin. Another observation would give it the time to do so
            // in every round, so the deletion is decided from the same observation.
            let Step::Remove { id, .. } = step else {
                return Ok(step);
            };
            survey.observed.note_removed(id);
        }
    }

    async fn execute(&mut self, step: &Step, survey: &ReplacementSurvey) -> Result<(), StepError> {
        match step {
            Step::Compare(members) => {
                self.comparison = Some(self.compare_data(step, members, survey).await?);
            }
            // The status may get the first value at any moment, so a later value must not replace it.
            Step::Pin(pinned) => {
                self.result
                    .replacement
                    .get_or_insert_with(|| Box::new(pinned.clone()));
            }
            Step::MoveLeader { from, to } => send(survey, from, Call::MoveLeader(*to)).await?,
            Step::Remove { id, through } => send(survey, through, Call::RemoveMember(*id)).await?,
            Step::Delete { pod, pvc } => {
                if *pod {
                    let gracefully = DeleteParams::default();
                    self.cluster.delete_replaced_pod(survey, gracefully).await?;
                }
                if *pvc {
                    self.cluster.delete_replaced_pvc(survey).await?;
                }
            }
            Step::ForceDeletePod => {
                let immediately = DeleteParams::default().grace_period(0);
                self.cluster
                    .delete_replaced_pod(survey, immediately)
                    .await?;
            }
            Step::Disarm { id, through } => {
                send(survey, through, Call::DisarmCorrupt(*id)).await?;
                self.result.cleared_alarms = Some(vec![AlarmKind::Corrupt.to_string()]);
                // The next alarm may be a new one.
                self.comparison = None;
            }
            Step::Wait(what) => self.awaited.clone_from(what),
            Step::Defer(result) => {
                self.awaited = result.join_blocked_by.clone().unwrap_or_default();
            }
            Step::Finished(_) => {}
        }
        Ok(())
    }

    async fn compare_data(
        &self,
        step: &Step,
        members: &BTreeMap<MemberName, MemberId>,
        survey: &ReplacementSurvey,
    ) -> Result<CachedComparison, StepError> {
        let mut clients = survey.members.clone();
        clients.retain(|(name, _)| members.contains_key(name));
        self.cluster
            .route_hashes(&mut clients, &survey.etcd)
            .await
            .map_err(StepError::HashRouting)?;

        let started = Instant::now();
        let report_progress = |progress| self.report(format!("{step}: {progress}"));
        let hashes = compare::hashes(&clients, &survey.etcd, None, &report_progress).await;

        let ttl = reuse_period(&hashes, started.elapsed()).max(COMPARISON_TTL);
        Ok(CachedComparison {
            result: Comparison::from_hashes(members, hashes).with_alarms_of(&survey.observed),
            expires: Instant::now() + ttl,
        })
    }

    fn output(&self, replacement: ReplacementResult) -> TaskOutput {
        let result = TaskResult {
            replacement: Some(Box::new(replacement)),
            ..self.result.clone()
        };
        TaskOutput::Done(replacement_summary(&result), Box::new(result))
    }

    fn report(&self, step: String) {
        self.task.report(step, &self.result);
    }

    /// Nothing is changed before the member is pinned, so until then a blocker rejects the task instead of failing it.
    fn failure(&self, blocker: ReplacementBlocker) -> TaskFailure {
        match self.result.replacement {
            None => TaskFailure::ReplacementRefused(blocker),
            Some(_) => TaskFailure::ReplacementFailed(blocker),
        }
    }
}

/// Returns how long the attempt retries after this failure.
fn grace(failure: &TaskFailure) -> Duration {
    if matches!(failure, TaskFailure::ReplacementRefused(blocker) if blocker.may_clear()) {
        ADMISSION_GRACE
    } else if failure.is_transient()
        || matches!(failure, TaskFailure::ReplacementFailed(blocker) if blocker.may_clear())
    {
        EXECUTION_GRACE
    } else {
        Duration::ZERO
    }
}

async fn send(
    survey: &ReplacementSurvey,
    member: &MemberName,
    request: Call,
) -> Result<(), StepError> {
    let Some((_, client)) = survey.members.iter().find(|(name, _)| name == member) else {
        return Err(StepError::NoAddress(member.clone()));
    };
    call(client, request, CALL_TIMEOUT)
        .await
        .map_err(StepError::Etcd)
}
