//! Observe, decide, write, act, tell: one reconcile of one task.

use std::sync::Arc;
use std::time::Duration;

use druid_core::operator::ops_task::{
    Act, Decision, EtcdLookup, Kind, State, Task, TaskEvent, TaskInputs, decide,
};
use jiff::{SignedDuration, Timestamp};
use kube::runtime::reflector::{ObjectRef, Store};

use super::api::Apis;
use super::attempt::attempt;
use super::running_tasks::{AbortGuard, RunningTasks, key};
use super::watches::{heirs, others, parse};
use super::{Object, Settings, wind_up};
use crate::clock::now;
use crate::operator::object_key::ObjectKey;
use crate::operator::request::ApiError;
use crate::operator::workqueue::Next;

/// When to reconcile again if another task has just got the turn.
const TAKEN: Duration = Duration::from_secs(1);
/// Between two steps of winding a recovery up.
const STEP: Duration = Duration::from_secs(1);
/// The same after one that failed.
const AGAIN: Duration = Duration::from_secs(5);

/// What every reconcile has in common.
pub(super) struct Context {
    apis: Apis,
    settings: Settings,
    tasks: Store<Object>,
    running_tasks: Arc<RunningTasks>,
    _ending: AbortGuard,
}

impl Context {
    pub(super) fn new(
        apis: Apis,
        settings: Settings,
        tasks: Store<Object>,
        running_tasks: Arc<RunningTasks>,
    ) -> Self {
        Self {
            apis,
            settings,
            tasks,
            _ending: AbortGuard(Arc::clone(&running_tasks)),
            running_tasks,
        }
    }

    fn decide(&self, task: &Task, etcd: Option<&EtcdLookup>, now: Timestamp) -> Decision {
        let others: Vec<_> = others(task, &self.tasks)
            .iter()
            .map(|it| it.queued(self.running_tasks.holds(&it.uid)))
            .collect();
        let seen = TaskInputs {
            task,
            etcd,
            others: &others,
            work: &self.running_tasks.of(&task.uid),
            progress: &self.running_tasks.progress(&task.uid),
            wound_up: !task.recovers || self.running_tasks.is_wound_up(task),
        };
        decide(&seen, &self.settings.limits, now)
    }
}

/// Reconciles a task once, as the watch has last reported it.
pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    let Some(object) = context
        .tasks
        .get(&ObjectRef::new(&key.name).within(&key.namespace))
    else {
        return Next::Gone;
    };
    match try_reconcile(&object, context).await {
        // Another try at once would be made with the same old copy. The watch tells of the new one.
        Err(error) if error.status() == Some(409) => Next::Failed,
        result => Next::of(result, key, "the API server failed"),
    }
}

async fn try_reconcile(object: &Object, context: &Context) -> Result<Next, ApiError> {
    let task = parse(object);
    let mut decision = context.decide(&task, None, now());
    if decision.act == Some(Act::AskEtcd) {
        let name = task.etcd.as_deref().unwrap_or_default();
        let etcd = context.apis.etcd(&task.namespace, name).await?;
        decision = context.decide(&task, Some(&etcd), now());
    }
    Box::pin(carry_out(object, &task, decision, context)).await
}

async fn carry_out(
    object: &Object,
    task: &Task,
    decision: Decision,
    context: &Context,
) -> Result<Next, ApiError> {
    if matches!(decision.act, Some(Act::Start(_))) && !context.running_tasks.hold(task) {
        return Ok(Next::RequeueAfter(TAKEN));
    }
    if let Some(status) = &decision.status {
        context.apis.write_status(object, status).await?;
    }
    match decision.act {
        None => {}
        Some(Act::AskEtcd) => return Ok(Next::RequeueAfter(TAKEN)),
        Some(Act::AddFinalizer) => context.apis.add_finalizer(object).await?,
        Some(Act::RemoveFinalizer) => context.apis.remove_finalizer(object).await?,
        Some(Act::WindUp) => return Ok(Box::pin(wind_up(object, task, context)).await),
        Some(Act::Delete) => context.apis.delete(object).await?,
        Some(Act::Start(mut what)) => {
            if let Kind::Recovery(recovery) = &mut what.operation.kind {
                recovery.claim_removal = context.apis.claim_removal(&task.namespace).await;
            }
            let (apis, sidecars) = (context.apis.clone(), context.settings.sidecars.clone());
            let number = what.number;
            let work = |sender| attempt(apis, sidecars, *what, sender);
            context.running_tasks.start(task, number, work);
        }
        Some(Act::Note) => {
            context.running_tasks.note(&task.uid, now());
            if decision.again.is_none() {
                // It was written before, and nothing changes in the task any more.
                context.running_tasks.wake([key(task)]);
            }
        }
        Some(Act::Forget) => {
            context.running_tasks.forget(&task.uid);
            // What it waits for may be here already: nothing changes in the task any more.
            context.running_tasks.wake([key(task)]);
            context.running_tasks.wake(heirs(task, &context.tasks));
        }
    }
    if let Some(event) = &decision.event {
        publish_event(object, task, event, context).await;
    }
    Ok(match decision.again {
        Some(at) => Next::RequeueAfter(until(at)),
        None => Next::AwaitChange,
    })
}

async fn wind_up(object: &Object, task: &Task, context: &Context) -> Next {
    match Box::pin(wind_up::step(&context.apis, object, task)).await {
        Ok(true) => {
            context.running_tasks.wound_up(task);
            context.running_tasks.wake([key(task)]);
            Next::AwaitChange
        }
        Ok(false) => Next::RequeueAfter(STEP),
        Err(problem) => {
            let name = &task.name;
            tracing::warn!(name, trouble = %problem, "what members were told is yet to be taken back");
            Next::RequeueAfter(AGAIN)
        }
    }
}

async fn publish_event(object: &Object, task: &Task, event: &TaskEvent, context: &Context) {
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

fn until(at: Timestamp) -> Duration {
    // Not a moment too early: time is compared again then.
    let wait = at.duration_since(now()).max(SignedDuration::ZERO);
    wait.unsigned_abs() + Duration::from_millis(1)
}
