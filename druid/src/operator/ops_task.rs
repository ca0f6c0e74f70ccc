//! The controller of `EtcdOpsTask`s: sees, lets `druid_core::operator::ops_task` decide, writes, acts.
//!
//! A watch keeps a copy of all tasks; an Etcd is read when a task needs it. Work goes on in tasks of
//! its own, so that a snapshot of a quarter of an hour holds up nobody. All of it can be lost at any
//! moment: what has to be known later is in the status before anything is done.

mod api;
mod attempt;
mod compaction;
mod maintain;
mod reconcile;
mod recover;
mod running_tasks;
#[cfg(test)]
pub(super) mod tests;
mod watches;
mod wind_up;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use druid_core::api::EtcdOpsTask;
use druid_core::duration::GoDuration;
use druid_core::operator::ops_task::{Limits, PresentTasks, TaskMetrics};
use druid_core::operator::render::HostPaths;
use kube::Client;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, Store};

use crate::operator::leading::Sidecars;
use crate::operator::workqueue::{self, Urgency};
use api::Apis;
use reconcile::{Context, reconcile};
use running_tasks::RunningTasks;

/// A task, or what cannot be read as one: it must not hide the others.
type Object = DeserializeGuard<EtcdOpsTask>;

/// How the controller runs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How many tasks are reconciled at once: `controllers.etcdOpsTask.concurrentSyncs`.
    pub(crate) concurrent_syncs: NonZeroU16,
    /// How often and how patiently a task is tried.
    pub(crate) limits: Limits,
    /// Only tasks of this namespace; `None` for all.
    pub(crate) namespace: Option<String>,
    /// Who reports, in Events: the name of the pod.
    pub(crate) instance: Option<String>,
    /// How long Jobs that compact snapshots wait for their numbers to be read:
    /// `controllers.compaction.metricsScrapeWaitDuration`.
    pub(crate) metrics_wait: GoDuration,
    /// Where on nodes Local stores may be.
    pub(crate) host_paths: HostPaths,
    pub(crate) sidecars: Sidecars,
    /// Counts for `/metrics`.
    pub(crate) metrics: Counts,
}

/// Numbers that are counted here and shown elsewhere. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Counts(Arc<Mutex<TaskCounters>>);

#[derive(Default)]
struct TaskCounters {
    metrics: TaskMetrics,
    /// The tasks that there are, by the namespace whose controller looks after them here.
    tasks: BTreeMap<Option<String>, Store<Object>>,
}

impl fmt::Debug for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Counts")
    }
}

impl Counts {
    fn lock(&self) -> MutexGuard<'_, TaskCounters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with(&self, count: impl FnOnce(&mut TaskMetrics)) {
        count(&mut self.lock().metrics);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = self.lock();
        let tasks = counted.tasks.values().flat_map(Store::state);
        let present: PresentTasks = tasks.map(|it| watches::parse(&it)).collect();
        write!(f, "{}{present}", counted.metrics)
    }
}

/// Runs until `shutdown` is. What is under way then is taken up by whoever runs next.
pub(crate) async fn run(client: Client, settings: Settings, shutdown: impl Future<Output = ()>) {
    let (store, writer) = reflector::store();
    let (wake, changes) = workqueue::channel();
    let running_tasks = Arc::new(RunningTasks::new(wake));
    let workers = usize::from(settings.concurrent_syncs.get());
    let of = settings.namespace.clone();
    settings.metrics.lock().tasks.insert(of, store.clone());
    let tasks = super::store::api(&client, settings.namespace.as_deref());
    let apis = Apis::new(client, &settings);
    let context = Arc::new(Context::new(
        apis,
        settings,
        store.clone(),
        Arc::clone(&running_tasks),
    ));
    let reconcile = |key, _| {
        let context = Arc::clone(&context);
        async move { Box::pin(reconcile(&context, &key)).await }
    };
    tokio::select! {
        () = watches::watch(tasks, writer, &store, &running_tasks) => {}
        () = workqueue::run(changes, workers, |_| Urgency::Awaited, reconcile) => {}
        () = shutdown => {}
    }
}
