//! Executes a member replacement in a loop: observe, get the next step from
//! `druid_operator_core::ops_task::replacement`, and execute it.

use std::time::Duration;

use druid_api::TaskResult;
use druid_etcd::compare;
use druid_etcd::transport::call;
use druid_etcd_format::call::Call;
use druid_operator_core::ops_task::replacement::{
    Comparison, ReplacementBlocker, ReplacementInputs, Step, decide, replacement_summary,
};
use druid_operator_core::ops_task::{ClaimRemoval, TaskFailure, TaskOutput};
use druid_upgrade::etcd::cluster::{AlarmKind, ClusterState};
use druid_upgrade::etcd::hashkv::reuse_period;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::size::{MAX_ALLOWANCE, read_allowance};
use kube::api::DeleteParams;
use tokio::time::Instant;

use super::runner::{Operation, Outcome, TaskContext, run};
use crate::etcds::{Cluster, ReplacementSurvey};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time for which a comparison of the data stays valid.
const COMPARISON_TTL: Duration = Duration::from_mins(1);
/// How long a blocker may last before the task is rejected. It outlasts an election.
const ADMISSION_GRACE: Duration = Duration::from_secs(15);
/// How long a blocker or an error may last afterwards. It outlasts a pod restart, but a recovery may be queued.
const EXECUTION_GRACE: Duration = Duration::from_mins(1);

/// Runs one attempt, resuming from the task's status.
pub(super) async fn attempt(task: &TaskContext, member: &str) -> Result<TaskOutput, TaskFailure> {
    let mut work = Work {
        task,
        member,
        cluster: task.cluster(),
        claim_removal: task
            .apis
            .claim_removal(&task.attempt.sidecar.namespace)
            .await,
        result: task.attempt.result.clone(),
        comparison: None,
        awaited: "the members to respond".to_owned(),
        allowance: Duration::ZERO,
    };
    run(&mut work).await
}

struct Work<'a> {
    task: &'a TaskContext,
    member: &'a str,
    cluster: Cluster,
    claim_removal: ClaimRemoval,
    /// The result as it is reported. Decisions use the stored result instead.
    result: TaskResult,
    /// The last comparison, and when it expires.
    comparison: Option<(Instant, Comparison)>,
    awaited: String,
    /// The task's deadline includes [`MAX_ALLOWANCE`], of which only this much may be used.
    allowance: Duration,
}

impl Operation for Work<'_> {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let step = Box::pin(self.advance()).await?;
        let output = |it| {
            let mut result = Box::new(self.result.clone());
            result.replacement = Some(Box::new(it));
            TaskOutput::Done(replacement_summary(&result), result)
        };
        Ok(match step {
            Step::Finished(result) => Outcome::Finished(output(result)),
            Step::Defer(result) => Outcome::Blocked(EXECUTION_GRACE, Ok(output(result))),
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

impl Work<'_> {
    /// The members are hashed before and after the replacement, and the new member receives the database.
    fn check_deadline(&mut self, etcd: &ClusterState) -> Result<(), TaskFailure> {
        let bytes = etcd
            .database_bytes()
            .unwrap_or_default()
            .saturating_mul(etcd.members.len() as u64);
        self.allowance = self.allowance.max(2 * read_allowance(bytes));
        if Instant::now() + MAX_ALLOWANCE > self.task.deadline + self.allowance {
            return Err(self.failure(ReplacementBlocker::TimedOut(self.awaited.clone())));
        }
        Ok(())
    }

    /// Observes once, and returns the last step that it has executed.
    async fn advance(&mut self) -> Result<Step, TaskFailure> {
        let task = self.cluster.running_task(&self.task.attempt.owner).await?;
        let pinned = task.result().replacement;
        let survey = Box::pin(
            self.cluster
                .survey_for_replacement(self.member, task.created),
        )
        .await?;
        let mut survey = survey.map_err(|it| self.failure(it))?;
        self.check_deadline(&survey.etcd)?;
        self.comparison
            .take_if(|(until, _)| Instant::now() > *until);
        loop {
            let step = decide(&ReplacementInputs {
                seen: &survey.seen,
                pinned: pinned.as_deref(),
                comparison: self.comparison.as_ref().map(|it| &it.1),
                claim_removal: self.claim_removal,
            });
            let step = step.map_err(|it| self.failure(it))?;
            if !matches!(step, Step::Wait(_) | Step::Defer(_)) {
                tracing::info!(
                    etcd = self.task.attempt.sidecar.etcd,
                    member = self.member,
                    "{step}"
                );
            }
            let executed = Box::pin(self.execute(&step, &survey)).await;
            executed.map_err(|why| TaskFailure::ReplacementStep {
                step: step.to_string(),
                why,
            })?;
            self.report(step.to_string());
            let Step::Remove { id, .. } = step else {
                return Ok(step);
            };
            survey.seen.note_removed(id);
        }
    }

    async fn execute(&mut self, step: &Step, survey: &ReplacementSurvey) -> Result<(), String> {
        match step {
            Step::Compare(compared) => {
                let mut members = survey.members.clone();
                members.retain(|(name, _)| compared.contains_key(name));
                let routed = self.cluster.route_hashes(&mut members, &survey.etcd);
                routed.await.map_err(|it| it.to_string())?;
                let (started, progress) =
                    (Instant::now(), |it| self.report(format!("{step}: {it}")));
                let hashes = compare::hashes(&members, &survey.etcd, None, &progress).await;
                let ttl = reuse_period(&hashes, started.elapsed()).max(COMPARISON_TTL);
                self.comparison = Some((Instant::now() + ttl, Comparison::of(compared, hashes)));
            }
            // The status may get the first value at any moment, so a later value must not replace it.
            Step::Pin(pinned) => {
                self.result
                    .replacement
                    .get_or_insert_with(|| Box::new(pinned.clone()));
            }
            Step::MoveLeader { from, to } => send(survey, from, Call::MoveLeader(*to)).await?,
            Step::Remove { id, through } => send(survey, through, Call::RemoveMember(*id)).await?,
            Step::Delete { pod, claim } => {
                if *pod {
                    let deleted = self
                        .cluster
                        .delete_replaced_pod(survey, DeleteParams::default());
                    deleted.await.map_err(|it| it.to_string())?;
                }
                if *claim {
                    let deleted = self.cluster.delete_replaced_claim(survey);
                    deleted.await.map_err(|it| it.to_string())?;
                }
            }
            Step::ForceDeletePod => {
                let immediately = DeleteParams::default().grace_period(0);
                let deleted = self.cluster.delete_replaced_pod(survey, immediately);
                deleted.await.map_err(|it| it.to_string())?;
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

    fn report(&self, step: String) {
        self.task.report(step, &self.result);
    }

    fn failure(&self, blocker: ReplacementBlocker) -> TaskFailure {
        match self.result.replacement {
            None => TaskFailure::ReplacementRefused(blocker),
            Some(_) => TaskFailure::ReplacementFailed(blocker),
        }
    }
}

/// Returns how long the attempt retries after this failure.
fn grace(failure: &TaskFailure) -> Duration {
    if matches!(failure, TaskFailure::ReplacementRefused(it) if it.may_clear()) {
        ADMISSION_GRACE
    } else if failure.is_transient()
        || matches!(failure, TaskFailure::ReplacementFailed(it) if it.may_clear())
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
) -> Result<(), String> {
    let found = survey.members.iter().find(|(name, _)| name == member);
    let (_, client) = found.ok_or_else(|| format!("{member} has no address"))?;
    call(client, request, CALL_TIMEOUT)
        .await
        .map_err(|it| it.to_string())
}
