//! Reconciles the snapshot compaction of one Etcd: observe, decide, act, report.

use std::time::Duration;

use druid_api::Etcd;
use druid_common::clock::now;
use druid_operator_core::arbiter::{Activity, Arbiter, Claim};
use druid_operator_core::compaction::{
    Act, BackedUpEtcd, Backlog, CompactionInputs, Conclusion, Decision, JobState, Notice, Revision,
    Subject, Work, decide, put,
};
use druid_operator_core::ops_task::{TaskFailure, claims};
use druid_operator_core::render::{Identity, Settings as Render};
use druid_util::duration::GoDuration;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, PostParams};

use super::Context;
use super::snapshot_requests::full_snapshot;
use crate::etcds::{Cluster, warning};
use crate::jobs;
use crate::object_key::ObjectKey;
use crate::request::{ApiError, with_timeout};
use crate::workqueue::Next;

/// The `action` of the controller's Events.
const ACTION: &str = "Compaction";
/// The requeue delay after a concurrent creation of the Job.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// The inputs of the decision, apart from the Etcd.
struct CompactionState {
    backlog: Backlog,
    job: JobState,
    blocker: Option<Claim>,
    work: Work,
}

impl CompactionState {
    fn has_running_job(&self) -> bool {
        matches!(self.job, JobState::Running { .. } | JobState::OfTask)
    }
}

pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    Next::of(
        Box::pin(try_reconcile(context, key)).await,
        key,
        "snapshot compaction reconcile failed",
    )
}

async fn try_reconcile(context: &Context, key: &ObjectKey) -> Result<Next, ApiError> {
    let found = context.apis.etcd(key).await?;
    // The Etcd controller reports unreadable Etcds.
    let Some(etcd) = found.and_then(|it| it.0.ok()) else {
        context.forget(key);
        return Ok(Next::Gone);
    };
    let of = Identity {
        name: key.name.clone(),
        namespace: key.namespace.clone(),
        uid: etcd.metadata.uid.clone().unwrap_or_default(),
    };
    let subject = Subject::of(&etcd, &context.settings.config);
    let mut inputs = context.cached_state(key, &of);
    if inputs.has_running_job() {
        // The cache lacks the Job's pod.
        inputs.job = context.job(&of).await?;
    }
    let mut decision = context.decide(&subject, &inputs);
    if matches!(decision, Decision::Act(_)) {
        inputs = Box::pin(context.live_state(key, &etcd, &of)).await?;
        decision = context.decide(&subject, &inputs);
    }
    context.update_metrics(key, &subject, &inputs);
    match decision {
        Decision::Wait { why, until } => {
            let (namespace, name) = (&of.namespace, &of.name);
            tracing::debug!(namespace, name, %why, "snapshot compaction skipped");
            if inputs.has_running_job() {
                return Ok(Next::RequeueAfter(jobs::POLL_INTERVAL));
            }
            Ok(until.map_or(Next::AwaitChange, |at| Next::RequeueAfter(time_until(at))))
        }
        Decision::Act(act) => context.act(key, &etcd, &of, &subject, act).await,
    }
}

fn time_until(until: Timestamp) -> Duration {
    let left = until.duration_since(now()).max(SignedDuration::ZERO);
    left.unsigned_abs() + Duration::from_millis(1)
}

impl Context {
    fn forget(&self, key: &ObjectKey) {
        self.snapshot_requests.forget(key);
        let (namespace, name) = (&key.namespace, &key.name);
        self.settings.metrics.with(|it| it.forget(namespace, name));
    }

    fn decide(&self, subject: &Subject, inputs: &CompactionState) -> Decision {
        let seen = CompactionInputs {
            etcd: subject,
            backlog: &inputs.backlog,
            job: &inputs.job,
            blocker: inputs.blocker.as_ref(),
            work: &inputs.work,
        };
        decide(&seen, &self.settings.limits, now())
    }

    fn update_metrics(&self, key: &ObjectKey, subject: &Subject, inputs: &CompactionState) {
        let (namespace, name) = (&key.namespace, &key.name);
        match subject {
            Subject::Backed(_) | Subject::Unusable(_) => {
                let runs = matches!(inputs.job, JobState::Running { .. });
                let events = inputs.backlog.events().ok();
                let metrics = &self.settings.metrics;
                metrics.with(|it| it.set_etcd(namespace, name, runs, events));
            }
            Subject::Deleting | Subject::NoBackups => self.forget(key),
        }
    }

    /// Reads the state from the watch caches.
    fn cached_state(&self, key: &ObjectKey, of: &Identity) -> CompactionState {
        CompactionState {
            backlog: self.watches.backlog(of),
            job: self.watches.job(of),
            blocker: None,
            work: self.snapshot_requests.of(key, &of.uid),
        }
    }

    /// Reads the state from the API server.
    async fn live_state(
        &self,
        key: &ObjectKey,
        etcd: &Etcd,
        of: &Identity,
    ) -> Result<CompactionState, ApiError> {
        let grants = self.apis.grants(etcd).await?;
        let leases: Api<Lease> = Api::namespaced(self.apis.client.clone(), &of.namespace);
        let (full, delta) = (of.full_snapshot_lease(), of.delta_snapshot_lease());
        let (full, delta, job, tasks) = tokio::try_join!(
            with_timeout("get a Lease", leases.get_opt(&full)),
            with_timeout("get a Lease", leases.get_opt(&delta)),
            self.job(of),
            self.apis.tasks(&of.namespace),
        )?;
        let arbiter = Arbiter::new(&grants, claims(&of.name, &tasks), now());
        let revision = |lease: Option<Lease>| lease.as_ref().map_or(Revision::None, Revision::of);
        Ok(CompactionState {
            backlog: Backlog {
                etcd: of.name.clone(),
                full: revision(full),
                delta: revision(delta),
            },
            job,
            blocker: arbiter
                .arbitrate(&Claim::request(Activity::SnapshotCompaction, now()))
                .err()
                .cloned(),
            work: self.snapshot_requests.of(key, &of.uid),
        })
    }

