//! The `EtcdOpsTask` controller. It executes the decisions of `druid_operator_core::ops_task`.
//!
//! A watch caches all tasks, and an Etcd is fetched on demand. Attempts run in the background, so a long snapshot does
//! not block a worker. In-memory state can be lost at any time, so everything needed to resume a task is written to its
//! status before the controller acts.

mod api;
mod attempt;
mod ca_rotation;
mod compaction;
mod confirmation;
mod maintenance;
mod reconcile;
mod recovery;
mod replacement;
mod restore;
mod runner;
mod running_tasks;
#[cfg(test)]
pub(super) mod simulation;
#[cfg(test)]
pub(super) mod tests;
mod verification;
mod watches;
mod wind_up;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use druid_api::EtcdOpsTask;
use druid_operator_core::ops_task::{PresentTasks, TaskMetrics};
use druid_operator_core::render::HostPaths;
use druid_util::backoff::Backoff;
use druid_util::duration::GoDuration;
use kube::Client;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, Store};

use crate::sidecar_client::Sidecars;
use crate::store::Namespaces;
use crate::workqueue::{self, Urgency};
use api::Apis;
use reconcile::{Context, reconcile};
use running_tasks::RunningTasks;

/// The guard keeps one malformed task from failing the entire list or watch.
type Object = DeserializeGuard<EtcdOpsTask>;

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How many tasks are reconciled at once: `controllers.etcdOpsTask.concurrentSyncs`.
    pub(crate) concurrent_syncs: NonZeroU16,
    /// The delay between the attempts of a task.
    pub(crate) backoff: Backoff,
    /// The namespace to watch, or `None` for all namespaces.
    pub(crate) namespace: Option<String>,
    /// All of the operator's namespaces, in which a recovery searches for a joined Etcd.
    pub(crate) watched: Namespaces,
    /// The reporting instance in Events: the name of the operator's pod.
    pub(crate) instance: Option<String>,
    /// How long a compaction Job waits for its metrics to be scraped:
    /// `controllers.compaction.metricsScrapeWaitDuration`.
    pub(crate) metrics_wait: GoDuration,
    /// The host paths that Local stores may use.
    pub(crate) host_paths: HostPaths,
    pub(crate) sidecars: Sidecars,
    pub(crate) metrics: Counts,
}

/// A shared handle to the controller's metrics.
#[derive(Clone, Default)]
pub(crate) struct Counts(Arc<Mutex<TaskCounters>>);

#[derive(Default)]
struct TaskCounters {
    metrics: TaskMetrics,
    /// The task cache of each watched namespace.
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

/// Runs the controller until `shutdown` completes. The next leader resumes unfinished tasks.
pub(crate) async fn run(client: Client, settings: Settings, shutdown: impl Future<Output = ()>) {
    let (store, writer) = reflector::store();
    let (wake, changes) = workqueue::channel();
    let running_tasks = Arc::new(RunningTasks::new(wake));
    let workers = usize::from(settings.concurrent_syncs.get());
    let namespace = settings.namespace.clone();
    settings
        .metrics
        .lock()
        .tasks
        .insert(namespace, store.clone());
    let tasks = super::store::api(&client, settings.namespace.as_deref());
    let apis = Apis::new(client, &settings);
    let context = Arc::new(Context::new(
        attempt::PodExecutor(settings.sidecars.clone()),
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
