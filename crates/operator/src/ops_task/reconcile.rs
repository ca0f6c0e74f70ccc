//! Reconciles one task: observe, decide, write the status, act, report.

use std::sync::Arc;
use std::time::Duration;

use druid_common::clock::now;
use druid_operator_core::ops_task::{
    Act, Attempt, Confirmation, Decision, EtcdLookup, State, Task, TaskEvent, TaskFailure,
    TaskInputs, TaskOutput, decide,
};
use jiff::{SignedDuration, Timestamp};
use kube::runtime::reflector::{ObjectRef, Store};

use super::api::Apis;
use super::confirmation::check_admission;
use super::running_tasks::{AbortGuard, ProgressReporter, RunningTasks, key};
use super::watches::{others, parse, successors};
use super::{Object, Settings};
use crate::etcds::Cluster;
use crate::object_key::ObjectKey;
use crate::request::ApiError;
use crate::workqueue::Next;

/// The requeue delay after another activity has taken the execution slot or the grant.
const SLOT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The interval between the cleanup steps of a recovery.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The work of tasks on the members.
pub(super) trait Executor {
    /// Runs one attempt. Dropping the future cancels the attempt.
    fn attempt(
        &self,
        apis: Apis,
        attempt: Attempt,
        reporter: ProgressReporter,
    ) -> impl Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static;

    /// Executes one cleanup step of a recovery. Returns whether the cleanup is complete.
    fn wind_up(
        &self,
        apis: &Apis,
        object: &Object,
        task: &Task,
    ) -> impl Future<Output = Result<bool, TaskFailure>> + Send;
}

/// The state shared by all reconciles.
pub(super) struct Context<E> {
    executor: E,
    apis: Apis,
    settings: Settings,
    tasks: Store<Object>,
    running_tasks: Arc<RunningTasks>,
    _abort_guard: AbortGuard,
}

impl<E> Context<E> {
    pub(super) fn new(
        executor: E,
        apis: Apis,
        settings: Settings,
        tasks: Store<Object>,
        running_tasks: Arc<RunningTasks>,
    ) -> Self {
        Self {
            executor,
            apis,
            settings,
            tasks,
            _abort_guard: AbortGuard(Arc::clone(&running_tasks)),
            running_tasks,
        }
    }

    fn decide(&self, task: &Task, etcd: Option<&EtcdLookup>, now: Timestamp) -> Decision {
        let others: Vec<_> = others(task, &self.tasks)
            .iter()
            .filter_map(|it| it.claim(self.running_tasks.holds(&it.uid)))
            .collect();
        let inputs = TaskInputs {
            task,
            etcd,
            others: &others,
            work: &self.running_tasks.of(&task.uid),
            progress: &self.running_tasks.progress(&task.uid),
            wound_up: !task.recovers && Confirmation::of(task).is_none()
                || self.running_tasks.is_wound_up(task),
        };
        decide(&inputs, &self.settings.backoff, now)
    }
}

/// Reconciles the cached version of a task.
pub(super) async fn reconcile(context: &Context<impl Executor>, key: &ObjectKey) -> Next {
    let Some(object) = context
        .tasks
        .get(&ObjectRef::new(&key.name).within(&key.namespace))
    else {
        return Next::Gone;
    };
    match try_reconcile(&object, context).await {
        // An immediate retry would use the same stale object. The watch delivers the new version.
        Err(error) if error.is_conflict() => Next::Failed,
        result => Next::of(result, key, "task reconcile failed"),
    }
}

async fn try_reconcile(
    object: &Object,
    context: &Context<impl Executor>,
) -> Result<Next, ApiError> {
    let task = parse(object);
    if task.awaits_admission()
        && let Some(rejection) = Box::pin(check_admission(&context.apis, &task)).await?
    {
        return Box::pin(execute(object, &task, rejection, context)).await;
    }

    let mut decision = context.decide(&task, None, now());
    if decision.act == Some(Act::FetchEtcd) {
        let name = task.etcd.as_deref().unwrap_or_default();
        let etcd = context.apis.etcd(&task.namespace, name).await?;
        decision = context.decide(&task, Some(&etcd), now());
    }
    Box::pin(execute(object, &task, decision, context)).await
}

