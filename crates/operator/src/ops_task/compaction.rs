//! On-demand snapshot compaction: creates a Job that the task owns, and polls it until it finishes.

use std::time::Duration;

use druid_api::TaskResult;
use druid_common::clock::now;
use druid_operator_core::ops_task::{
    JobState, Snapshot, TaskFailure, TaskOutput, job_of_task, newest,
};
use druid_operator_core::render::Settings;
use druid_upgrade::problem::Diagnostic as _;
use druid_util::duration::GoDuration;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::api::{Api, PostParams};

use super::runner::{Operation, Outcome, TaskContext, run};
use crate::jobs;
use crate::request::{ApiError, with_timeout};

/// Runs one attempt. If the task's Job already exists, for example after an operator restart, it is reused.
pub(super) async fn attempt(task: &TaskContext) -> Result<TaskOutput, TaskFailure> {
    let cluster = task.cluster();
    let settings = Settings {
        compaction_deadline: GoDuration(task.attempt.limit.unsigned_abs()),
        metrics_scrape_wait: task.apis.metrics_wait,
        ..Settings::default()
    };
    let job = cluster.compaction_job(&settings, task.apis.host_paths.clone());
    let job = &job_of_task(Box::pin(job).await?, &task.attempt.owner);
    run(&mut Work { task, job }).await
}

struct Work<'a> {
    task: &'a TaskContext,
    job: &'a Job,
}

impl Operation for Work<'_> {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let Self { task, job } = *self;
        let name = job.metadata.name.clone().unwrap_or_default();
        let api: Api<Job> =
            Api::namespaced(task.apis.client.clone(), &task.attempt.sidecar.namespace);
        let unknown = |error: ApiError| TaskFailure::JobUnknown {
            job: name.clone(),
            why: error.to_string(),
        };
        let observing = jobs::observe(&task.apis.client, &task.attempt.sidecar.namespace, &name);
        let found = Box::pin(observing).await.map_err(unknown)?;
        let state = found
            .as_ref()
            .map(|observed| JobState::of(observed, &task.attempt.owner, now()));
        let mut step = format!("Job {name} is compacting the snapshots");
        match state {
            None => {
                let params = PostParams::default();
                let created = with_timeout("create the Job", api.create(&params, job)).await;
                match created {
                    Ok(_) => {}
                    // The Job was created concurrently. The next iteration checks its owner.
                    Err(error) if error.is_conflict() => {}
                    Err(error) => return Err(unknown(error)),
                }
            }
            Some(JobState::Foreign) => return Err(TaskFailure::JobTaken(name)),
            Some(JobState::Failed(why)) => {
                return Err(TaskFailure::JobFailed {
                    job: name,
                    namespace: task.attempt.sidecar.namespace.clone(),
                    why,
                });
            }
            Some(JobState::Complete { began }) => {
                let compacted = compacted_snapshot(task, began).await?;
                // An injected container would hold the pod's resources until the task is deleted.
                if let Some(observed) = found.filter(|observed| observed.is_active()) {
                    let uid = observed.job.metadata.uid.as_deref().unwrap_or_default();
                    jobs::delete(&api, &name, uid).await.map_err(unknown)?;
                }
                return Ok(Outcome::Finished(TaskOutput::Compacted(compacted)));
            }
            Some(JobState::Obsolete { uid }) => {
                jobs::delete(&api, &name, &uid).await.map_err(unknown)?;
                step = format!("Deleting the finished Job {name}");
            }
            Some(JobState::Predecessor) => {
                step = format!("Waiting for Job {name}, which is already compacting the snapshots");
            }
            Some(JobState::Deleting) => {
                step = format!("Waiting for Job {name}, which is being deleted");
            }
            Some(JobState::Blocked(blocker)) => {
                task.report(
                    format!("Job {name}: {}", blocker.with_remedy()),
                    &TaskResult::default(),
                );
                return Ok(Outcome::Postponed(jobs::POLL_INTERVAL));
            }
            Some(JobState::WithoutPod) => step = format!("Job {name} has no pod; check its Events"),
            Some(JobState::Running) => {}
        }
        task.report(step, &TaskResult::default());
        Ok(Outcome::Waiting)
    }
}

/// Returns the Job's snapshot from the first sidecar that can list the backup store. No leader is required, because the
/// Job does not use etcd.
async fn compacted_snapshot(task: &TaskContext, began: Timestamp) -> Result<Snapshot, TaskFailure> {
    let all = task.sidecars_of(&task.attempt.sidecar).await?;
    let mut result = Err(TaskFailure::BackupsUnknown(
        "no sidecar has an address".to_owned(),
    ));
    for sidecar in all.into_values().flatten() {
        let answer = sidecar.latest().await;
        result = answer.and_then(|it| newest(began, it.status.as_u16(), &it.body));
        match &result {
            Err(problem) if problem.is_transient() => {}
            Ok(_) | Err(_) => break,
        }
    }
    result
}
