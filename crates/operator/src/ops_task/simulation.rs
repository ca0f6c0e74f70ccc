//! The task controller in the simulation. Admission, grants, interruptions and status writes are the real code. The
//! simulated cluster executes the attempts.
#![allow(clippy::unwrap_used, reason = "all of it is a test")]

use std::sync::Arc;

use druid_operator_core::ops_task::{Attempt, Task, TaskFailure, TaskOutput};
use druid_util::duration::GoDuration;
use kube::ResourceExt as _;
use kube::runtime::reflector::{self, ObjectRef, Store, store::Writer};
use kube::runtime::watcher::Event;
use serde_json::Value;
use tokio::sync::oneshot;

use super::api::Apis;
use super::reconcile::{Context, Executor, reconcile};
use super::running_tasks::{ProgressReporter, RunningTasks};
use super::{Object, Settings, confirmation, watches};
use crate::object_key::ObjectKey;
use crate::sidecar_client::Sidecars;
use crate::workqueue::{self, Next};

/// Takes the result of an attempt. It is closed when the controller cancels the attempt.
pub(crate) type Completion = oneshot::Sender<Result<TaskOutput, TaskFailure>>;

struct Handover(Box<dyn Fn(Attempt, Completion) + Send + Sync>);

impl Executor for Handover {
    fn attempt(
        &self,
        _: Apis,
        attempt: Attempt,
        _: ProgressReporter,
    ) -> impl Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static {
        let (completion, result) = oneshot::channel();
        self.0(attempt, completion);
        async {
            match result.await {
                Ok(result) => result,
                Err(_) => std::future::pending().await,
            }
        }
    }

    async fn wind_up(&self, apis: &Apis, _: &Object, task: &Task) -> Result<bool, TaskFailure> {
        Box::pin(confirmation::consume_finished(apis, task)).await?;
        Ok(true)
    }
}

pub(crate) struct TaskController {
    context: Arc<Context<Handover>>,
    running_tasks: Arc<RunningTasks>,
    store: Store<Object>,
    writer: Writer<Object>,
    changes: workqueue::Receiver,
}

impl TaskController {
    pub(crate) fn new(
        client: kube::Client,
        start: impl Fn(Attempt, Completion) + Send + Sync + 'static,
    ) -> Self {
        let settings = Settings {
            concurrent_syncs: 1.try_into().unwrap(),
            backoff: druid_operator_core::ops_task::RETRY_BACKOFF,
            namespace: None,
            watched: <_>::default(),
            instance: None,
            metrics_wait: GoDuration::seconds(0),
            host_paths: <_>::default(),
            sidecars: Sidecars::pods(),
            metrics: <_>::default(),
        };
        let ((store, writer), (wake, changes)) = (reflector::store(), workqueue::channel());
        let running_tasks = Arc::new(RunningTasks::new(wake));
        let context = Context::new(
            Handover(Box::new(start)),
            Apis::new(client, &settings),
            settings,
            store.clone(),
            Arc::clone(&running_tasks),
        );
        Self {
            context: Arc::new(context),
            running_tasks,
            store,
            writer,
            changes,
        }
    }

    /// Brings the cache up to date with `tasks`. Returns the names of the tasks to reconcile.
    pub(crate) fn watch(&mut self, tasks: &[(&String, &Value)]) -> Vec<String> {
        let exists = |it: &Object| {
            tasks
                .iter()
                .any(|(_, task)| task["metadata"]["uid"] == it.uid().unwrap())
        };
        let deleted = self.store.state().into_iter().filter(|it| !exists(it));
        let mut events: Vec<_> = deleted
            .map(|it| Event::Delete(Object::clone(&it)))
            .collect();
        for (name, task) in tasks {
            let cached = self.store.get(&ObjectRef::new(name).within("n"));
            if cached.is_none_or(|it| {
                task["metadata"]["resourceVersion"] != it.resource_version().unwrap()
            }) {
                events.push(Event::Apply(
                    serde_json::from_value(Value::clone(task)).unwrap(),
                ));
            }
        }
        for event in &events {
            self.writer.apply_watcher_event(event);
            self.running_tasks.wake(watches::affected_tasks(
                event,
                &self.store,
                &self.running_tasks,
            ));
        }
        std::iter::from_fn(|| Some(self.changes.try_recv().ok()?.key.name)).collect()
    }

    pub(crate) fn reconcile(&self, key: ObjectKey) -> impl Future<Output = Next> + use<> {
        let context = Arc::clone(&self.context);
        async move { Box::pin(reconcile(&context, &key)).await }
    }
}