    async fn job(&self, of: &Identity) -> Result<JobState, ApiError> {
        let name = of.compaction_job();
        let found = Box::pin(jobs::observe(&self.apis.client, &of.namespace, &name)).await?;
        Ok(found.map_or(JobState::None, |observed| JobState::of(&observed, &of.uid)))
    }

    fn jobs(&self, of: &Identity) -> Api<Job> {
        Api::namespaced(self.apis.client.clone(), &of.namespace)
    }

    async fn act(
        &self,
        key: &ObjectKey,
        etcd: &Etcd,
        of: &Identity,
        subject: &Subject,
        act: Act,
    ) -> Result<Next, ApiError> {
        match (act, subject) {
            (Act::Conclude(conclusion), _) => self.conclude(key, etcd, of, &conclusion).await,
            (Act::ConcludeJob { conclusion, uid }, _) => {
                self.conclude(key, etcd, of, &conclusion).await?;
                jobs::delete(&self.jobs(of), &of.compaction_job(), &uid).await?;
                Ok(Next::AwaitChange)
            }
            (Act::DeleteJob { uid }, _) => {
                jobs::delete(&self.jobs(of), &of.compaction_job(), &uid).await?;
                Ok(Next::AwaitChange)
            }
            (Act::CreateJob { events }, Subject::Backed(backed)) => {
                Box::pin(self.create_job(key, etcd, backed, events)).await
            }
            (Act::TakeFullSnapshot, Subject::Backed(backed)) => {
                tracing::info!(
                    namespace = of.namespace,
                    name = of.name,
                    "requesting a full snapshot"
                );
                let (client, sidecars) = (self.apis.client.clone(), self.settings.sidecars.clone());
                let request = full_snapshot(client, sidecars, backed.as_ref().clone());
                self.snapshot_requests.begin(key, &of.uid, request);
                Ok(Next::AwaitChange)
            }
            // The decision returns these actions only for an Etcd with backups.
            (Act::CreateJob { .. } | Act::TakeFullSnapshot, _) => Ok(Next::AwaitChange),
        }
    }

    /// Reports a result. The status is written first, so that a failed write leaves the result to be reported again.
    async fn conclude(
        &self,
        key: &ObjectKey,
        etcd: &Etcd,
        of: &Identity,
        conclusion: &Conclusion,
    ) -> Result<Next, ApiError> {
        let mut status = etcd.status.clone().unwrap_or_default();
        put(&mut status, conclusion, of, now());
        self.apis.write_status(etcd, &status).await?;
        self.snapshot_requests.forget(key);
        let metrics = &self.settings.metrics;
        metrics.with(|it| it.concluded(&of.namespace, &of.name, conclusion));
        self.publish_event(etcd, of, &conclusion.notice(of)).await;
        Ok(Next::RequeueAfter(Duration::ZERO))
    }

    async fn publish_event(&self, etcd: &Etcd, of: &Identity, notice: &Notice) {
        let (namespace, name) = (&of.namespace, &of.name);
        tracing::info!(namespace, name, reason = notice.reason, "{}", notice.note);
        let kind = warning(notice.warning);
        let publishing = self
            .apis
            .report(etcd, ACTION, kind, notice.reason, &notice.note);
        publishing.await;
    }

    async fn create_job(
        &self,
        key: &ObjectKey,
        etcd: &Etcd,
        backed: &BackedUpEtcd,
        events: u64,
    ) -> Result<Next, ApiError> {
        let of = &backed.identity;
        let config = &self.settings.config;
        let render = Render {
            compaction_deadline: GoDuration(config.deadline.unsigned_abs()),
            metrics_scrape_wait: GoDuration(config.metrics_wait.unsigned_abs()),
            ..Render::default()
        };
        let cluster = Cluster::new(self.apis.client.clone(), &backed.sidecar);
        let job = match Box::pin(cluster.compaction_job(&render, self.settings.host_paths.clone()))
            .await
        {
            Ok(job) => job,
            Err(why) if why.is_transient() => {
                let (namespace, name) = (&of.namespace, &of.name);
                tracing::warn!(namespace, name, %why, "cannot create the compaction Job; retrying");
                return Ok(Next::Failed);
            }
            Err(why) => return self.job_not_created(key, etcd, of, why).await,
        };
        let params = PostParams::default();
        let jobs = self.jobs(of);
        match with_timeout("create the Job", jobs.create(&params, &job)).await {
            Ok(_) => {
                self.publish_event(etcd, of, &Notice::job_created(of, events))
                    .await;
                Ok(Next::AwaitChange)
            }
            Err(error) if error.is_conflict() => Ok(Next::RequeueAfter(RECHECK_AFTER)),
            Err(error) if error.status().is_some_and(|it| it < 500 && it != 429) => {
                let why = TaskFailure::JobNotCreated(error.to_string());
                self.job_not_created(key, etcd, of, why).await
            }
            Err(error) => Err(error),
        }
    }

    async fn job_not_created(
        &self,
        key: &ObjectKey,
        etcd: &Etcd,
        of: &Identity,
        why: TaskFailure,
    ) -> Result<Next, ApiError> {
        let conclusion = Conclusion::JobNotCreated(why);
        self.conclude(key, etcd, of, &conclusion).await
    }
}