async fn execute(
    object: &Object,
    task: &Task,
    decision: Decision,
    context: &Context<impl Executor>,
) -> Result<Next, ApiError> {
    if let Some(Act::Start(attempt)) = &decision.act
        && !acquire(task, attempt, context).await?
    {
        return Ok(Next::RequeueAfter(SLOT_RETRY_DELAY));
    }
    if let Some(status) = &decision.status {
        context.apis.write_status(object, status).await?;
    }
    match decision.act {
        None => {}
        Some(Act::FetchEtcd) => return Ok(Next::RequeueAfter(SLOT_RETRY_DELAY)),
        Some(Act::AddFinalizer) => context.apis.add_finalizer(object).await?,
        Some(Act::RemoveFinalizer) => context.apis.remove_finalizer(object).await?,
        Some(Act::WindUp) => return Ok(Box::pin(wind_up(object, task, context)).await),
        Some(Act::Delete) => context.apis.delete(object).await?,
        Some(Act::Start(attempt)) => {
            let number = attempt.number;
            let work = |reporter| {
                context
                    .executor
                    .attempt(context.apis.clone(), *attempt, reporter)
            };
            context.running_tasks.start(task, number, work);
        }
        Some(Act::MarkRecorded) => {
            context.running_tasks.mark_recorded(&task.uid, now());
            if decision.requeue_at.is_none() {
                // The status was already written, so no watch event will trigger the next reconcile.
                context.running_tasks.wake([key(task)]);
            }
        }
        Some(Act::Release) => {
            context.running_tasks.forget(&task.uid);
            // The task's last watch event may have been handled already, so requeue it explicitly.
            context.running_tasks.wake([key(task)]);
            context.running_tasks.wake(successors(task, &context.tasks));
        }
    }
    if let Some(event) = &decision.event {
        publish_event(object, task, event, context).await;
    }
    Ok(match decision.requeue_at {
        Some(at) => Next::RequeueAfter(time_until(at)),
        None => Next::AwaitChange,
    })
}

/// Takes the execution slot, which excludes other tasks, and stores the grant, which excludes the Etcd controller.
async fn acquire(
    task: &Task,
    attempt: &Attempt,
    context: &Context<impl Executor>,
) -> Result<bool, ApiError> {
    let has_slot = context.running_tasks.hold(task);
    if !has_slot || !attempt.grant.claim().activity.is_disruptive() {
        return Ok(has_slot);
    }
    Cluster::new(context.apis.client.clone(), &attempt.sidecar)
        .store_grant(&attempt.grant)
        .await
}

async fn wind_up(object: &Object, task: &Task, context: &Context<impl Executor>) -> Next {
    match Box::pin(context.executor.wind_up(&context.apis, object, task)).await {
        Ok(true) => {
            context.running_tasks.wound_up(task);
            context.running_tasks.wake([key(task)]);
            Next::AwaitChange
        }
        Ok(false) => Next::RequeueAfter(CLEANUP_INTERVAL),
        Err(problem) => {
            let name = &task.name;
            tracing::warn!(name, trouble = %problem, "cleanup of recovery instructions failed; retrying");
            Next::RequeueAfter(CLEANUP_RETRY_DELAY)
        }
    }
}

async fn publish_event(
    object: &Object,
    task: &Task,
    event: &TaskEvent,
    context: &Context<impl Executor>,
) {
    let state = event.state.map_or("Cancelled", State::word);
    tracing::info!(
        namespace = task.namespace,
        name = task.name,
        etcd = task.etcd,
        state,
        "{}",
        event.note
    );
    if let Some(state) = event.state.filter(|it| it.is_end()) {
        context
            .settings
            .metrics
            .with(|it| it.ended(task, state, now()));
    }
    context.apis.publish_event(object, event).await;
}

fn time_until(at: Timestamp) -> Duration {
    // Round up, so that the next reconcile finds the time reached.
    let wait = at.duration_since(now()).max(SignedDuration::ZERO);
    wait.unsigned_abs() + Duration::from_millis(1)
}
