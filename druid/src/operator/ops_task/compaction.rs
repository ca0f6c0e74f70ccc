//! The compaction of snapshots: a Job that belongs to the task, followed to its end.

use std::time::Duration;

use druid_core::api::TaskResult;
use druid_core::duration::GoDuration;
use druid_core::operator::ops_task::{
    Attempt, JobState, Progress, Snapshot, TaskFailure, TaskOutput, job_of_task, newest,
};
use druid_core::operator::render::Settings;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::api::{Api, PostParams};
use tokio::time::sleep;

use super::api::Apis;
use super::running_tasks::ProgressReporter;
use crate::clock::now;
use crate::operator::etcds::Cluster;
use crate::operator::jobs;
use crate::operator::leading::{self, LISTING, Sidecars};
use crate::operator::request::{ApiError, within};

/// How often the Job is looked at.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One attempt. A Job of the task that is there already is followed: an operator before this one has
/// made it.
pub(super) async fn attempt(
    apis: &Apis,
    sidecars: &Sidecars,
    attempt: &Attempt,
    reporter: &ProgressReporter,
) -> Result<TaskOutput, TaskFailure> {
    let cluster = Cluster::new(apis.client.clone(), &attempt.sidecar);
    let settings = Settings {
        compaction_deadline: GoDuration(attempt.limit.unsigned_abs()),
        metrics_scrape_wait: apis.metrics_wait,
        ..Settings::default()
    };
    let job = cluster.compaction_job(&settings, apis.host_paths.clone());
    let job = job.await?;
    let job = job_of_task(job, &attempt.owner);
    let name = job.metadata.name.clone().unwrap_or_default();
    let api: Api<Job> = Api::namespaced(apis.client.clone(), &attempt.sidecar.namespace);
    let unknown = |error: ApiError| TaskFailure::JobUnknown {
        job: name.clone(),
        why: error.to_string(),
    };
    loop {
        let found = within("get the Job", api.get_opt(&name)).await;
        let seen = found
            .map_err(unknown)?
            .map(|it| JobState::of(&it, &attempt.owner, now()));
        let mut step = format!("Job {name} compacts the snapshots");
        match seen {
            None => {
                let params = PostParams::default();
                let created = within("create the Job", api.create(&params, &job)).await;
                match created {
                    Ok(_) => {}
                    // Somebody was quicker: it is reconciled next.
                    Err(error) if error.status() == Some(409) => {}
                    Err(error) => return Err(unknown(error)),
                }
            }
            Some(JobState::Foreign) => return Err(TaskFailure::JobTaken(name)),
            Some(JobState::Failed(why)) => {
                return Err(TaskFailure::JobFailed {
                    job: name,
                    namespace: attempt.sidecar.namespace.clone(),
                    why,
                });
            }
            Some(JobState::Complete { began }) => {
                let compacted = compacted_snapshot(apis, sidecars, attempt, began).await;
                return compacted.map(TaskOutput::Compacted);
            }
            Some(JobState::Over { uid }) => {
                jobs::delete(&api, &name, &uid).await.map_err(unknown)?;
                step = format!("Job {name}, which is over, makes room");
            }
            Some(JobState::Before) => {
                step = format!("waits for Job {name}, which compacts the snapshots already");
            }
            Some(JobState::Leaves) => {
                step = format!("waits for Job {name}, which is being deleted");
            }
            Some(JobState::Runs) => {}
        }
        reporter.progress(Progress {
            step,
            result: TaskResult::default(),
        });
        sleep(POLL_INTERVAL).await;
    }
}

/// What the Job has made, as the first sidecar knows it that can look. None has to lead: a Job needs no
/// etcd.
async fn compacted_snapshot(
    apis: &Apis,
    sidecars: &Sidecars,
    attempt: &Attempt,
    began: Timestamp,
) -> Result<Snapshot, TaskFailure> {
    let all = leading::all(&apis.client, sidecars, &attempt.sidecar).await?;
    let mut result = Err(TaskFailure::BackupsUnknown(
        "no sidecar has an address".to_owned(),
    ));
    for sidecar in all.into_values().flatten() {
        let answer = sidecar.latest(LISTING).await;
        result = answer.and_then(|it| newest(began, it.status.as_u16(), &it.body));
        match &result {
            Err(problem) if problem.may_pass() => {}
            Ok(_) | Err(_) => break,
        }
    }
    result
}
