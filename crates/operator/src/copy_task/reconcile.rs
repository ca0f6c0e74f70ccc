//! Reconciles one copy task: observe, decide, write the status, act, report.

use std::collections::BTreeSet;
use std::time::Duration;

use druid_api::{EtcdCopyBackupsTask, EtcdCopyBackupsTaskStatus, names};
use druid_common::clock::now;
use druid_operator_core::copy_task::{
    Act, CopyTaskInputs, Decision, JobState, Notice, decide, refused,
};
use druid_operator_core::render::{CopySpec, HostPaths, accepts_loss, copy_job, copy_job_name};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::DeserializeGuard;
use kube::runtime::events::Event;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use super::{Context, Object};
use crate::etcds::warning;
use crate::finalizers;
use crate::host_path_owner::reserve_for_job;
use crate::jobs;
use crate::merge_patch::changes;
use crate::object_key::ObjectKey;
use crate::request::{ApiError, ignore_not_found, with_timeout};
use crate::workqueue::Next;

/// The requeue delay after a concurrent creation of the Job.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    Next::of(
        Box::pin(try_reconcile(context, key)).await,
        key,
        "copy task reconcile failed",
    )
}

async fn try_reconcile(context: &Context, key: &ObjectKey) -> Result<Next, ApiError> {
    let found = with_timeout("get the task", context.tasks(key).get_opt(&key.name)).await?;
    let task = match found {
        None => return Ok(Next::Gone),
        Some(DeserializeGuard(Ok(task))) => task,
        // The garbage collector deletes the Job with the task.
        Some(DeserializeGuard(Err(invalid))) if invalid.metadata.deletion_timestamp.is_some() => {
            return context.set_finalizer(key, &invalid.metadata, false).await;
        }
        Some(DeserializeGuard(Err(invalid))) => {
            tracing::warn!(
                name = key.name,
                why = invalid.error,
                "cannot parse the copy task"
            );
            return Ok(Next::AwaitChange);
        }
    };
    let jobs: Api<Job> = Api::namespaced(context.client.clone(), &key.namespace);
    let name = copy_job_name(&key.name);
    let job = Box::pin(jobs::observe(&context.client, &key.namespace, &name)).await?;
    let uid = task.uid().unwrap_or_default();
    let job = job.map_or(JobState::None, |it| {
        JobState::of(&it, &uid, accepts_loss(&task.metadata))
    });
    let wanted = CopySpec::parse(&task);
    let (secrets, paths) = match (&wanted, &job) {
        (Ok(spec), JobState::None) => context.secrets(key, spec).await?,
        // Secrets are needed only to create the Job.
        _ => <_>::default(),
    };
    let inputs = CopyTaskInputs {
        task: &task,
        wanted: &wanted,
        secrets: &secrets,
        job: &job,
    };
    let decision = decide(&inputs, now());
    let task = context.report(key, task.clone(), &decision).await?;
    match decision.act {
        None if matches!(job, JobState::Running { .. }) => {
            Ok(Next::RequeueAfter(jobs::POLL_INTERVAL))
        }
        None => Ok(Next::AwaitChange),
        Some(Act::Retry) => Ok(Next::Failed),
        Some(Act::AddFinalizer) => context.set_finalizer(key, &task.metadata, true).await,
        Some(Act::RemoveFinalizer) => context.set_finalizer(key, &task.metadata, false).await,
        Some(Act::DeleteJob(uid)) => {
            jobs::delete(&jobs, &name, uid).await?;
            Ok(Next::AwaitChange)
        }
        Some(Act::CreateJob(spec)) => Box::pin(context.create_job(key, &task, spec, &paths)).await,
    }
}

impl Context {
    fn tasks(&self, key: &ObjectKey) -> Api<Object> {
        Api::namespaced(self.client.clone(), &key.namespace)
    }

    /// Returns the referenced Secrets that exist, and the host paths that they configure for Local stores.
    async fn secrets(
        &self,
        key: &ObjectKey,
        spec: &CopySpec,
    ) -> Result<(BTreeSet<String>, HostPaths), ApiError> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &key.namespace);
        let (mut present, mut paths) = (BTreeSet::new(), self.host_paths.clone());
        for reference in spec.secrets() {
            let found = with_timeout("get a Secret", api.get_opt(&reference.name)).await?;
            if let Some(secret) = found {
                paths.add(&reference.name, &secret);
                present.insert(reference.name);
            }
        }
        Ok((present, paths))
    }

    /// Writes the decided status, emits its Event, and returns the updated task.
    async fn report(
        &self,
        key: &ObjectKey,
        task: EtcdCopyBackupsTask,
        decision: &Decision<'_>,
    ) -> Result<EtcdCopyBackupsTask, ApiError> {
        let Some(status) = &decision.status else {
            return Ok(task);
        };
        let task = self.write_status(key, &task, status).await?;
        if let Some(notice) = &decision.notice {
            self.publish_event(&task, notice).await;
        }
        Ok(task)
    }

    /// Patches the status, unless the task has changed since it was read.
    async fn write_status(
        &self,
        key: &ObjectKey,
        task: &EtcdCopyBackupsTask,
        status: &EtcdCopyBackupsTaskStatus,
    ) -> Result<EtcdCopyBackupsTask, ApiError> {
        let before = serde_json::to_value(&task.status).unwrap_or_default();
        let after = serde_json::to_value(status).unwrap_or_default();
        let patch = json!({
            "metadata": { "resourceVersion": task.metadata.resource_version },
            "status": changes(&before, &after),
        });
        let api: Api<EtcdCopyBackupsTask> = Api::namespaced(self.client.clone(), &key.namespace);
        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        let written = api.patch_status(&key.name, &params, &patch);
        with_timeout("write the status", written).await
    }

    async fn set_finalizer(
        &self,
        key: &ObjectKey,
        metadata: &ObjectMeta,
        present: bool,
    ) -> Result<Next, ApiError> {
        let patch = if present {
            finalizers::addition(metadata, names::FINALIZER)
        } else if finalizers::has(metadata, names::FINALIZER) {
            finalizers::removal(metadata, names::FINALIZER)
        } else {
            return Ok(Next::AwaitChange);
        };

        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        let tasks = self.tasks(key);
        let written = tasks.patch(&key.name, &params, &patch);
        ignore_not_found(
            with_timeout("write the finalizers", written)
                .await
                .map(drop),
        )?;
        Ok(Next::AwaitChange)
    }

    async fn create_job(
        &self,
        key: &ObjectKey,
        task: &EtcdCopyBackupsTask,
        spec: &CopySpec,
        paths: &HostPaths,
    ) -> Result<Next, ApiError> {
        let job = match copy_job(spec, &self.images, &self.image_pull_secrets, paths) {
            Ok(job) => job,
            Err(problems) => return self.refused(key, task, problems.to_string()).await,
        };
        if let Err(error) = reserve_for_job(&self.client, paths, &job).await {
            return self.refused(key, task, error.to_string()).await;
        }

        let jobs: Api<Job> = Api::namespaced(self.client.clone(), &key.namespace);
        let params = PostParams::default();
        match with_timeout("create the Job", jobs.create(&params, &job)).await {
            Ok(_) => {
                self.publish_event(task, &Notice::job_created(&spec.job()))
                    .await;
                Ok(Next::AwaitChange)
            }
            Err(error) if error.is_conflict() => Ok(Next::RequeueAfter(RECHECK_AFTER)),
            Err(error) if error.status().is_some_and(|it| it < 500 && it != 429) => {
                self.refused(key, task, error.to_string()).await
            }
            Err(error) => Err(error),
        }
    }

    async fn refused(
        &self,
        key: &ObjectKey,
        task: &EtcdCopyBackupsTask,
        why: String,
    ) -> Result<Next, ApiError> {
        let decision = refused(task, why, now());
        self.report(key, task.clone(), &decision).await?;
        Ok(Next::Failed)
    }

    async fn publish_event(&self, task: &EtcdCopyBackupsTask, notice: &Notice) {
        let (namespace, name) = (task.namespace(), task.name_any());
        tracing::info!(namespace, name, reason = notice.reason, "{}", notice.note);
        let event = Event {
            type_: warning(notice.warning),
            reason: notice.reason.to_owned(),
            note: Some(notice.note.clone()),
            action: "Copy".to_owned(),
            secondary: None,
        };
        self.reports.publish(event, &task.object_ref(&())).await;
    }
}
